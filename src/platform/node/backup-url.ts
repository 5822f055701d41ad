import { isAbsolute, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { badConfig } from "../../base/errors.ts";
import type { BackupTarget } from "../backup-target.ts";
import { NodeClock } from "./clock.ts";
import { fileTarget } from "./targets/file.ts";
import { s3Target } from "./targets/s3.ts";

export const isBackupUrl = (text: string): boolean => /^(s3|file):/.test(text);

/** The path of a "file:" URL, if it depends on the working directory. */
export function relativePathOf(text: string): string | undefined {
  const path = /^file:(.+)/.exec(text)?.[1];
  return path === undefined || isAbsolute(path) ? undefined : path;
}

/** The directory of a "file:" URL. Undefined for any other text. */
export function directoryOf(text: string): string | undefined {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url?.protocol !== "file:" || url.host !== "" || text === "file:") return undefined;
  return text.startsWith("file://") ? fileURLToPath(url) : resolve(text.slice("file:".length));
}

/** Does not touch the target yet. Throws `BAD_CONFIG`, without quoting the URL: a user may have put a password there. */
export async function openBackupUrl(text: string): Promise<BackupTarget> {
  const directory = directoryOf(text);
  if (directory !== undefined) return fileTarget(directory);
  const url = URL.canParse(text) ? new URL(text) : undefined;
  const { endpoint, region, ...unknown } = Object.fromEntries(url?.searchParams ?? []);
  if (url?.protocol !== "s3:" || !/^[\w.-]+$/.test(url.host) || hasUser(url) || Object.keys(unknown).length > 0) {
    throw badConfig(
      "the backup URL must be file:PATH, or s3://BUCKET/PREFIX[?endpoint=URL&region=NAME], without credentials",
    );
  }
  if (endpoint !== undefined && (!/^https?:/.test(endpoint) || !URL.canParse(endpoint) || hasUser(new URL(endpoint)))) {
    throw badConfig("the endpoint of the backup must be an http: or https: URL, without credentials");
  }
  const prefix = url.pathname.replace(/\/*$/, "/").slice(1);
  return s3Target({ bucket: url.host, prefix, endpoint, region }, new NodeClock());
}

const hasUser = ({ username, password }: URL): boolean => username + password !== "";
