/** etcd's messages through protobufjs: the independent counterpart of src/protocol/etcd in tests. */
import { readFileSync } from "node:fs";
import protobuf from "protobufjs";

const source = readFileSync(new URL("./etcd.proto", import.meta.url), "utf8");
const { root } = protobuf.parse(source, { keepCase: true });

/** As in JSON: 64-bit integers and bytes are strings, and unset fields are omitted. */
const AS_JSON: protobuf.IConversionOptions = { longs: String, enums: String, bytes: String };

type Fields = Readonly<Record<string, unknown>>;

export interface Oracle {
  encode(fields: Fields): Uint8Array;
  decode(bytes: Uint8Array): Fields;
}

export function oracle(message: string): Oracle {
  const type = root.lookupType(`etcdserverpb.${message}`);
  return {
    // Copy, because protobufjs slices its output from a shared buffer.
    encode: (fields) => Uint8Array.from(type.encode(type.fromObject(fields)).finish()),
    decode: (bytes) => type.toObject(type.decode(bytes), AS_JSON),
  };
}
