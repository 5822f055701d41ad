/**
 * The HTTP/2 conformance suite h2spec against the client port. Skipped without Go or its module registry.
 *
 * @module-tag nightly
 */
import { execFile } from "node:child_process";
import { expect, onTestFinished, test } from "vitest";
import { sendResponse, textResponse } from "../../../src/transport/http-exchange.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { buildH2spec, hasTool, Unreachable } from "../../support/etcd-programs.ts";

const isRequired = process.env.QUORATE_REQUIRE_CLIENTS === "1";

test.skipIf(!isRequired && !hasTool({ tool: "go" }))(
  "HTTP/2 passes h2spec (needs go)",
  { timeout: 600_000 },
  async ({ skip }) => {
    let binary: string;
    try {
      binary = buildH2spec();
    } catch (error) {
      if (isRequired || !(error instanceof Unreachable)) throw error;
      return skip(error.message);
    }
    const listener = await new WebSocketNetwork().listen({
      url: "ws://127.0.0.1:0",
      maxFrameBytes: 1_024,
      allowedOrigins: [],
      onConnection() {},
      // Several cases need a stream that stays open until its request has ended, as that of a gRPC call does.
      onRequest(exchange) {
        exchange.onData = ({ length }) => exchange.consumed(length);
        exchange.onEnd = () => sendResponse(exchange, textResponse(200, "a response\n"));
      },
    });
    onTestFinished(() => listener.close());
    const args = ["-h", "127.0.0.1", "-p", new URL(listener.url).port, "-o", "10"];
    const output = await new Promise<string>((resolve) => execFile(binary, args, (_, stdout) => resolve(stdout)));
    const failed = new Set([...output.matchAll(/× \d+: (.+)/g)].map(([, title]) => title));
    // The port also speaks HTTP/1.1, so bytes that are no preface get the response 400.
    expect([...failed], output).toEqual(["Sends invalid connection preface"]);
    expect(Number(/(\d+) passed/.exec(output)?.[1]), output).toBeGreaterThanOrEqual(143);
  },
);
