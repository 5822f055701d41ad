/**
 * Bootstrap hooks for `autopilot.bootstrap`, in a cluster without `backup`. A hook is a compare-and-set in a store that
 * all replicas share: it stores `id` if no id is stored for this generation, and returns the stored id. Only the replica
 * whose id was stored bootstraps the cluster, or recovers it.
 *
 * Never delete the stored id while a replica of the cluster may still exist. A new replica could bootstrap a second cluster.
 */
import { link, readFile, rm, writeFile } from "node:fs/promises";
import { request } from "node:https";
import { text } from "node:stream/consumers";

const keyOf = (name, generation) => (generation > 1 ? `${name}-${generation}` : name);

/** A row in PostgreSQL. `pool` is your application's `pg.Pool`, and must be connected to the primary. */
export function inPostgres(pool, cluster) {
  return async (id, generation) => {
    const name = keyOf(cluster, generation);
    // Replicas that create the table at the same time may fail here. The autopilot then calls the hook again.
    await pool.query("CREATE TABLE IF NOT EXISTS quorate_clusters (name text PRIMARY KEY, id text NOT NULL)");
    await pool.query("INSERT INTO quorate_clusters VALUES ($1, $2) ON CONFLICT DO NOTHING", [name, id]);
    const { rows } = await pool.query("SELECT id FROM quorate_clusters WHERE name = $1", [name]);
    return rows[0].id;
  };
}

/** An immutable ConfigMap in the pod's namespace. The pod's service account must be allowed to create and get ConfigMaps. */
export function inKubernetes(cluster, account = "/var/run/secrets/kubernetes.io/serviceaccount") {
  const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port } = process.env;
  async function call(method, suffix, body) {
    // Kubernetes rotates the token, so read it each time.
    const read = (file) => readFile(`${account}/${file}`, "utf8");
    const [namespace, token, ca] = await Promise.all(["namespace", "token", "ca.crt"].map(read));
    const path = `/api/v1/namespaces/${namespace}/configmaps${suffix}`;
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
    const options = { host, port, method, path, headers, ca, signal: AbortSignal.timeout(5_000) };
    const response = await new Promise((resolve, reject) => request(options, resolve).on("error", reject).end(body));
    const result = await text(response);
    // 409 Conflict: another replica has created the ConfigMap.
    if (response.statusCode === 409) return undefined;
    if (response.statusCode >= 300) throw new Error(`${method} ${path}: ${response.statusCode} ${result}`);
    return JSON.parse(result);
  }
  return async (id, generation) => {
    const name = keyOf(cluster, generation);
    const created = await call("POST", "", JSON.stringify({ metadata: { name }, immutable: true, data: { id } }));
    return (created ?? (await call("GET", `/${name}`))).data.id;
  };
}

/** A file on a volume that all replicas share. */
export function inFile(first) {
  return async (id, generation) => {
    const path = keyOf(first, generation);
    // A hard link fails if the file exists, and nobody sees a half-written file.
    const own = `${path}.${crypto.randomUUID()}`;
    await writeFile(own, id, { flush: true });
    try {
      await link(own, path);
    } catch (error) {
      if (error.code !== "EEXIST") throw error;
    } finally {
      await rm(own);
    }
    return readFile(path, "utf8");
  };
}
