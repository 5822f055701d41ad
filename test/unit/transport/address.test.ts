import { describe, expect, test } from "vitest";
import { isLoopback, isSameAddress, isUnspecified, parseAddress } from "../../../src/transport/address.ts";

describe("a loopback address", () => {
  test.each([
    ...["localhost", "LOCALHOST.", "127.0.0.1", "127.0.0.1.", "127.1", "127.255.0.9", "2130706433", "0x7f.1"],
    ...["017700000001", "[::1]", "[0:0:0:0:0:0:0:1]", "[::ffff:127.0.0.1]", "[::ffff:7f01:203]"],
  ])("%s", (host) => {
    expect(isLoopback(parseAddress(`ws://${host}:7400`).host)).toBe(true);
  });

  test.each([
    ...["0.0.0.0", "0", "[::]", "[::ffff:0.0.0.0]", "128.0.0.1", "10.0.0.127", "[::ffff:10.0.0.1]", "[fe80::1]"],
    ...["127.example.org", "127.0.0.1.example.org", "localhost.example.org", "localhost.localdomain", "n1"],
  ])("is not %s", (host) => {
    expect(isLoopback(parseAddress(`ws://${host}:7400`).host)).toBe(false);
  });
});

test("recognizes the unspecified address in any notation", () => {
  for (const host of ["0.0.0.0", "0", "0x0", "[::]", "[0::0]", "[::ffff:0.0.0.0]"]) {
    expect(isUnspecified(parseAddress(`ws://${host}:7400`).host), host).toBe(true);
  }
  expect(isUnspecified(parseAddress("ws://0.example.org:7400").host)).toBe(false);
});

test("two addresses are the same if they refer to the same endpoint", () => {
  expect(isSameAddress("ws://N1:7400/", "http://n1:7400")).toBe(true);
  expect(isSameAddress("ws://n1:7400/a", "ws://n1:7400")).toBe(false);
  expect(isSameAddress("wss://n1:7400", "ws://n1:7400")).toBe(false);
  expect(isSameAddress("no address", "no address")).toBe(true);
});

test.each(["tcp://user:secret@n1:1", "user:secret@n1:7400", "ws://user:secret@n1:7400"])(
  "the error for %s does not leak its password",
  (url) => {
    expect(() => parseAddress(url)).toThrow(
      expect.not.objectContaining({ message: expect.stringContaining("secret") }),
    );
  },
);
