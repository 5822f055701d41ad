const warned = new Set<string>();

/** Like `ClientHost.warnOnce`, for a call that has no client. */
export function warnOnce(message: string, kind: string): void {
  if (warned.has(kind)) return;
  warned.add(kind);
  process.emitWarning(`quorate: ${message}`);
}
