/**
 * Receives the result of an operation, once. A member has thousands of pending requests, and a promise for each would
 * cost much more memory.
 */
export interface Waiter<T> {
  resolve(value: T): void;
  reject(reason: unknown): void;
}
