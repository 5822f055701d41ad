/**
 * Writes schema/cluster.config.schema.json from the schema in src/cli/cluster/config.ts. test/unit/cli/config.test.ts checks
 * that they match.
 */
import { writeFileSync } from "node:fs";
import { toJsonSchema } from "@valibot/to-json-schema";
import { ClusterConfigSchema } from "../src/cli/cluster/config.ts";
import { INTERNAL_SETTINGS } from "../src/cli/cluster/settings.ts";

export function clusterConfigJsonSchema(): object {
  const schema = toJsonSchema(ClusterConfigSchema);
  for (const name of INTERNAL_SETTINGS) delete schema.properties![name];
  return { $schema: "http://json-schema.org/draft-07/schema#", ...schema };
}

export const SCHEMA_FILE: URL = new URL("../schema/cluster.config.schema.json", import.meta.url);

if (process.argv[1] !== undefined && import.meta.url === new URL(`file://${process.argv[1]}`).href) {
  writeFileSync(SCHEMA_FILE, `${JSON.stringify(clusterConfigJsonSchema(), null, 2)}\n`);
  console.error(`wrote ${SCHEMA_FILE.pathname}`);
}
