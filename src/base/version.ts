/** Defined by the build: see `commit()` in scripts/build.mjs. Undefined when the sources run without a build. */
declare const COMMIT: string | undefined;

/** The version in package.json. */
const RELEASE = "0.4.0-dev";
/** Includes the commit, because two builds may have the same version. Example: `0.4.0+1a2b3c4`. */
export const VERSION: string = typeof COMMIT === "undefined" ? RELEASE : `${RELEASE}+${COMMIT}`;
