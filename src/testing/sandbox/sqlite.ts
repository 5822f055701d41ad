/** SQLite writes its files from native code, so the patches of `node:fs` do not see that. */
import { currentHost } from "./sandbox.ts";

/** Whether this resolved name is `node:sqlite`, or the main file of better-sqlite3. */
export function isSqlite(path: string): boolean {
  return /^node:sqlite$|[\\/]better-sqlite3[\\/]lib[\\/]index\.js$/.test(path);
}

/** Returns the module's exports, with a constructor that fails the test before it opens a file for writing. */
export function guardSqlite(exports: object): object {
  if (typeof exports === "function") return guarded(exports);
  // These are two names of one class.
  const Database = guarded(Reflect.get(exports, "DatabaseSync"));
  return { ...exports, Database, DatabaseSync: Database };
}

function guarded(Database: object): object {
  return new Proxy(Database as () => object, {
    construct(real, args, target) {
      forbidFile(args);
      return Reflect.construct(real, args, target);
    },
    apply(real, self, args) {
      forbidFile(args);
      return Reflect.apply(real, self, args);
    },
  });
}

function forbidFile([location, options]: unknown[]): void {
  const { readOnly, readonly } = (options ?? {}) as { readonly readOnly?: boolean; readonly readonly?: boolean };
  const name = String(location ?? "");
  // better-sqlite3 also takes the bytes of a database, which it keeps in memory.
  const isInMemory = /^(|:memory:|SQLite format 3\0.*)$/s.test(name);
  const host = currentHost();
  if (isInMemory || readOnly || readonly || host === undefined) return;
  const what = `opens the SQLite file ${name} for writing`;
  if (!host.allows(what)) throw new Error(`this is not simulated: ${host.identity.name} ${what}`);
}
