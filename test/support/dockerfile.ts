/** Follows the steps of a simple Dockerfile on this machine, without Docker. */
import { mkdirSync } from "node:fs";
import { run } from "./packages.ts";

const NPM_FROM_CACHE = { npm_config_prefer_offline: "true", npm_config_audit: "false", npm_config_fund: "false" };

export interface Image {
  cwd: string;
  readonly env: Record<string, string>;
  command: readonly string[];
  healthCheck: readonly string[];
}

/** `context` is the directory that `COPY` reads. The caller must first point all absolute paths to a temporary directory. */
export async function buildImage(dockerfile: string, context: string): Promise<Image> {
  const image: Image = { cwd: context, env: {}, command: [], healthCheck: [] };
  for (const line of dockerfile.split("\n").filter((text) => /^[^#]/.test(text))) {
    const [instruction, ...words] = line.split(" ");
    const rest = words.join(" ");
    switch (instruction) {
      case "ENV":
        Object.assign(image.env, Object.fromEntries(words.map((word) => word.split("="))));
        break;
      case "WORKDIR":
        mkdirSync(rest, { recursive: true });
        image.cwd = rest;
        break;
      case "COPY":
        await run(context, "sh", "-c", `cp -R ${words.slice(0, -1).join(" ")} "$0"`, `${image.cwd}/${words.at(-1)}`);
        break;
      case "RUN": {
        const variables = Object.entries({ ...image.env, ...NPM_FROM_CACHE }).map((pair) => pair.join("="));
        await run(image.cwd, "env", ...variables, "sh", "-c", rest);
        break;
      }
      case "HEALTHCHECK":
        image.healthCheck = JSON.parse(rest.slice(rest.indexOf("["))) as string[];
        break;
      case "CMD":
        image.command = JSON.parse(rest) as string[];
        break;
      case "FROM":
      case "USER":
      case "EXPOSE":
        break;
      default:
        throw new Error(`cannot follow this step: ${line}`);
    }
  }
  return image;
}
