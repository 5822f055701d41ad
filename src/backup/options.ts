import { badConfig, type StoreError } from "../base/errors.ts";
import { aboveZero, count, object, positive, type Schema, text, withMethods } from "../base/validate.ts";
import type { BackupTarget } from "../platform/backup-target.ts";

/** The options of automatic backups. Give all members the same ones. Set either `url` or `target`. */
export interface BackupOptions {
  /**
   * Where the backups go. Each cluster needs its own place.
   * - "s3://BUCKET/PREFIX", optionally with "?region=NAME", and with "endpoint=URL" for a store other than Amazon's. It
   *   needs the package `@aws-sdk/client-s3`, and takes the credentials from that package's usual sources.
   * - "gs://BUCKET/PREFIX", on Google Cloud Storage. It needs `google-auth-library`, and uses Google's default credentials.
   * - "az://CONTAINER/PREFIX?account=NAME", on Azure Blob Storage. It needs `@azure/storage-blob` and `@azure/identity`, and
   *   uses `AZURE_STORAGE_KEY`, `AZURE_STORAGE_SAS_TOKEN`, or else `DefaultAzureCredential`.
   * - "file:PATH", a directory that all members share.
   */
  readonly url?: string | undefined;
  /** Your own store. It cannot be used with `thread`. */
  readonly target?: BackupTarget | undefined;
  /** Milliseconds from one upload of the log to the next. There is none if nothing has changed. Default 5,000. */
  readonly intervalMs?: number | undefined;
  /** Retention: the states of this many of the newest uploads are kept. Those with one revision count once. At least 1. Default 10. */
  readonly keepLast?: number | undefined;
  /**
   * Retention: you can go back to any moment of this many hours that have a backup. If their log is larger than 1 GiB, the
   * older hours keep only one snapshot each. Default 24.
   */
  readonly keepHourly?: number | undefined;
  /** Retention: one state of each day is kept, for this many days that have a backup, in UTC. Default 30. */
  readonly keepDaily?: number | undefined;
}

const FIELDS = object<BackupOptions>({
  url: text,
  target: withMethods<BackupTarget>("a backup target", "put", "create", "get", "list", "delete"),
  intervalMs: aboveZero,
  keepLast: positive,
  keepHourly: count,
  keepDaily: count,
});

export const BACKUP_OPTIONS: Schema<BackupOptions> = {
  validate(value) {
    // The usual message would quote the string, which may have a password.
    if (typeof value === "string") return { at: "", why: (place) => `${place} must be an object, such as { url }` };
    const issue = FIELDS.validate(value);
    if (issue !== undefined) return issue;
    const { url, target } = value as BackupOptions;
    if ((url === undefined) !== (target === undefined)) return undefined;
    return { at: "", why: (place) => `${place} needs either url or target` };
  },
};

export const BACKUP_DEFAULTS = { intervalMs: 5_000, keepLast: 10, keepHourly: 24, keepDaily: 30 } as const;

/** Only the autopilot seals the data at a stop, and tells `recover` that the cluster is alive. */
export function backupNeedsAutopilot(): StoreError {
  return badConfig(
    "backup (--backup-url) needs the autopilot: turn that on (autopilot: true, --autopilot), or back up with `quorate snapshot save` instead",
  );
}
