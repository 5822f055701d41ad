/**
 * The build of the web UI uses this instead of src/concurrency/queue/worker/worker.ts. The web UI runs no job, but a bundler
 * cannot drop the method `Queue.work`, whose code would make the page a tenth larger.
 */
export class QueueWorker {
  run(): never {
    throw new Error("the web UI cannot run jobs");
  }
}
