/** Parses the values of flags, and the words of a command line. */

import { InvalidArgumentError, type Option } from "commander";
import { MAX_TIMER_MS } from "../base/timer-limit.ts";
import type { StaticMember } from "../raft-host/options.ts";
import { booleanOf } from "./environment.ts";

const UNITS: Record<string, number> = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000 };

/** Parses a duration in the syntax of Go and etcdctl: 5s, 500ms, 1m30s. Returns milliseconds. */
export function parseDuration(text: string): number {
  if (!/^([0-9]+(\.[0-9]+)?(ms|s|m|h))+$/.test(text)) {
    throw new InvalidArgumentError("Expected a duration such as 5s, 500ms or 1m30s.");
  }
  let total = 0;
  for (const [, amount, , unit] of text.matchAll(/([0-9]+(\.[0-9]+)?)(ms|s|m|h)/g))
    total += Number(amount) * UNITS[unit!]!;
  if (total <= 0) throw new InvalidArgumentError("A duration must be longer than zero.");
  if (total > MAX_TIMER_MS) throw new InvalidArgumentError("A duration must be at most 24 days (596h).");
  return total;
}

export function wholeNumber(min: number, max: number = Number.MAX_SAFE_INTEGER): (text: string) => number {
  return (text) => {
    const value = Number(text);
    if (!/^-?[0-9]+$/.test(text) || !Number.isSafeInteger(value) || value < min || value > max) {
      if (max < Number.MAX_SAFE_INTEGER) throw new InvalidArgumentError(`Expected an integer from ${min} to ${max}.`);
      throw new InvalidArgumentError(`Expected an integer${min > -max ? ` of at least ${min}` : ""}.`);
    }
    return value;
  };
}

/** Parses a boolean flag. With `false`, a flag can override a `true` from the configuration file. */
export function parseBoolean(text: string): boolean {
  const value = booleanOf(text);
  if (value !== undefined) return value;
  throw new InvalidArgumentError("Expected true or false.");
}

export function commaList(text: string): readonly string[] {
  const items = text.split(",").map((item) => item.trim());
  if (items.some((item) => item === ""))
    throw new InvalidArgumentError("Expected a comma-separated list without empty items.");
  return items;
}

/** Parses a member list as in etcd's --initial-cluster: `n1=ws://127.0.0.1:7401,n2=...`. */
export function parseMemberList(text: string): readonly StaticMember[] {
  return commaList(text).map((item) => {
    const equals = item.indexOf("=");
    const [name, peerUrl] = [item.slice(0, equals), item.slice(equals + 1)];
    if (equals < 1 || peerUrl === "")
      throw new InvalidArgumentError("Expected name=ws://host:port,name=ws://host:port.");
    return { name, peerUrl };
  });
}

/** The arguments after "--". The parser does not separate them from those before. */
export function afterDashes(argv: readonly string[] = process.argv): readonly string[] {
  const dashes = argv.indexOf("--");
  return dashes < 0 ? [] : argv.slice(dashes + 1);
}

/**
 * Rewrites `--prefix=true` to `--prefix`, and removes `--prefix=false`. Go's flag syntax, and so etcdctl, allows both. A
 * switch with a variable has a negation, which replaces `=false`.
 */
export function normalizeBooleanFlags(words: readonly string[], options: readonly Option[]): readonly string[] {
  const switches = options.flatMap(({ long, required, optional }) => (required || optional ? [] : [long]));
  const dashes = words.indexOf("--");
  return words.flatMap((word, i) => {
    const [, name, value] = /^(--[^=]+)=(true|false)$/.exec(word) ?? [];
    if (name === undefined || (dashes >= 0 && i > dashes) || !switches.includes(name)) return [word];
    return value === "true" ? [name] : switches.filter((each): each is string => each === `--no-${name.slice(2)}`);
  });
}
