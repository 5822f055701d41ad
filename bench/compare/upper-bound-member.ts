/**
 * One of three members of a raw pipe: a replicated put without Raft, revisions, checks or recovery. The first member
 * receives frames of puts, writes each burst to LevelDB in one synchronous batch in parallel with the others, and
 * responds once two of the three have it. This is an upper bound for the machine, not a store: it loses data when the
 * first member dies.
 *
 * With `--keeps-keys`, each member also does the minimum that a store must do with a put: it parses the put, adds the
 * key to an ordered index, and copies the bytes to a second database, so that the log could be compacted.
 */
import { parseArgs } from "node:util";
import { Level } from "level";
import { pack, unpack } from "msgpackr";
import WebSocket, { type RawData, WebSocketServer } from "ws";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import { KeyIndex, NO_KEY } from "../../src/kv/key-index.ts";

const { values } = parseArgs({
  options: {
    index: { type: "string", default: "0" },
    ports: { type: "string", default: "" },
    dir: { type: "string", default: "" },
    "keeps-keys": { type: "boolean", default: false },
  },
});
const index = Number(values.index);
const ports = values.ports.split(",").map(Number);

type Put = [id: number, key: string, value: Uint8Array];

async function open(dir: string): Promise<Level<Buffer, Uint8Array>> {
  const opened = new Level<Buffer, Uint8Array>(dir, { keyEncoding: "buffer", valueEncoding: "view" });
  await opened.open({ compression: false, writeBufferSize: 8 << 20 } as object);
  return opened;
}

const db = await open(values.dir);
const state = values["keeps-keys"] ? await open(`${values.dir}-state`) : undefined;
const keys = new KeyIndex(new Uint8Array(8));
let batches = 0;
let revision = 0;
let unsaved: Uint8Array[] = [];
let savedRevision = 0;
/** About a megabyte of puts. */
const SAVED_AT_ONCE = 4_000;

function write(frames: Uint8Array, bursts?: readonly Put[][]): Promise<void> {
  const key = Buffer.alloc(8);
  key.writeBigUInt64BE(BigInt((batches += 1)));
  const written = db.batch([{ type: "put", key, value: frames }], { sync: true } as object);
  if (state === undefined) return written;
  for (const puts of bursts ?? (unpack(frames) as Put[][])) for (const put of puts) keep(put);
  unsaved.push(frames);
  if (revision - savedRevision >= SAVED_AT_ONCE) {
    void state.put(key, Buffer.concat(unsaved));
    [unsaved, savedRevision] = [[], revision];
  }
  return written;
}

function keep([, text, value]: Put): void {
  const name = encodeUtf8(text);
  const found = keys.find(name);
  revision += 1;
  keys.append(found === NO_KEY ? keys.add(name) : found, revision, 0, revision, 1, value.length);
}

const server = new WebSocketServer({ host: "127.0.0.1", port: ports[index]!, perMessageDeflate: false });
if (index === 0) await lead();
else follow();

function follow(): void {
  server.on("connection", (socket) => {
    socket.on("message", async (data: RawData) => {
      const frame = data as Buffer;
      await write(frame.subarray(4));
      socket.send(frame.subarray(0, 4));
    });
  });
}

async function lead(): Promise<void> {
  const others = await Promise.all(ports.slice(1).map(dial));
  type Burst = { readonly answers: Map<WebSocket, number[]>; written: number };
  const inFlight = new Map<number, Burst>();
  let waiting: [WebSocket, Put[]][] = [];
  let sequence = 0;
  let writing = false;

  const settle = (id: number): void => {
    const burst = inFlight.get(id);
    if (burst === undefined || ++burst.written < 2) return;
    inFlight.delete(id);
    for (const [socket, ids] of burst.answers) socket.send(pack(ids));
  };
  const turn = async (): Promise<void> => {
    writing = true;
    while (waiting.length > 0) {
      const taken = waiting;
      waiting = [];
      const answers = new Map<WebSocket, number[]>();
      for (const [socket, puts] of taken) {
        const ids = answers.get(socket) ?? [];
        for (const [id] of puts) ids.push(id);
        answers.set(socket, ids);
      }
      const id = (sequence = (sequence + 1) >>> 0);
      inFlight.set(id, { answers, written: 0 });
      const bursts = taken.map(([, puts]) => puts);
      const packed = pack(bursts);
      const frame = Buffer.allocUnsafe(4 + packed.length);
      frame.writeUInt32BE(id);
      packed.copy(frame, 4);
      for (const other of others) other.send(frame);
      await write(packed, bursts);
      settle(id);
    }
    writing = false;
  };
  for (const other of others) other.on("message", (data: RawData) => settle((data as Buffer).readUInt32BE(0)));
  server.on("connection", (socket) => {
    socket.on("message", (data: RawData) => {
      waiting.push([socket, unpack(data as Buffer) as Put[]]);
      if (!writing) void turn();
    });
  });
}

async function dial(port: number): Promise<WebSocket> {
  for (;;) {
    // A mask of zeros costs nothing on either side.
    const socket = new WebSocket(`ws://127.0.0.1:${port}`, {
      perMessageDeflate: false,
      generateMask: (mask) => mask.fill(0),
    });
    try {
      await new Promise((resolve, reject) => socket.once("open", resolve).once("error", reject));
      return socket;
    } catch {
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
  }
}
