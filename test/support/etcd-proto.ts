/** etcd's messages by protobufjs: the opposite side of src/protocol/etcd in tests. */
import { readFileSync } from "node:fs";
import protobuf from "protobufjs";

const source = readFileSync(new URL("./etcd.proto", import.meta.url), "utf8");
const { root } = protobuf.parse(source, { keepCase: true });

/** As JSON has it: integers of 64 bits and bytes are texts, and what is not said is left out. */
const AS_JSON: protobuf.IConversionOptions = { longs: String, enums: String, bytes: String };

type Fields = Readonly<Record<string, unknown>>;

export interface Oracle {
  encode(fields: Fields): Uint8Array;
  decode(bytes: Uint8Array): Fields;
}

export function oracle(message: string): Oracle {
  const type = root.lookupType(`etcdserverpb.${message}`);
  return {
    // A copy: protobufjs cuts its answers from a buffer that it shares.
    encode: (fields) => Uint8Array.from(type.encode(type.fromObject(fields)).finish()),
    decode: (bytes) => type.toObject(type.decode(bytes), AS_JSON),
  };
}
