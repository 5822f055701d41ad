/**
 * Machines in networks without a default route, or with only IPv6 addresses.
 *
 * @module-tag nightly
 */
import { spawnSync } from "node:child_process";
import { expect, it } from "vitest";
import { temporaryDir } from "../../support/directory.ts";
import { run } from "../../support/program.ts";

const canIsolate = spawnSync("unshare", ["-rn", "ip", "link", "set", "lo", "up"]).status === 0;

/** Sets up a network namespace with one interface, these addresses, and no default route. */
function network(addresses: readonly string[]): string {
  const add = addresses.map((address) => `ip addr add ${address} dev eth0${address.includes(":") ? " nodad" : ""}`);
  const commands = [
    "ip link set lo up",
    "ip link add eth0 type veth peer name far",
    "ip link set far up",
    "ip link set eth0 up",
  ];
  return `exec unshare -rn sh -ec '${[...commands, ...add].join("; ")}; exec "$@"' sh "$@"`;
}

it.skipIf(!canIsolate).each([
  ["ws://0.0.0.0:7400", ["10.9.9.1/24"], "ws://10.9.9.1:7400"],
  ["ws://[::]:7400", ["fd00::1/64", "10.9.9.1/24"], "ws://10.9.9.1:7400"],
  ["ws://0.0.0.0:7400", ["fd00::1/64"], "ws://[fd00::1]:7400"],
])(
  "a member at %s on a machine with %s advertises a reachable address (needs unshare and ip)",
  async (listen, addresses, advertised) => {
    const { stdout, stderr } = await run("advertised-address.ts", [listen], { setUp: network(addresses) }).ended;
    expect(stdout, stderr).toBe(advertised);
  },
);

it.skipIf(!canIsolate)(
  "a member warns once if its machine loses the address that it has chosen, and goes on (needs unshare and ip)",
  async () => {
    const setUp = network(["10.9.9.1/24"]);
    const { stdout, stderr } = await run("lost-address.ts", [temporaryDir(), "10.9.9.1/24"], { setUp }).ended;
    const expected = [7401, 7402, 7403].flatMap((port) => [
      expect.stringMatching(`^ws://10.9.9.1:${port} this machine has its advertised address again`),
      expect.stringMatching(`^ws://10.9.9.1:${port} this machine has lost .* restart`),
    ]);
    expect(stdout.split("\n").sort(), stderr).toEqual(expected);
  },
  60_000,
);

it.skipIf(!canIsolate)(
  "replicas with an IPv4 address that discover each other over IPv6 name a setting, which works (needs unshare and ip)",
  async () => {
    const setUp = network(["172.19.0.2/29", "fdaa::1/64", "fdaa::2/64"]);
    const { stdout, stderr } = await run("ipv6-peers.ts", [temporaryDir(), "fdaa::1", "fdaa::2"], { setUp }).ended;
    const [reason, roles] = stdout.split("\n");
    expect(reason, stderr).toMatch(
      /^no other replica can be reached \(could not connect to ws:\/\/\[fdaa::1\]:7501: ECONNREFUSED.* advertises 172\.19\.0\.2\. Set listenPeerUrl .* ws:\/\/\[ADDRESS\]:7501\. /,
    );
    expect(roles, stderr).toBe("voter standby");
  },
);

it.skipIf(!canIsolate)(
  "members and clients connect although the first name server is dead (needs unshare and ip)",
  async () => {
    const [silent, answers] = ["127.0.0.2", "127.0.0.3"];
    const settings = `nameserver ${silent}\\nnameserver ${answers}\\noptions timeout:3\\n`;
    const commands = [
      "ip link set lo up",
      "file=$(mktemp)",
      `printf "${settings}" > $file`,
      "mount --bind $file /etc/resolv.conf",
      "rm $file",
    ];
    const setUp = `exec unshare -rmn sh -ec '${commands.join("; ")}; exec "$@"' sh "$@"`;
    const { stdout, stderr } = await run("late-names.ts", [silent!, answers!], { setUp }).ended;
    expect(stdout, stderr).toBe("1");
  },
  60_000,
);
