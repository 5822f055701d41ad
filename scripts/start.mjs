/** `npm start`: the cluster of cluster.config.json, built from the sources as they are now. Plain JavaScript, because it runs before the build. */
import "./build.mjs";

process.argv.splice(2, 0, "cluster", "--config", "cluster.config.json");
await import(new URL("../dist/cli/main.js", import.meta.url).href);
