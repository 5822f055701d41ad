/** The alert rules that etcd publishes, from the public Go module of its repository. */
import { spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const MODULE = "go.etcd.io/etcd/v3@v3.7.3";

/** How an operator configures them. */
const SETTINGS: Readonly<Record<string, string>> = {
  etcd_selector: 'job="quorate"',
  etcd_instance_labels: "instance",
  network_failure_range: "240",
};

const RULE =
  /alert: '(\w+)',\s+expr: \|\|\|\n([\s\S]+?)\|\|\|[\s\S]+?'for': '(\w+)',\s+labels: \{\s+severity: '(\w+)'/g;

/**
 * Writes them as rules for Prometheus. Several rules share a name there, so each one is named `NAME severity` here. Returns these names;
 * `undefined` if Go or its registry cannot be reached.
 */
export function writeEtcdRules(file: string): readonly string[] | undefined {
  const { status, stdout } = spawnSync("go", ["mod", "download", "-json", MODULE], {
    encoding: "utf8",
    timeout: 60_000,
  });
  if (status !== 0) return undefined;
  const { Dir: dir } = JSON.parse(stdout) as { readonly Dir: string };
  const source = readFileSync(join(dir, "contrib/mixin/alerts/alerts.libsonnet"), "utf8");
  const rules = [...source.matchAll(RULE)].map(([, name, expr, duration, severity]) => ({
    alert: `${name} ${severity}`,
    expr: expr!.replace(/%\((\w+)\)s/g, (_, setting: string) => SETTINGS[setting]!),
    for: duration,
    labels: { severity },
  }));
  writeFileSync(file, JSON.stringify({ groups: [{ name: "etcd", rules }] }));
  return rules.map(({ alert }) => alert);
}
