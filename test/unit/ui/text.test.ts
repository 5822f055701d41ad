/** The web UI shows values as they are stored, and masks secrets. */
import { describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { displayValue, keyName } from "../../../src/ui/text.ts";

describe("a JSON value", () => {
  const lines = (json: string): string[] => displayValue(encodeUtf8("a"), encodeUtf8(json)).text.split("\n");

  test("keeps its digits and the order of its fields", () => {
    expect(lines('{"chat":-1001234567890123457,"version":1.10,"20":"b","3":[],"e":{}}')).toEqual([
      "{",
      '  "chat": -1001234567890123457,',
      '  "version": 1.10,',
      '  "20": "b",',
      '  "3": [],',
      '  "e": {}',
      "}",
    ]);
  });

  test("masks secrets, lists of secrets, and passwords in URLs", () => {
    expect(lines('[{"tokens":[{"a":1},"}"],"b":"x"},"postgres://shop:hunter2@db/shop"]')).toEqual([
      "[",
      "  {",
      '    "tokens": "••••••••",',
      '    "b": "x"',
      "  },",
      '  "postgres://shop:••••••••@db/shop"',
      "]",
    ]);
    const settings = displayValue(encodeUtf8("a"), encodeUtf8("url: postgres://shop:hunter2@db"));
    expect(settings).toEqual({ text: "url: postgres://shop:••••••••@db", isMasked: true });
    const among = displayValue(encodeUtf8("a"), encodeUtf8('["host=db password=hunter2 port=1"]'));
    expect(among).toEqual({ text: '[\n  "host=db password=•••••••• port=1"\n]', isMasked: true });
  });

  test.each([
    '{"password":"hunter2","to":"ada"}',
    '"password=hunter2 ada"',
    'status 400 for ada: {"token": "hunter2',
    "expected { user: 'ada', password: 'it\\'s hunter2' }",
    '{"to":"ada","authorization":"Bearer hunter2.a-b"}',
    '{"to":"ada","Authorization":"Basic hunter2"}',
    '{"to":"ada","pwd":"hunter2","pass":"hunter2","smtpPass":["hunter2"],"Cookie":"id=hunter2"}',
    'export DB_PASSWORD="my hunter2"\nexport DB_USER=ada',
    "DB_USER=ada DB_PASS='my hunter2' node main.js",
    "Error: ada cannot log in with password: hunter2",
    "Error: password: my,hunter2 for ada",
    "ada sent Authorization: Basic hunter2",
    "ada sent ['Basic hunter2hunter2']",
    "TokenExpiredError: ada sent the token: hunter2",
    "url=https://ada.example.org/?token=hunter2",
    'ada sent "{\\"pwd\\":\\"hunter2\\"}"',
    'ada sent {"password for the db" : "hunter2"}',
    JSON.stringify({ body: JSON.stringify({ to: "ada", apiKey: ["hunter2"] }) }),
  ])("masks the secret in %s, also within a string", (inner) => {
    for (const value of [inner, JSON.stringify(inner), JSON.stringify({ data: inner })]) {
      const { text, isMasked } = displayValue(encodeUtf8("a"), encodeUtf8(value));
      expect({ isMasked, text }).toEqual({ isMasked: true, text: expect.stringContaining("ada") });
      expect(text).not.toContain("hunter2");
    }
  });

  test.each([
    "TokenExpiredError: jwt expired",
    "InvalidCredentialsException: the account is locked",
    "could not refresh the token: connection refused",
    "connect ECONNREFUSED token-service:443\n    at verify (/app/token.js:12:5)",
    "Basic authentication failed for passenger=ada, bypass=1, pass_rate=0.5",
  ])("leaves %j readable, also within a string", (inner) => {
    for (const value of [inner, JSON.stringify({ error: inner })])
      expect(displayValue(encodeUtf8("a"), encodeUtf8(value)).isMasked).toBe(false);
  });

  test.each([
    ["db/pass", true],
    ["db/pwd", true],
    ["secrets/data/db", true],
    ["password-reset/ada", true],
    ["queues/mail/password", true],
    ["queues/password-reset/data/7", false],
    ["authorization/rules", false],
    ["compass", false],
  ])("the name %s masks the whole value: %s", (key, isMasked) => {
    expect(displayValue(encodeUtf8(key), encodeUtf8("1")).isMasked).toBe(isMasked);
  });

  test.each([
    "pass: ",
    "pass=",
    "pass: ,",
    "token: a ",
    'pwd="',
    "pwd=[",
    "pwd=\\",
    "\\",
    "a ",
    "Basic a",
    "x",
    " ",
    "\n",
    "a=",
    "://a:",
    '"',
    '"a":',
    '"a":"\\',
    "a: '",
    "a: '\\",
    "Bearer ",
  ])("renders a megabyte of %j quickly", (part) => {
    const value = encodeUtf8(part.repeat(1_000_000 / part.length));
    const before = process.cpuUsage();
    displayValue(encodeUtf8("a"), value);
    expect(process.cpuUsage(before).user).toBeLessThan(2_000_000);
  });
});

test("a joiner is text only within an emoji", () => {
  expect(keyName(encodeUtf8("👨\u200d💻 team"))).toBe("👨\u200d💻 team");
  expect(keyName(encodeUtf8("a\u200db"))).toBe("<61 e2 80 8d 62>");
});
