/** Takes the place of a package that a bundled library loads but does not call: see `NOT_BUNDLED` in build.mjs. */
module.exports = function notBundled() {
  throw new Error("this part of a library is not bundled into quorate");
};
