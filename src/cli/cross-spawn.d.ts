/** The package has no types. It takes the place of Node.js's `spawn`. */
declare module "cross-spawn" {
  export { spawn as default } from "node:child_process";
}
