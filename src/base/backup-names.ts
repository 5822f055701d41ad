/** The names in a backup target that the health checks print too. `src/backup/names.ts` has the others. */

export const LOST = "lost/";

/** A snapshot below `lost/`. It has writes of this generation that a recovery lacks. */
export interface Lost {
  readonly generation: number;
  readonly revision: number;
}

export function lostName({ generation, revision }: Lost): string {
  return `${LOST}g${generation}-r${revision}.snap`;
}

/** The URL of an object in the backup target with this URL. */
export function urlOf(backupUrl: string, name: string): string {
  return backupUrl.replace(/\/*(?=\?|$)/, `/${name}`);
}
