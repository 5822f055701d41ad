/** quorate's threads run no preload of the process. A preload of a test calls this with its own path, and then runs in them too. */
const { syncBuiltinESMExports } = require("node:module");
const threads = require("node:worker_threads");

module.exports = (preload) => {
  threads.Worker = class extends threads.Worker {
    constructor(file, options = {}) {
      super(file, options.execArgv ? { ...options, execArgv: ["--require", preload, ...options.execArgv] } : options);
    }
  };
  syncBuiltinESMExports();
};
