import { isObject } from "../base/validate.ts";

/**
 * Most calls take `signal` and `timeoutMs` last, so plain JavaScript also passes them to those that have no options.
 * This warns and does not throw, because a release or a close must still happen.
 */
export function warnOfIgnoredOptions(
  call: string,
  argument: unknown,
  warn: ((message: string, kind: string) => void) | undefined,
): void {
  if (!isObject(argument) || (argument.signal === undefined && argument.timeoutMs === undefined)) return;
  warn?.(`${call}() takes no options, so it ignores signal and timeoutMs`, call);
}
