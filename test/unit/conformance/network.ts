/** The conformance suite for `Network`. */
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import type { Connection, Listener, ListenOptions, Network } from "../../../src/transport/network.ts";
import { failure } from "../../support/failure.ts";

interface TestNetwork {
  /** The same network as two processes see it. */
  readonly listening: Network;
  readonly dialling: Network;
  /** An address without a fixed port: listening on it picks a free one. */
  readonly url: string;
}

export type NetworkFactory = (options: { readonly backlogBytes?: number }) => TestNetwork;

const LIMITS = { maxFrameBytes: 2 << 20, timeoutMs: 5_000 };

/** Records what one connection receives, and lets a test wait for it. */
class Recorder {
  readonly connection: Connection;
  readonly frames: Uint8Array[] = [];
  readonly closes: string[] = [];
  #wake: () => void = () => {};

  constructor(connection: Connection) {
    this.connection = connection;
    connection.onFrame = (frame) => {
      // Not a copy: log entries are views of their frame, so the frame must never be overwritten.
      this.frames.push(frame);
      this.#wake();
    };
    connection.onClose = (reason) => {
      this.closes.push(reason);
      this.#wake();
    };
  }

  async until(holds: () => boolean): Promise<void> {
    while (!holds()) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
  }

  /** The close reason. */
  async end(): Promise<string> {
    await this.until(() => this.closes.length > 0);
    return this.closes[0]!;
  }
}

/** Gives pending I/O a chance to complete. */
async function turns(count = 20): Promise<void> {
  for (let i = 0; i < count; i++) await new Promise((resolve) => setImmediate(resolve));
}

export function networkSuite(name: string, create: NetworkFactory): void {
  describe(`${name} as a Network`, () => {
    let net: TestNetwork;
    let listeners: Listener[] = [];
    let accepted: Recorder[] = [];
    beforeEach(() => {
      net = create({});
      listeners = [];
      accepted = [];
    });
    afterEach(async () => {
      for (const listener of listeners) await listener.close();
    });

    async function listen(options: Partial<ListenOptions> = {}): Promise<Listener> {
      const listener = await net.listening.listen({
        url: net.url,
        maxFrameBytes: LIMITS.maxFrameBytes,
        allowedOrigins: [],
        onConnection: (connection) => accepted.push(new Recorder(connection)),
        ...options,
      });
      listeners.push(listener);
      return listener;
    }

    async function pair(
      options: Partial<ListenOptions> = {},
    ): Promise<{ here: Recorder; there: Recorder; listener: Listener }> {
      const listener = await listen(options);
      const here = new Recorder(await net.dialling.dial(listener.url, LIMITS));
      await turns(1);
      return { here, there: accepted.at(-1)!, listener };
    }

    test("frames arrive whole and in order in both directions, empty and large ones too", async () => {
      const { here, there } = await pair();
      const sizes = [0, 1, 125, 126, 65_535, 65_536, 1 << 20, 3];
      const frames = sizes.map((size, i) => new Uint8Array(size).fill(i + 1));
      for (const frame of frames) here.connection.send(frame);
      for (const frame of frames) there.connection.send(frame);
      await there.until(() => there.frames.length === frames.length);
      await here.until(() => here.frames.length === frames.length);
      for (let i = 0; i < frames.length; i++) {
        expect(Buffer.compare(there.frames[i]!, frames[i]!)).toBe(0);
        expect(Buffer.compare(here.frames[i]!, frames[i]!)).toBe(0);
      }
    });

    test("a frame is a plain array: `slice` copies", async () => {
      const { here, there } = await pair();
      const copies: Uint8Array[] = [];
      let prototype: unknown;
      const received = new Promise<void>((resolve) => {
        there.connection.onFrame = (frame) => {
          prototype = Object.getPrototypeOf(frame);
          copies.push(frame.slice());
          frame.fill(0);
          resolve();
        };
      });
      here.connection.send(Uint8Array.of(1, 2, 3));
      await received;
      expect(prototype).toBe(Uint8Array.prototype);
      expect(copies).toEqual([Uint8Array.of(1, 2, 3)]);
    });

    test("frames that the listening side sends immediately are not lost", async () => {
      const listener = await listen({
        onConnection: (connection) => {
          for (let i = 0; i < 10; i++) connection.send(Uint8Array.of(i));
        },
      });
      for (let round = 0; round < 20; round++) {
        const here = new Recorder(await net.dialling.dial(listener.url, LIMITS));
        await here.until(() => here.frames.length === 10);
        expect(here.frames.map((frame) => frame[0])).toEqual([0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
        here.connection.close("next");
      }
    });

    test("the listener's URL has the real port, which no other listener can take", async () => {
      const listener = await listen();
      expect(listener.url).toMatch(/^wss?:\/\/[^:]+:[1-9]\d*$/);
      const error = await failure(listen({ url: listener.url }));
      expect(error.code).toBe("ADDRESS_IN_USE");
      expect(error.message).toContain(listener.url);
    });

    test("a closed listener's address is free again", async () => {
      const first = await listen();
      await first.close();
      expect((await listen({ url: first.url })).url).toBe(first.url);
    });

    test.each(["", "nonsense", "ftp://127.0.0.1:1", "ws://127.0.0.1:99999"])(
      "listening on %j is BAD_CONFIG",
      async (url) => {
        expect((await failure(listen({ url }))).code).toBe("BAD_CONFIG");
      },
    );

    test("dialling an invalid address is BAD_CONFIG, and one without a listener is UNAVAILABLE", async () => {
      expect((await failure(net.dialling.dial("nonsense", LIMITS))).code).toBe("BAD_CONFIG");
      const listener = await listen();
      await listener.close();
      const error = await failure(net.dialling.dial(listener.url, LIMITS));
      expect(error.code).toBe("UNAVAILABLE");
      expect(error.message).toContain(listener.url);
    });

    test("etcd's spelling of an address works", async () => {
      const listener = await listen();
      const here = new Recorder(await net.dialling.dial(listener.url.replace("ws", "http"), LIMITS));
      here.connection.send(Uint8Array.of(1));
      await turns(1);
      await accepted[0]!.until(() => accepted[0]!.frames.length === 1);
    });

    test.each(["dialling", "listening"])(
      "when the %s side closes, both sides get the reason once, asynchronously",
      async (side) => {
        const { here, there } = await pair();
        const [closing, other] = side === "dialling" ? [here, there] : [there, here];
        closing.connection.close("CODE: enough");
        expect(closing.closes).toEqual([]);
        closing.connection.close("again");
        closing.connection.send(Uint8Array.of(1));
        expect(await other.end()).toBe("CODE: enough");
        expect(await closing.end()).toBe("CODE: enough");
        other.connection.close("late");
        other.connection.send(Uint8Array.of(1));
        await turns();
        expect(closing.closes.length + other.closes.length).toBe(2);
        expect(closing.frames.length + other.frames.length).toBe(0);
      },
    );

    test("what was sent before the close arrives before it", async () => {
      const { here, there } = await pair();
      for (let i = 0; i < 100; i++) here.connection.send(new Uint8Array(1_000).fill(i));
      here.connection.close("done");
      await there.end();
      expect(there.frames.length).toBe(100);
    });

    test("nothing is delivered to a side that has closed", async () => {
      const { here, there } = await pair();
      for (let i = 0; i < 100; i++) there.connection.send(new Uint8Array(1_000).fill(i));
      here.connection.close("done");
      await there.end();
      await here.end();
      expect(here.frames).toEqual([]);
    });

    test("a close reason is truncated to 120 bytes at a character boundary", async () => {
      const { here, there } = await pair();
      here.connection.close(`${"x".repeat(119)}€ and more`);
      expect(await there.end()).toBe("x".repeat(119));
      const next = new Recorder(await net.dialling.dial(listeners[0]!.url, LIMITS));
      await turns(1);
      next.connection.close("€".repeat(50));
      expect(await accepted.at(-1)!.end()).toBe("€".repeat(40));
    });

    test("an oversized frame from either side closes only its connection", async () => {
      const { here, there, listener } = await pair();
      const well = new Recorder(await net.dialling.dial(listener.url, LIMITS));
      const small = new Recorder(await net.dialling.dial(listener.url, { ...LIMITS, maxFrameBytes: 100 }));
      await turns(1);
      here.connection.send(new Uint8Array(LIMITS.maxFrameBytes + 1));
      await here.end();
      await there.end();
      expect(there.frames).toEqual([]);
      accepted[2]!.connection.send(new Uint8Array(101));
      await small.end();
      await accepted[2]!.end();
      expect(small.frames).toEqual([]);
      well.connection.send(new Uint8Array(LIMITS.maxFrameBytes));
      await accepted[1]!.until(() => accepted[1]!.frames.length === 1);
      expect(well.closes).toEqual([]);
    });

    test("a handler that throws closes only its connection", async () => {
      const { here, there, listener } = await pair();
      const well = new Recorder(await net.dialling.dial(listener.url, LIMITS));
      await turns(1);
      there.connection.onFrame = () => {
        throw new RangeError("bad frame");
      };
      here.connection.send(Uint8Array.of(1));
      expect(await here.end()).toContain("bad frame");
      well.connection.send(Uint8Array.of(1));
      await accepted[1]!.until(() => accepted[1]!.frames.length === 1);
    });

    test("an exception in onConnection closes only that connection", async () => {
      let count = 0;
      const listener = await listen({
        onConnection: (connection) => {
          if (count++ === 0) throw new Error("not now");
          accepted.push(new Recorder(connection));
        },
      });
      const first = await net.dialling.dial(listener.url, LIMITS).then((connection) => new Recorder(connection));
      expect(await first.end()).toContain("not now");
      const second = new Recorder(await net.dialling.dial(listener.url, LIMITS));
      second.connection.send(Uint8Array.of(1));
      await turns(1);
      await accepted[0]!.until(() => accepted[0]!.frames.length === 1);
    });

    test("closing a listener closes its connections, rejects new ones, and is idempotent", async () => {
      const { here, there, listener } = await pair();
      await Promise.all([listener.close(), listener.close()]);
      await here.end();
      expect(there.closes).toEqual(["the listener was closed"]);
      expect((await failure(net.dialling.dial(listener.url, LIMITS))).code).toBe("UNAVAILABLE");
      await listener.close();
    });

    test("bufferedBytes counts queued bytes and falls to zero", async () => {
      const { here, there } = await pair();
      expect(here.connection.bufferedBytes).toBe(0);
      for (let i = 0; i < 20; i++) here.connection.send(new Uint8Array(1 << 20));
      expect(here.connection.bufferedBytes).toBeGreaterThan(1 << 20);
      await there.until(() => there.frames.length === 20);
      for (let i = 0; i < 1_000 && here.connection.bufferedBytes > 0; i++) await turns(1);
      expect(here.connection.bufferedBytes).toBe(0);
    });

    test("a backlog above the limit closes the connection", async () => {
      net = create({ backlogBytes: 1 << 20 });
      const { here } = await pair();
      let sent = 0;
      while (here.connection.bufferedBytes <= 1 << 20 && sent < 200) {
        here.connection.send(new Uint8Array(1 << 20));
        sent++;
      }
      here.connection.send(Uint8Array.of(1));
      expect(await here.end()).toContain("are queued for sending");
    });

    test("reports the remote address", async () => {
      const { here, there, listener } = await pair();
      expect(here.connection.remote).toBe(listener.url);
      expect(there.connection.remote).not.toBe("");
    });
  });
}
