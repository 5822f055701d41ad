/** `quorate server`: one member in the foreground. */

import { type Command, InvalidArgumentError, Option } from "commander";
import type { AutopilotOptions } from "../../autopilot/options.ts";
import { endpointUrl } from "../../client/addresses.ts";
import { isDnsName } from "../../embed/environment.ts";
import type { NodeOptions } from "../../embed/options.ts";
import { addSettings, settingsOf } from "../cluster/settings.ts";
import type { QuorateCommand } from "../command.ts";
import { connectionOf } from "../connection.ts";
import { checkEtcdEnv, translateEtcdEnv, variableOf, withEtcdCertAuth } from "../environment.ts";
import { fail } from "../exit.ts";
import { commaList, parseDuration, parseMemberList, wholeNumber } from "../flags.ts";
import { globalsOf } from "../globals.ts";

type Peers = NonNullable<NodeOptions["peers"]>;

/** `ws://127.0.0.1:7403=ws://127.0.0.1:9000,...`: a member's peer address, and the address to dial instead. */
function parseReroute(text: string): Readonly<Record<string, string>> {
  const pairs = commaList(text).map((item) => {
    const [from = "", to = "", ...more] = item.split("=");
    if (!URL.canParse(from) || !URL.canParse(to) || more.length > 0) {
      throw new InvalidArgumentError("Expected ws://host:port=ws://host:port,....");
    }
    return [from, to] as const;
  });
  return Object.fromEntries(pairs);
}

/** etcd takes a list in these flags, hence their plural names. A quorate member has one address of each kind. */
function parseSingleUrl(text: string): string {
  if (text.includes(",")) {
    throw new InvalidArgumentError("Give only one URL. To listen on all interfaces, use the host 0.0.0.0.");
  }
  return text;
}

const AUTOPILOT_FLAGS = {
  voters: "voters",
  standbys: "standbys",
  zone: "zone",
  discovery: "discovery",
  manualBootstrap: "manual-bootstrap",
  swapAfter: "swap-after",
} as const;

const parseDiscovery = (text: string): AutopilotOptions["discovery"] => (isDnsName(text) ? text : commaList(text));

function autopilotOf(command: Command): AutopilotOptions | undefined {
  const options: Record<string, unknown> = command.opts();
  if (options.autopilot !== true) {
    const [name, flag] = Object.entries(AUTOPILOT_FLAGS).find(([name]) => options[name] !== undefined) ?? [];
    if (name === undefined) return undefined;
    const variable = variableOf(command, name);
    if (variable === undefined) return fail("badArguments", `--${flag} needs --autopilot`);
    const advice = `For a second server in a replica's container, hide the replica's variables instead, with env -i PATH="$PATH"`;
    return fail("badArguments", `${variable} needs --autopilot. ${advice}`);
  }
  const { voters, standbys, zone, discovery, swapAfter } = options as AutopilotOptions & {
    readonly swapAfter?: number;
  };
  return {
    voters,
    standbys,
    zone,
    discovery,
    swapAfterMs: swapAfter,
    bootstrap: options.manualBootstrap === true ? "manual" : undefined,
  };
}

export function registerServer(program: QuorateCommand): void {
  translateEtcdEnv();
  const command = program
    .subcommand("server", "run one member in the foreground, until Ctrl-C")
    .setting("name", "<name>", "this member's name in the cluster")
    .setting("dir", "<dir>", "this member's own data directory (<dir of the file>/<name>)")
    .setting(
      "listen-client-urls",
      "<url>",
      "where to listen for clients, such as ws://127.0.0.1:7400 (port 0: a free one)",
      parseSingleUrl,
    )
    .setting("listen-peer-urls", "<url>", "where to listen for the other members", parseSingleUrl)
    .setting("advertise-client-urls", "<url>", "where clients reach this member (the listen address)", parseSingleUrl)
    .setting(
      "initial-advertise-peer-urls",
      "<url>",
      "where the other members reach this one (the listen address)",
      parseSingleUrl,
    )
    .switch("auto-tls", "use TLS for clients, with a self-signed certificate")
    .switch("peer-auto-tls", "use TLS between members, without verifying certificates; all members need this flag")
    .setting("initial-cluster", "<list>", "all members, as name=peer-url,...", parseMemberList)
    .setting("join", "<endpoints>", "join the running cluster at these endpoints, after `member add`", commaList)
    .switch("autopilot", "let the replicas manage the membership: some vote, and the others are standbys or spares")
    .setting("voters", "<n>", "with --autopilot: how many replicas vote (3)", wholeNumber(1))
    .setting("standbys", "<n>", "with --autopilot: how many more replicas keep the data (2)", wholeNumber(0))
    .setting("zone", "<name>", "with --autopilot: the machine or zone, over which the voters are spread")
    .setting("discovery", "<source>", "with --autopilot: dns:HOST[:PORT], srv:NAME, or peer-url,...", parseDiscovery)
    .switch("manual-bootstrap", "with --autopilot and a list: wait for the bootstrap command, and let any replica vote")
    .setting("swap-after", "<duration>", "with --autopilot: when a silent voter is swapped (5s)", parseDuration)
    .setting("backup-url", "<url>", "back up to an s3:, gs:, az: or file: URL; with a peer address, add --autopilot")
    .setting("backup-interval", "<duration>", "with --backup-url: the time between two uploads (5s)", parseDuration)
    .setting("reroute", "<list>", "dial peers through a proxy or a tunnel, as peer-url=url,...", parseReroute)
    .option(
      "--skip-wait-for-peers",
      "wait only 5 s for the other members; only if this member has not run since it was added or replaced",
    )
    .switch("json", 'print a JSON object to stdout when the member is "waiting" for a quorum, and when it is "ready"')
    .addOption(new Option("--launched").hideHelp())
    // For the command of an image: unlike `--dir`, it yields to the variables.
    .addOption(new Option("--default-dir <dir>").hideHelp());
  addSettings(command)
    .examples(
      "$ quorate server --name n1 --config cluster.config.json",
      "$ quorate server --name n4 --dir data/n4 --join 127.0.0.1:7400 \\",
      "    --listen-client-urls ws://127.0.0.1:7406 \\",
      "    --listen-peer-urls ws://127.0.0.1:7407",
    )
    .action(async (options: Record<string, unknown>, self: Command) => {
      const { advertisedMembers, readClusterConfig, resolveCluster, secretOf, startCommand } = await import(
        "../cluster/config.ts"
      );
      const { dataDirOf, hasData, nameOf } = await import("../cluster/member-dir.ts");
      checkEtcdEnv();
      const settings = settingsOf(withEtcdCertAuth(self));
      const file = settings.config === undefined ? undefined : readClusterConfig(settings.config);
      const cluster = file === undefined ? undefined : resolveCluster(settings, file);
      const named = options.name as string | undefined;
      const join = options.join as readonly string[] | undefined;
      // `member add` prints both etcd's variables and a command with `--join`.
      const isOverridden = join !== undefined && variableOf(self, "initialCluster") === "ETCD_INITIAL_CLUSTER";
      const initial = isOverridden ? undefined : (options.initialCluster as Peers | undefined);
      const autopilot = autopilotOf(self);
      const { backupUrl, backupInterval } = options as {
        readonly backupUrl?: string;
        readonly backupInterval?: number;
      };
      if (backupUrl === undefined && backupInterval !== undefined)
        fail("badArguments", "--backup-interval needs --backup-url");
      if (named === undefined && autopilot === undefined && (cluster ?? join ?? initial) !== undefined) {
        fail("badArguments", "--name is required");
      }
      const name = nameOf(options);
      if (join !== undefined && initial !== undefined)
        fail("badArguments", "--join and --initial-cluster are mutually exclusive");
      const own = cluster?.members.find((member) => member.name === name);
      if (cluster !== undefined && own === undefined && join === undefined) {
        const names = cluster.members.map((member) => member.name).join(", ");
        fail("badArguments", `${settings.config} has no member "${name}" (it has ${names})`);
      }
      const { listenClientUrls: listenClientUrl, listenPeerUrls: listenPeerUrl } = options as Record<
        string,
        string | undefined
      >;
      const advertised = options as {
        readonly advertiseClientUrls?: string;
        readonly initialAdvertisePeerUrls?: string;
      };
      const secretFile = cluster?.secretFile ?? settings.secretFile;
      // Without a configuration file, `resolveCluster` still checks the flags.
      const {
        options: memberOptions,
        allowedOrigins,
        logLevel,
        insecure,
        jwtKeyFile,
        jwtAudience,
        jwtIssuer,
        tls: given,
      } = cluster ?? resolveCluster(settings, undefined);
      const autoTls = { clients: options.autoTls === true, members: options.peerAutoTls === true };
      if (autoTls.clients && given?.certFile !== undefined)
        fail("badArguments", "--auto-tls and --cert-file are mutually exclusive");
      if (autoTls.members && given?.peerCertFile !== undefined)
        fail("badArguments", "--peer-auto-tls and --peer-cert-file are mutually exclusive");
      const peers = initial ?? (cluster && advertisedMembers(cluster.members));
      // A listen address from a flag also overrides the advertise address from the configuration file.
      const advertiseClientUrl =
        advertised.advertiseClientUrls ?? (listenClientUrl === undefined ? own?.advertiseClientUrl : undefined);
      const advertisePeerUrl =
        advertised.initialAdvertisePeerUrls ?? (listenPeerUrl === undefined ? own?.advertisePeerUrl : undefined);
      const clientUrl =
        listenClientUrl ??
        own?.clientUrl ??
        (given?.certFile === undefined && !autoTls.clients ? "ws://127.0.0.1:7400" : "wss://127.0.0.1:7400");
      const peerUrl = listenPeerUrl ?? own?.peerUrl ?? initial?.find((peer) => peer.name === name)?.peerUrl;
      if (initial !== undefined && peerUrl === undefined)
        fail("badArguments", `--initial-cluster has no member "${name}"`);
      if (join !== undefined && peerUrl === undefined)
        fail("badArguments", "a joining member needs --listen-peer-urls");

      const ownDir = await dataDirOf(self);
      // Before the certificates of `--auto-tls` are written there.
      (await import("../../platform/node/etcd-files.ts")).refuseEtcdDir(ownDir);
      const knowsOthers = join !== undefined || autopilot?.discovery !== undefined || (peers?.length ?? 0) > 1;
      if (process.env.ETCD_INITIAL_CLUSTER_STATE === "existing" && !knowsOthers && !(await hasData(ownDir))) {
        const cause = `ETCD_INITIAL_CLUSTER_STATE is "existing", but ${ownDir} has no data, and no other member is given`;
        fail("badArguments", `${cause}. Set --initial-cluster or --join`);
      }
      let tls = given;
      if (autoTls.clients || autoTls.members) {
        const { autoTlsCertificates } = await import("../cluster/certificates.ts");
        const urls = [clientUrl, peerUrl, advertiseClientUrl, advertisePeerUrl].filter((url) => url !== undefined);
        tls = { ...given, ...(await autoTlsCertificates(ownDir, urls, autoTls)) };
      }
      const { username, password, tls: clientTls } = join === undefined ? {} : await connectionOf(globalsOf(self));
      // If the client flags demand TLS, the password must not travel in the clear.
      const endpoints = clientTls === undefined ? join : join?.map((endpoint) => endpointUrl(endpoint, true));
      const { runMember } = await import("../cluster/member.ts");
      await runMember({
        name,
        logLevel,
        json: options.json === true,
        launched: options.launched === true,
        node: {
          name,
          dir: ownDir,
          listenClientUrl: clientUrl,
          listenPeerUrl: peerUrl,
          advertiseClientUrl,
          advertisePeerUrl,
          insecure,
          tls,
          autopilot,
          backup: backupUrl === undefined ? undefined : { url: backupUrl, intervalMs: backupInterval },
          ...(endpoints === undefined
            ? { peers, clusterToken: cluster?.clusterToken ?? settings.clusterToken }
            : { join: { endpoints, username, password } }),
          jwtKeyFile,
          jwtAudience,
          jwtIssuer,
          secret: secretOf(secretFile),
          allowedOrigins,
          reroute: options.reroute as Readonly<Record<string, string>> | undefined,
          skipWaitForPeers: options.skipWaitForPeers === true,
          startCommands: Object.fromEntries(
            cluster?.members.map((member) => [member.name, startCommand(member.name, settings.config!)]) ?? [],
          ),
          ...memberOptions,
        },
      });
    });
}
