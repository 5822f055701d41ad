#!/usr/bin/env node
/**
 * Runs quorate's `server` with etcd's flags, for test suites and tools that start an `etcd` binary. It is plain
 * JavaScript in one process, so signals, exit codes and process ids are the member's own. An unsupported flag is
 * reported once on stderr and ignored. Unsupported TLS flags are rejected, so that a suite that needs them cannot pass
 * without them.
 */
import { existsSync, readFileSync } from "node:fs";

const MAIN = new URL("../../../dist/cli/main.js", import.meta.url);
const VERSION = new URL("../../../src/protocol/etcd/version.ts", import.meta.url);
const TLS = /tls|cert|ca-file|key-file|crl|cipher/;
const READY = "ready to serve client requests";

/** Flags that quorate has too, with the same values. */
const SAME = new Set([
  "name",
  "data-dir",
  "initial-cluster-token",
  "quota-backend-bytes",
  "heartbeat-interval",
  "election-timeout",
  "max-request-bytes",
  "max-txn-ops",
  "auto-compaction-mode",
  "auto-compaction-retention",
  "log-level",
  "cert-file",
  "key-file",
  "trusted-ca-file",
  "client-cert-auth",
  "peer-cert-file",
  "peer-key-file",
  "peer-trusted-ca-file",
  "peer-client-cert-auth",
  "auto-tls",
  "peer-auto-tls",
  "watch-progress-notify-interval",
]);
const UNIT_MS = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000 };
/** Address flags. A quorate member listens on one address each, and uses the URL scheme of its own protocol. */
const ADDRESSES = /^(listen|advertise|initial-advertise)-(client|peer)-urls$/;

/**
 * `simple`, or `jwt,pub-key=FILE,priv-key=FILE,ttl=5m`. quorate's tokens need no key. In etcd only JWTs have a fixed
 * expiry: a simple token stays valid while it is used.
 */
function authToken(value) {
  const [kind, ...pairs] = value.split(",");
  if (kind !== "jwt") return [];
  const { "pub-key": key, ttl = "5m" } = Object.fromEntries(pairs.map((pair) => pair.split("=")));
  return [
    "--auth-token-ttl",
    String(Math.ceil(milliseconds(ttl) / 1_000)),
    ...(key === undefined ? [] : ["--jwt-key-file", key]),
  ];
}

const webSocket = (url) => url.replace(/^http/, "ws");
/** `name=url` */
const peerUrl = (peer) => peer.replace(/=.*/, (url) => `=${webSocket(url.slice(1))}`);
/** "1m30s" */
const milliseconds = (duration) =>
  [...duration.matchAll(/([\d.]+)(ms|[smh])/g)].reduce((sum, [, count, unit]) => sum + count * UNIT_MS[unit], 0);
const first = (list) => list.split(",")[0];

/** Reads `--flag value`, `--flag=value`, `--switch`, and `ETCD_FLAG` from the environment. Flags take precedence. */
function readFlags(words, env) {
  const flags = new Map(
    Object.entries(env)
      .filter(([name]) => name.startsWith("ETCD_") && name !== "ETCD_UNSUPPORTED_ARCH")
      .map(([name, value]) => [name.slice("ETCD_".length).toLowerCase().replaceAll("_", "-"), value]),
  );
  for (let i = 0; i < words.length; i++) {
    const word = words[i].replace(/^--?/, "");
    const at = word.indexOf("=");
    if (at >= 0) flags.set(word.slice(0, at), word.slice(at + 1));
    else if (i + 1 < words.length && !words[i + 1].startsWith("-")) flags.set(word, words[++i]);
    else flags.set(word, "true");
  }
  return flags;
}

function translate(flags) {
  const given = ["server", "--json"];
  const dropped = [];
  for (const [flag, value] of flags) {
    if (TLS.test(flag) && !SAME.has(flag)) throw new Error(`--${flag}: quorate has no such flag`);
    if (SAME.has(flag)) given.push(`--${flag}`, value);
    else if (flag === "auth-token") given.push(...authToken(value));
    else if (ADDRESSES.test(flag)) given.push(`--${flag}`, webSocket(first(value)));
    else if (!flag.startsWith("initial-cluster")) dropped.push(`--${flag}`);
  }
  const peers = flags.get("initial-cluster");
  // Also for a joining member: as in etcd, it learns its id from its peers.
  if (peers !== undefined) given.push("--initial-cluster", peers.split(",").map(peerUrl).join());
  // etcd has no auto-compaction by default.
  if (!flags.has("auto-compaction-retention")) given.push("--auto-compaction-retention", "0");
  return { given, dropped };
}

/** Prints etcd's ready message, which the caller waits for. */
function announce() {
  const write = process.stdout.write.bind(process.stdout);
  process.stdout.write = (chunk, ...more) => {
    const text = String(chunk);
    return write(text.includes('"event":"ready"') ? `${text}${READY}\n` : chunk, ...more);
  };
}

if (!existsSync(MAIN)) throw new Error("quorate is not built yet: run `npm run build`");
const flags = readFlags(process.argv.slice(2), process.env);
if (flags.has("version")) {
  console.log(`etcd Version: ${/ETCD_VERSION = "(.+)"/.exec(readFileSync(VERSION, "utf8"))[1]}`);
} else {
  const { given, dropped } = translate(flags);
  if (dropped.length > 0) console.error(`without a counterpart in quorate: ${dropped.join(" ")}`);
  // They are flags now, or were dropped.
  for (const name of Object.keys(process.env)) if (name.startsWith("ETCD_")) delete process.env[name];
  announce();
  process.argv.splice(2, Infinity, ...given);
  await import(MAIN.href);
}
