/**
 * Receives the result of an operation, once. A member has thousands of pending requests, and a promise for each would
 * cost much more memory.
 */
export interface Waiter<T> {
  resolve(value: T): void;
  reject(reason: unknown): void;
}

/** Replace this by `Promise.withResolvers` once Node.js 22 is the oldest supported version. */
export interface Deferred<T> extends Waiter<T> {
  readonly promise: Promise<T>;
}

export function deferred<T>(): Deferred<T> {
  let resolve!: (value: T) => void;
  let reject!: (reason: unknown) => void;
  const promise = new Promise<T>((yes, no) => {
    resolve = yes;
    reject = no;
  });
  return { promise, resolve, reject };
}
