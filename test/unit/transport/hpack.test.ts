import { describe, expect, test } from "vitest";
import { HpackDecoder, HpackEncoder } from "../../../src/transport/http2/hpack.ts";

const bytes = (hex: string): Uint8Array => Uint8Array.from(Buffer.from(hex.replaceAll(" ", ""), "hex"));

function decode(decoder: HpackDecoder, hex: string): string[] {
  const block = bytes(hex);
  return decoder.decode(block, 0, block.length).map(({ name, value }) => `${name}: ${value}`);
}

const START = [":method: GET", ":scheme: http", ":path: /", ":authority: www.example.com"];
const SECURE = [":method: GET", ":scheme: https", ":path: /index.html", ":authority: www.example.com"];

describe("HPACK", () => {
  test.each([
    [
      "plain",
      [
        "8286 8441 0f77 7777 2e65 7861 6d70 6c65 2e63 6f6d",
        "8286 84be 5808 6e6f 2d63 6163 6865",
        "8287 85bf 400a 6375 7374 6f6d 2d6b 6579 0c63 7573 746f 6d2d 7661 6c75 65",
      ],
    ],
    [
      "Huffman",
      [
        "8286 8441 8cf1 e3c2 e5f2 3a6b a0ab 90f4 ff",
        "8286 84be 5886 a8eb 1064 9cbf",
        "8287 85bf 4088 25a8 49e9 5ba9 7d7f 8925 a849 e95b b8e8 b4bf",
      ],
    ],
  ])("reads the three requests of RFC 7541, appendix C (%s)", (_form, [first = "", second = "", third = ""]) => {
    const decoder = new HpackDecoder();
    expect(decode(decoder, first)).toEqual(START);
    expect(decode(decoder, second)).toEqual([...START, "cache-control: no-cache"]);
    expect(decode(decoder, third)).toEqual([...SECURE, "custom-key: custom-value"]);
  });

  test.each([
    ["a field that was never sent", "be"],
    ["index 0", "80"],
    ["a string beyond the end of the block", "0005 61"],
    ["a number without an end", "ffff ffff ffff ff7f"],
    ["a table larger than agreed on", "3fe2 1f"],
    ["a new size of the table behind a field", "8220"],
    ["a filling that is not all ones", "0081 0081 00"],
    ["a filling of a whole byte", "0082 1fff 00"],
    ["the end of a text within it", "0084 ffff ffff 00"],
    ["a field without its value", "0001 61"],
  ])("rejects %s", (_what, hex) => {
    expect(() => decode(new HpackDecoder(), hex)).toThrow(RangeError);
  });

  test("repeated headers use the dynamic table, until the decoder shrinks it", () => {
    const encoder = new HpackEncoder();
    const decoder = new HpackDecoder();
    const response = { "content-type": "application/grpc", "x-other": "1", connection: "close" };
    const roundTrip = (): [string[], number] => {
      const block = encoder.encode(200, response);
      return [decoder.decode(block, 0, block.length).map(({ name, value }) => `${name}: ${value}`), block.length];
    };
    const fields = [":status: 200", "content-type: application/grpc", "x-other: 1"];
    const [first, long] = roundTrip();
    const [second, short] = roundTrip();
    expect([first, second]).toEqual([fields, fields]);
    expect(short).toBeLessThan(long - "application/grpc".length);
    encoder.limit(0);
    const [[third, resized], [fourth, untabled]] = [roundTrip(), roundTrip()];
    expect([third, fourth]).toEqual([fields, fields]);
    expect(untabled).toBeGreaterThanOrEqual(long);
    expect(resized).toBe(untabled + 2);
  });
});
