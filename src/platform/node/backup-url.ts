import { isAbsolute, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { badConfig } from "../../base/errors.ts";
import type { BackupTarget } from "../backup-target.ts";
import { NodeClock } from "./clock.ts";
import { azureTarget } from "./targets/azure.ts";
import { fileTarget } from "./targets/file.ts";
import { gcsTarget } from "./targets/gcs.ts";
import type { Location } from "./targets/object-store.ts";
import { s3Target } from "./targets/s3.ts";

const S3_URL = "s3://BUCKET/PREFIX[?endpoint=URL&region=NAME]";
const GCS_URL = "gs://BUCKET/PREFIX[?endpoint=URL]";
const AZURE_URL = "az://CONTAINER/PREFIX?account=NAME[&endpoint=URL]";

export const isBackupUrl = (text: string): boolean => /^(s3|gs|az|file):/.test(text);

/** The path of a "file:" URL, if it depends on the working directory. */
export function relativePathOf(text: string): string | undefined {
  const path = /^file:(.+)/.exec(text)?.[1];
  return path === undefined || isAbsolute(path) ? undefined : path;
}

/** The directory of a "file:" URL. Undefined for any other text. Throws `BAD_CONFIG` for a malformed escape. */
export function directoryOf(text: string): string | undefined {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url?.protocol !== "file:" || url.host !== "" || text === "file:") return undefined;
  if (!text.startsWith("file://")) return resolve(text.slice("file:".length));
  try {
    return fileURLToPath(url);
  } catch (cause) {
    throw badConfig(
      "the backup URL is no valid file: URL. quorate expands no %VARIABLE%. Write a percent sign as %25",
      cause,
    );
  }
}

/** Does not touch the target yet. Throws `BAD_CONFIG`, without quoting the URL: a user may have put a password there. */
export async function openBackupUrl(text: string): Promise<BackupTarget> {
  const directory = directoryOf(text);
  if (directory !== undefined) return fileTarget(directory);
  const url = URL.canParse(text) ? new URL(text) : undefined;
  switch (url?.protocol) {
    case "s3:": {
      const location = locationOf(url, S3_URL, /^[\w.-]+$/, "region");
      return s3Target({ ...location, region: url.searchParams.getAll("region").at(-1) }, new NodeClock());
    }
    case "gs:":
      return gcsTarget(strictLocationOf(url, GCS_URL, /^[a-z\d][a-z\d_.-]+[a-z\d]$/), new NodeClock());
    case "az:": {
      const location = strictLocationOf(url, AZURE_URL, /^(?=.{3,63}$)[a-z\d]+(-[a-z\d]+)*$/, "account");
      const account = url.searchParams.get("account") ?? "";
      // It becomes a part of the host name that gets the credentials.
      if (!/^[a-z\d]{3,24}$/.test(account)) throw malformed(`${AZURE_URL}, with the name of a storage account`);
      return azureTarget({ ...location, account }, new NodeClock());
    }
    default:
      throw malformed(`file:PATH, ${S3_URL}, ${GCS_URL} or ${AZURE_URL}`);
  }
}

const malformed = (form: string): Error => badConfig(`the backup URL must be ${form}, without credentials`);

const hasUser = ({ username, password }: URL): boolean => username + password !== "";

/** `parameter` is the one that the URL may have beside "endpoint". */
function locationOf(url: URL, form: string, bucketName: RegExp, parameter?: string): Location {
  const { endpoint, ...others } = Object.fromEntries(url.searchParams);
  if (!bucketName.test(url.host) || hasUser(url) || Object.keys(others).some((name) => name !== parameter)) {
    throw malformed(form);
  }
  if (endpoint !== undefined && (!/^https?:/.test(endpoint) || !URL.canParse(endpoint) || hasUser(new URL(endpoint)))) {
    throw badConfig("the endpoint of the backup must be an http: or https: URL, without credentials");
  }
  return { bucket: url.host, prefix: url.pathname.replace(/\/*$/, "/").slice(1), endpoint };
}

/** Also rejects the other places where a signature could hide, because the URL is shown. "s3:" has always allowed them. */
function strictLocationOf(url: URL, form: string, bucketName: RegExp, parameter?: string): Location {
  const { endpoint, ...location } = locationOf(url, form, bucketName, parameter);
  const names = [...url.searchParams.keys()];
  if (url.hash !== "" || new Set(names).size < names.length || /[?#\s]/.test(endpoint ?? "")) throw malformed(form);
  return { ...location, endpoint: endpoint?.replace(/\/+$/, "") };
}
