/** `quorate member`: lists members and changes the cluster's membership. */
import { StoreError } from "../../base/errors.ts";
import { type MemberId, memberId, parseId } from "../../base/ids.ts";
import { quoted } from "../../platform/node/own-command.ts";
import type { Member } from "../../protocol/key-value.ts";
import { formatAddress, isLoopback, isSameAddress, parseAddress } from "../../transport/address.ts";
import type { QuorateCommand } from "../command.ts";
import { print, requestAndPrint, withClient } from "../connection.ts";
import { fail, withRunnableCommands, withRunnableQuotes } from "../exit.ts";
import { commaList } from "../flags.ts";
import type { Globals } from "../globals.ts";

export function parseMemberId(text: string): MemberId {
  const id = parseId(text);
  if (id === undefined || id === 0n) {
    fail("badArguments", `bad member ID arg (${text}), expecting ID in Hex`);
  }
  return memberId(id);
}

export const ID = "hexadecimal, as `member list` prints it";

const PEER_URLS = "the member's peer URLs, such as ws://127.0.0.1:7407";

interface UrlOptions {
  readonly peerUrls?: readonly string[];
  readonly learner?: boolean;
}

export function registerMember(program: QuorateCommand): void {
  const member = program
    .subcommand("member", "list, add, remove, promote or update members")
    .examples("$ quorate member list -w table", "$ quorate member add n4 --peer-urls ws://127.0.0.1:7407");

  member
    .subcommand("list", "list the members")
    .option("--consistency <l|s>", "l: linearizable; s: serializable, one member's list, which may be stale", "l")
    .examples("$ quorate member list -w table")
    .run(async (globals, options: { readonly consistency: string }) => {
      if (options.consistency !== "l" && options.consistency !== "s") {
        fail("badFeature", `unknown consistency flag "${options.consistency}"`);
      }
      await requestAndPrint(
        globals,
        { kind: "memberList", linearizable: options.consistency === "l" },
        { verb: "list" },
      );
    });

  member
    .subcommand("add", "add a member; start it afterwards with `quorate server --join`")
    .argument("<name>", "the name of the new member")
    .option("--peer-urls <list>", PEER_URLS, commaList)
    .option("--learner", "add a learner, which receives the log but does not vote until it is promoted")
    .examples("$ quorate member add n4 --peer-urls ws://127.0.0.1:7407 --learner")
    .run(async (globals, name: string, options: UrlOptions) => {
      if (options.peerUrls === undefined) return fail("badArguments", "member peer urls not provided");
      const urls = options.peerUrls;
      await withClient(globals, async (client, call) => {
        const request = { kind: "memberAdd", peerUrls: urls, isLearner: options.learner } as const;
        const response = await client.request(request, call);
        await print(globals, response, { verb: "add", name });
        process.stderr.write(
          `start it with: ${withRunnableCommands(startCommand(name, urls[0]!, response.result.members))}\n`,
        );
        if (response.result.members.length === 2 && options.learner !== true)
          process.stderr.write("the cluster has no quorum until the new member runs: writes are unavailable\n");
      });
    });

  member
    .subcommand("replace", "remove a member that lost its data and add it again; then start it with an empty directory")
    .argument("<member>", "its name, or its id as `member list` prints it")
    .examples("$ quorate member replace n3")
    .run(replace);

  member
    .subcommand("remove", "remove a member")
    .argument("<member-id>", ID, parseMemberId)
    .examples("$ quorate member remove c89feb932daef420")
    .run((globals, id: MemberId) => requestAndPrint(globals, { kind: "memberRemove", id }, { verb: "remove", id }));

  member
    .subcommand("promote", "promote a learner to a voting member")
    .argument("<member-id>", ID, parseMemberId)
    .examples("$ quorate member promote c89feb932daef420")
    .run((globals, id: MemberId) => requestAndPrint(globals, { kind: "memberPromote", id }, { verb: "promote", id }));

  member
    .subcommand("update", "update the peer URLs of a member")
    .argument("<member-id>", ID, parseMemberId)
    .option("--peer-urls <list>", PEER_URLS, commaList)
    .examples("$ quorate member update c89feb932daef420 --peer-urls ws://127.0.0.1:7501")
    .run(async (globals, id: MemberId, { peerUrls }: UrlOptions) => {
      if (peerUrls === undefined) return fail("badArguments", "member peer urls not provided");
      return requestAndPrint(globals, { kind: "memberUpdate", id, peerUrls }, { verb: "update", id });
    });
}

/**
 * Replacing a member may take longer than other requests. The member that handles it first waits until its peer
 * connections have been up for a while.
 */
const REPLACE_TIMEOUT_MS = 10_000;

async function replace(globals: Globals, nameOrId: string): Promise<void> {
  await withClient(globals, async (client, { signal, timeoutMs }) => {
    const call = { signal, timeoutMs: Math.max(timeoutMs, REPLACE_TIMEOUT_MS) };
    const { members } = await client.members.list(call);
    const lost = members.find(({ id, name }) => name === nameOrId || id === parseId(nameOrId));
    if (lost === undefined) {
      const names = members.map(({ name, peerUrls }) => name || `${peerUrls.join()} (never started)`);
      return fail(
        "error",
        `there is no member ${nameOrId} (there are ${names.join(", ")}): \`quorate member add\` adds one`,
      );
    }
    const { id, name, peerUrls, isLearner } = lost;
    const { header, ...added } = await client.members.replace(id, call).catch((error: unknown) => {
      if (!StoreError.is(error) || error.details.removed === undefined) throw error;
      const others = endpointsOf(members.filter((member) => member.id !== id));
      const again = `quorate member add ${quoted(name)} --peer-urls ${quoted(peerUrls.join())}${isLearner ? " --learner" : ""} --endpoints ${quoted(others)}`;
      process.stderr.write(withRunnableQuotes(`${name} was removed, but not added again yet: run \`${again}\`\n`));
      // Without the advice for applications.
      throw error.cause;
    });
    await print(globals, { header, result: { kind: "members", ...added } }, { verb: "replace" });
    process.stderr.write(
      `now start ${name} with an empty data directory. A running \`quorate cluster\` does this automatically\n`,
    );
  });
}

/** The command that starts the new member, with the file names of the README. */
function startCommand(name: string, peerUrl: string, members: readonly Member[]): string {
  const { host, port, secure } = parseAddress(peerUrl);
  const clientUrls = members.flatMap((member) => member.clientUrls);
  const taken = [...clientUrls, ...members.flatMap((member) => member.peerUrls)];
  const isLocal = isLoopback(host);
  const isExposed = !isLocal && clientUrls.some((url) => !isLoopback(parseAddress(url).host));
  // As in `quorate cluster`, the client port is the peer port minus one. If it is taken, port 0 lets the OS choose.
  const clientHost = isLocal || isExposed ? host : "127.0.0.1";
  const beside = formatAddress(clientHost, port - 1, secure);
  const clientUrl = taken.some((url) => isSameAddress(url, beside)) ? formatAddress(clientHost, 0, secure) : beside;
  const words = ["quorate server --name", quoted(name), "--join", quoted(endpointsOf(members))];
  words.push("--listen-peer-urls", quoted(peerUrl), "--listen-client-urls", quoted(clientUrl));
  // `quorate certs` writes files with these names.
  if (secure) words.push("--cert-file member.crt --key-file member.key --trusted-ca-file ca.crt");
  if (isExposed && !secure) words.push("--insecure");
  if (!isLocal && !secure) words.push("--secret-file secret");
  return words.join(" ");
}

function endpointsOf(members: readonly Member[]): string {
  return members.flatMap(({ clientUrls }) => clientUrls.slice(0, 1).map((url) => url.replace(/^ws:\/\//, ""))).join();
}
