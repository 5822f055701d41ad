/** Passwords in a worker thread: the same hashes as etcd's, one at a time, and a queue with an end. */
import { describe, expect, test } from "vitest";
import { bcryptPasswords } from "../../../src/platform/node/passwords.ts";

const passwords = bcryptPasswords();

/** Made by Go's bcrypt in an etcd 3.7.4. */
const OF_ETCD = "$2a$10$WaBfkkYR4CgsJox8EpQa3uDwdweDYIfKSI311uJRB0gKamIKgBGqS";

describe("passwords", () => {
  test("a hash fits its own password alone, and is another one each time", async () => {
    const [one, two] = await Promise.all([passwords.hash("secret"), passwords.hash("secret")]);
    expect(one).toMatch(/^\$2[ab]\$10\$.{53}$/);
    expect(one).not.toBe(two);
    expect(await passwords.verify("secret", two)).toBe(true);
    expect(await passwords.verify("Secret", two)).toBe(false);
  });

  test("a text that is no hash fits nothing", async () => {
    expect(await passwords.verify("", "")).toBe(false);
    expect(await passwords.verify("x", "x".repeat(60))).toBe(false);
  });

  test("a hash that an etcd has made fits", async () => {
    expect(await passwords.verify("secret", OF_ETCD)).toBe(true);
  });

  test("beyond a queue of 64, passwords are refused", async () => {
    const asked = Array.from({ length: 66 }, () => passwords.verify("x", ""));
    expect(passwords.pending).toBe(64);
    const ended = await Promise.allSettled(asked);
    expect(ended.filter(({ status }) => status === "fulfilled")).toHaveLength(65);
    expect(ended[65]).toMatchObject({ reason: { code: "TOO_MANY_REQUESTS" } });
  });
});
