/**
 * Listen addresses, advertise addresses, and client endpoints.
 *
 * @module-tag slow
 */
import { existsSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { connect as connectSocket, type Socket } from "node:net";
import { join } from "node:path";
import { describe, expect, it, vi } from "vitest";
import { connect, type Node } from "../../src/index.ts";
import { quorate, start } from "../support/cli.ts";
import { temporaryDir } from "../support/directory.ts";
import { failure } from "../support/failure.ts";
import { listen } from "../support/listen.ts";
import { openNode } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";

/** The member's advertised URLs, once it has published them. */
async function advertisedUrls(
  node: Node,
): Promise<{ readonly clientUrls: readonly string[]; readonly peerUrls: readonly string[] }> {
  return vi.waitFor(async () => {
    const { members } = await node.client().members.list();
    const mine = members.find(({ id }) => id === node.id)!;
    expect(mine.clientUrls).toEqual([node.clientUrl]);
    return mine;
  }, 60_000);
}

describe("the client port", () => {
  it.each([
    "ws://0.0.0.0:0",
    "ws://0:0",
    "ws://[::]:0",
    "ws://[::ffff:0.0.0.0]:0",
    "ws://127.example.org:0",
    "ws://localhost.example.org:0",
  ])("does not listen on %s without `insecure`", async (listenClientUrl) => {
    const error = await failure(openNode({ listenClientUrl }));
    expect(error).toMatchObject({ code: "BAD_CONFIG", message: expect.stringContaining("insecure") });
    // The cluster secret protects only the peer port.
    expect((await failure(openNode({ listenClientUrl, secret: "s" }))).message).toContain("insecure");
  });

  it("rejects a public address from the config file, unless --insecure is given", async () => {
    const dir = temporaryDir();
    const port = await freeBlock(2);
    const members = [{ name: "n1", clientUrl: `ws://0.0.0.0:${port}`, peerUrl: `ws://127.0.0.1:${port + 1}` }];
    const config = join(dir, "cluster.config.json");
    writeFileSync(config, JSON.stringify({ dir: "data", members }));
    const refused = await quorate(["server", "--name", "n1", "--config", config]);
    expect(refused).toMatchObject({ code: 128, stderr: expect.stringContaining("insecure") });
    expect(await quorate(["cluster", "--config", config])).toMatchObject({ code: 128, stderr: refused.stderr });
    expect(existsSync(join(dir, "data"))).toBe(false);
    const server = start(["server", "--name", "n1", "--config", config, "--insecure", "--json"]);
    await server.until(({ stdout }) => stdout.includes("\n"));
    expect(server.stdout).not.toContain("0.0.0.0");
  });
});

it.each(["ws://0.0.0.0:0", "ws://127.example.org:0"])("the peer port at %s needs the secret", async (listenPeerUrl) => {
  const error = await failure(openNode({ listenPeerUrl }));
  expect(error).toMatchObject({ code: "BAD_CONFIG", message: expect.stringContaining("secret") });
});

describe("a member advertises", () => {
  it("a reachable address when it listens on a wildcard address", async () => {
    const every = { listenClientUrl: "ws://0.0.0.0:0", listenPeerUrl: "ws://0.0.0.0:0" };
    const node = await openNode({ ...every, secret: "s", insecure: true });
    const { clientUrls, peerUrls } = await advertisedUrls(node);
    expect([...clientUrls, ...peerUrls].join()).not.toContain("0.0.0.0");
    await using client = await connect({ endpoints: clientUrls });
    await client.put("a", "1");
  });

  it("the configured advertise URLs", async () => {
    const node = await openNode({
      listenClientUrl: "ws://127.0.0.1:0",
      advertiseClientUrl: "wss://example.org/team/quorate",
      listenPeerUrl: "ws://127.0.0.1:0",
      advertisePeerUrl: "ws://n1.example.org:7401",
    });
    const { clientUrls, peerUrls } = await advertisedUrls(node);
    expect(clientUrls).toEqual(["wss://example.org/team/quorate"]);
    expect(peerUrls).toEqual(["ws://n1.example.org:7401"]);
  });

  it("the URL from the command line flag", async () => {
    const listen = ["--listen-client-urls", "ws://127.0.0.1:0", "--dir", join(temporaryDir(), "n1")];
    const server = start(["server", ...listen, "--advertise-client-urls", "ws://n1.example.org:7400", "--json"]);
    await server.until(({ stdout }) => stdout.includes("\n"));
    expect(JSON.parse(server.stdout)).toMatchObject({ clientUrl: "ws://n1.example.org:7400" });
  });

  it.each(["ws://0.0.0.0:7400", "ws://[::]:7400", "ws://n1:0", "n1:7400"])(
    "no unreachable address: %s is rejected",
    async (url) => {
      const listen = { listenClientUrl: "ws://127.0.0.1:0" };
      expect((await failure(openNode({ ...listen, advertiseClientUrl: url }))).code).toBe("BAD_CONFIG");
      const node = await openNode({ listenPeerUrl: "ws://127.0.0.1:0" });
      expect((await failure(node.client().members.update(node.id, [url]))).code).toBe("MEMBER_BAD_URLS");
    },
  );

  it.each(["at the same port", "at a port that the system chose"])(
    "the URLs from `member update`, also after restarts %s",
    async (how) => {
      const dir = temporaryDir();
      const port = how === "at the same port" ? await freeBlock(1) : 0;
      const options = { dir, listenClientUrl: "ws://127.0.0.1:0", listenPeerUrl: `ws://127.0.0.1:${port}` };
      const first = await openNode(options);
      await advertisedUrls(first);
      await first.client().members.update(first.id, ["ws://n1.example.org:7401"]);
      await first.close();
      for (let restart = 1; restart <= 2; restart++) {
        const again = await openNode(options);
        expect((await advertisedUrls(again)).peerUrls).toEqual(["ws://n1.example.org:7401"]);
        await again.close();
      }
    },
  );
});

describe("an endpoint", () => {
  /** A reverse proxy that forwards the requests under one path. */
  async function proxy(path: string, port: number): Promise<number> {
    const server = createServer((_request, response) => response.writeHead(404).end());
    server.on("upgrade", (request, socket: Socket) => {
      socket.on("error", () => {});
      if (request.url !== path) {
        socket.end("HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n");
        return;
      }
      const behind = connectSocket(port, "127.0.0.1", () => {
        const headers = Object.entries(request.headers).map(([name, value]) => `${name}: ${value}\r\n`);
        behind.write(`GET / HTTP/1.1\r\n${headers.join("")}\r\n`);
        behind.pipe(socket).pipe(behind);
      });
      behind.on("error", () => {});
      socket.once("close", () => behind.destroy());
    });
    return listen(server);
  }

  it("keeps its path, for routing by a proxy", async () => {
    const node = await openNode({ listenClientUrl: "ws://127.0.0.1:0" });
    const port = await proxy("/team/quorate", Number(new URL(node.clientUrl!).port));
    for (const endpoint of [`127.0.0.1:${port}/team/quorate`, `http://127.0.0.1:${port}/team/quorate`]) {
      await using client = await connect({ endpoints: [endpoint] });
      await client.put("a", "1");
    }
  });

  it.each([
    ["a user", "ws://ann:pass@127.0.0.1:7400"],
    ["a user", "ann@127.0.0.1:7400"],
    ["a query", "127.0.0.1:7400?token=pass"],
    ["a fragment", "ws://127.0.0.1:7400/#pass"],
  ])("with %s is rejected: %s", async (what, endpoint) => {
    const error = await failure(connect({ endpoints: ["127.0.0.1:7402", endpoint] }));
    expect(error).toMatchObject({ code: "BAD_CONFIG", message: expect.stringContaining(what) });
    expect(error.message).not.toContain("pass");
    expect((await failure(openNode({ listenClientUrl: endpoint.replace(/^(?!ws)/, "ws://") }))).message).toContain(
      what,
    );
  });

  it("from the environment is validated too", async () => {
    const ran = await quorate(["get", "a"], { env: { QUORATE_ENDPOINTS: "ann@127.0.0.1:7400" } });
    expect(ran).toMatchObject({ code: 128, stderr: expect.stringContaining("a user") });
  });

  it("that the machine does not have is reported", async () => {
    // No machine has this address (RFC 5737).
    const error = await failure(openNode({ listenClientUrl: "ws://192.0.2.1:7400", insecure: true }));
    expect(error).toMatchObject({ code: "BAD_CONFIG", message: expect.stringContaining("does not have the address") });
  });

  it("to listen on must have no path", async () => {
    const error = await failure(openNode({ listenClientUrl: "ws://127.0.0.1:0/team" }));
    expect(error).toMatchObject({ code: "BAD_CONFIG", message: expect.stringContaining("path") });
  });
});
