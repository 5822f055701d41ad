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
    JSON.stringify({ body: JSON.stringify({ to: "ada", apiKey: ["hunter2"] }) }),
  ])("masks the secret in %s, also within a string", (inner) => {
    for (const value of [inner, JSON.stringify(inner), JSON.stringify({ data: inner })]) {
      const { text, isMasked } = displayValue(encodeUtf8("a"), encodeUtf8(value));
      expect({ isMasked, text }).toEqual({ isMasked: true, text: expect.stringContaining("ada") });
      expect(text).not.toContain("hunter2");
    }
  });

  test.each(["x", " ", "\n", "a=", "://a:", '"', '"a":', '"a":"\\', "a: '", "a: '\\", "Bearer "])(
    "renders a megabyte of %j quickly",
    (part) => {
      const value = encodeUtf8(part.repeat(1_000_000 / part.length));
      const before = process.cpuUsage();
      displayValue(encodeUtf8("a"), value);
      expect(process.cpuUsage(before).user).toBeLessThan(2_000_000);
    },
  );
});

test("a joiner is text only within an emoji", () => {
  expect(keyName(encodeUtf8("👨\u200d💻 team"))).toBe("👨\u200d💻 team");
  expect(keyName(encodeUtf8("a\u200db"))).toBe("<61 e2 80 8d 62>");
});
