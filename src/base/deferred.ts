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

/**
 * A class, because V8 may pretenure an object literal: if many deferreds live long, as those of open watches do, it
 * allocates all later ones in the old generation. Each of them then keeps its result alive until a full collection.
 */
class Resolvers<T> implements Deferred<T> {
  resolve!: (value: T) => void;
  reject!: (reason: unknown) => void;
  readonly promise = new Promise<T>((resolve, reject) => {
    this.resolve = resolve;
    this.reject = reject;
  });
}

export function deferred<T>(): Deferred<T> {
  return new Resolvers();
}
