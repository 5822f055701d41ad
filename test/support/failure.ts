import { expect } from "vitest";
import { StoreError } from "../../src/base/errors.ts";

function storeError(error: unknown): StoreError {
  expect(error).toBeInstanceOf(StoreError);
  return error as StoreError;
}

/** Returns the error of a call. Fails the test if the call succeeds. */
export async function failure(call: Promise<unknown>): Promise<StoreError> {
  return storeError(
    await call.then(
      (value) => expect.fail(`resolved with ${value}`),
      (error: unknown) => error,
    ),
  );
}

/** The same for a function that throws at once. */
export function thrown(act: () => unknown): StoreError {
  try {
    act();
  } catch (error) {
    return storeError(error);
  }
  return expect.fail("nothing was thrown");
}

/** "done", or the code of the error. */
export function outcome(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => "done",
    (error: unknown) => (StoreError.is(error) ? error.code : String(error)),
  );
}
