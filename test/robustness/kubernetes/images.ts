/** Assembles what the two Dockerfiles would build, without Docker, and serves it as a registry does. */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { cpSync, createReadStream, mkdirSync, readFileSync, statSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { built } from "../../support/build.ts";
import { CACHE } from "./programs.ts";

const OCI = "application/vnd.oci.image";
/** This release works until somebody sets the flag `crash`. Then it exits, also after each restart. */
const CRASH = 'setInterval(() => flags?.current.get("crash") && process.exit(1), 100);\n';
/**
 * While the flag `hold` is set, each replica wants one more lock. The example's own jobs end when a write fails. This one
 * makes no call, so only the lock itself can end it in a partition. Its hold ends with its last successful check, because a busy
 * machine may delay the next one.
 */
const HOLD = `let holding;
async function hold({ assertHeld, fencingToken }) {
  log("hold started", { user: "held", fencingToken });
  let time = Date.now();
  try {
    while (flags.current.get("hold")) {
      const now = Date.now();
      assertHeld();
      time = now;
      await sleep(50);
    }
  } finally {
    log("hold stopped", { user: "held", fencingToken, time });
  }
}
setInterval(() => {
  if (!flags?.current.get("hold")) return;
  holding ??= withLock(client, "locks/held", hold, { ttl: 10 }).catch(() => {}).then(() => (holding = undefined));
}, 500);
`;
/** Most files of the packages. Each node unpacks each file. */
const UNUSED = ["dist-types", "dist-es", "*.d.ts", "*.map", "*.md"].map((pattern) => `--exclude=${pattern}`);

interface Descriptor {
  readonly mediaType: string;
  readonly digest: string;
  readonly size: number;
}

/** The settings of a Dockerfile's image. */
function configOf(dockerfile: string): object {
  const text = readFileSync(dockerfile, "utf8");
  const wordsOf = (name: string): unknown => JSON.parse(new RegExp(`^${name} (.*)`, "m").exec(text)?.[1] ?? "null");
  const variables = [...text.matchAll(/^ENV (.*)/gm)].flatMap(([, pairs]) => pairs!.split(" "));
  return {
    User: /^USER (.*)/m.exec(text)![1],
    Env: ["PATH=/usr/local/bin:/bin", ...variables],
    WorkingDir: "/app",
    Entrypoint: wordsOf("ENTRYPOINT"),
    Cmd: wordsOf("CMD"),
  };
}

/** Writes each blob into `dir` under its digest, and each image's manifest under `NAME:TAG`. */
export function buildImages(dir: string): void {
  const blob = (type: string, data: string | Buffer): Descriptor => {
    const digest = `sha256:${createHash("sha256").update(data).digest("hex")}`;
    writeFileSync(join(dir, digest), data);
    return { mediaType: `${OCI}.${type}`, digest, size: Buffer.byteLength(data) };
  };
  const layer = (root: string): Descriptor =>
    blob("layer.v1.tar", execFileSync("tar", ["-C", root, ...UNUSED, "-c", "."], { maxBuffer: 2 ** 30 }));
  const image = (name: string, config: object, layers: readonly Descriptor[]): void => {
    const rootfs = { type: "layers", diff_ids: layers.map(({ digest }) => digest) };
    const settings = blob("config.v1+json", JSON.stringify({ architecture: "amd64", os: "linux", config, rootfs }));
    const manifest = JSON.stringify({ schemaVersion: 2, config: settings, layers });
    blob("manifest.v1+json", manifest);
    writeFileSync(join(dir, name), manifest);
  };
  const serverLayer = (name: string, more: string): Descriptor => {
    mkdirSync(join(dir, name, "app"), { recursive: true });
    writeFileSync(join(dir, name, "app/server.mjs"), readFileSync("examples/web-service/server.js", "utf8") + more);
    return layer(join(dir, name));
  };

  const library = join(dir, "library");
  cpSync(built(), join(library, "app/node_modules/quorate/dist"), { recursive: true });
  cpSync("package.json", join(library, "app/node_modules/quorate/package.json"));
  for (const folder of ["app/node_modules/.bin", "usr/local/bin"]) {
    mkdirSync(join(library, folder), { recursive: true });
    symlinkSync("/app/node_modules/quorate/dist/cli/main.js", join(library, folder, "quorate"));
  }
  const base = layer(join(CACHE, "base"));
  const layers = [base, layer(library)];
  const web = configOf("examples/web-service/Dockerfile");
  image("pause:1", { User: "65535", Cmd: ["/bin/sleep", "inf"] }, [base]);
  image("quorate:latest", configOf("deploy/Dockerfile"), layers);
  image("web-service:latest", web, [...layers, serverLayer("works", HOLD)]);
  image("web-service:crashes", web, [...layers, serverLayer("crashes", CRASH)]);
}

/** Serves `/v2/library/NAME/manifests/TAG`, and the same paths with a digest. */
export function serveImages(dir: string, port: number): void {
  const server = createServer(({ url = "" }, response) => {
    const [name, , reference = ""] = url.split("?")[0]!.split("/").slice(-3);
    const file = join(dir, reference.includes(":") ? reference : `${name}:${reference}`);
    const size = statSync(file, { throwIfNoEntry: false })?.size;
    if (size === undefined) return void response.writeHead(404).end();
    response.writeHead(200, { "content-type": `${OCI}.manifest.v1+json`, "content-length": size });
    createReadStream(file).pipe(response);
  });
  server.listen(port);
}
