/** The "Cluster" view: health issues with advice, and the stats of each member. */

import { useRef } from "preact/hooks";
import { majority } from "../base/majority.ts";
import { autopilotOf } from "../health/autopilot.ts";
import { describeBackups } from "../health/backup.ts";
import { checkHealth } from "../health/checks.ts";
import type { MemberStats } from "../health/stats.ts";
import { displayUrlOf } from "../transport/member-addresses.ts";
import { Autopilot } from "./autopilot.tsx";
import { chartData, latencyMs, type Metric, pathOf } from "./chart-data.ts";
import { userFlags } from "./get-command.ts";
import { HealthIssues, sentence } from "./health-issues.tsx";
import { useQueryParam } from "./location.ts";
import { Prose } from "./prose.tsx";
import { QueueWarnings } from "./queues/queues.tsx";
import { ErrorBanner, useQuery, useSession } from "./session.tsx";
import { bytes, duration, formatCount, NO_VALUE, pluralize, timeOfDay } from "./text.ts";

const REFRESH_MS = 5_000;
const MINUTE = 60_000;
const SPANS = { "15 min": 15 * MINUTE, "1 hour": 60 * MINUTE };
/** One hour of responses. */
const MAX_RESPONSES = (60 * MINUTE) / REFRESH_MS;

type ClusterStats = readonly MemberStats[];

const nameOf = ({ member }: MemberStats): string => member.name || member.id.toString(16);

const byName = (members: readonly MemberStats[]): readonly MemberStats[] =>
  [...members].sort((a, b) => (nameOf(a) < nameOf(b) ? -1 : 1));

/** The client addresses of the members that respond. The page's own address may be that of a proxy. */
function endpointsOf(members: ClusterStats): readonly string[] {
  const urls = members.flatMap(({ member, now }) => (now === undefined ? [] : member.clientUrls.slice(0, 1)));
  // Replicas on separate hosts have the same one.
  return [...new Set(urls)].map((url) => url.replace(/^ws:\/\//, ""));
}

export function Cluster() {
  const { isEtcd, isOutdated, mode, user } = useSession();
  const responses = useRef<readonly ClusterStats[]>([]);
  const { response, error } = useQuery(async (client, signal) => {
    const { members } = await client.stats({ signal, timeoutMs: REFRESH_MS });
    responses.current = [...responses.current, byName(members)].slice(-MAX_RESPONSES);
    return responses.current;
  }, REFRESH_MS);
  if (response === undefined)
    return (
      <>
        <h1>{error === undefined ? "Loading …" : "This member is not responding."}</h1>
        <ErrorBanner error={error} />
      </>
    );
  const members = response.at(-1)!;
  const leader = members.find(({ now }) => now?.isLeader === 1);
  const issues = checkHealth(members, [], endpointsOf(members), userFlags(user));
  const worst = issues[0];
  const backups = describeBackups(members);
  const isStale = error !== undefined || isOutdated;
  const newestAt = Math.max(...members.map(({ now }) => now?.time ?? 0));
  return (
    <div class={isStale ? "stale" : undefined}>
      <h1>
        {isStale ? (
          `No response since ${timeOfDay(newestAt)}. These metrics are stale.`
        ) : (
          <>
            {worst?.severity !== "critical" && "The cluster is available. "}
            {worst !== undefined && sentence(worst)}
          </>
        )}
      </h1>
      {leader !== undefined && <p class="muted subtitle">{faultToleranceText(members, leader)}</p>}
      {backups !== undefined && (
        <p class="muted subtitle">
          Backups: <Prose text={backups} />.
        </p>
      )}
      <ErrorBanner error={error} />
      {issues.length > 0 && <HealthIssues issues={issues} />}
      {mode !== "status" && <QueueWarnings />}
      <div class="section-header">
        <h2>Members</h2> <span class="muted">Each bar shows a member's replication lag, in log entries.</span>
      </div>
      <Members members={members} leader={leader} />
      <Autopilot members={members} />
      {isEtcd ? (
        <p class="muted">
          This is an etcd cluster. It keeps no history of its metrics. Its /metrics endpoint has the other metrics.
        </p>
      ) : (
        <StatsHistory responses={response} />
      )}
    </div>
  );
}

/** Appends the latest stats of each response since `past` to the samples of `past`. */
function withLatestSamples(past: ClusterStats, responses: readonly ClusterStats[], spanMs: number): ClusterStats {
  return responses.at(-1)!.map((stats) => {
    const same = (all: ClusterStats) => all.find(({ member }) => member.id === stats.member.id);
    const old = same(past)?.samples ?? [];
    const fresh = responses.flatMap((all) => same(all)?.now ?? []).filter(({ time }) => time > (old.at(-1)?.time ?? 0));
    const samples = [...old, ...fresh];
    const from = (samples.at(-1)?.time ?? 0) - spanMs;
    return { ...stats, samples: samples.filter(({ time }) => time >= from) };
  });
}

function StatsHistory({ responses }: { readonly responses: readonly ClusterStats[] }) {
  const [chosen, setSpan] = useQueryParam("span");
  const span = chosen in SPANS ? (chosen as keyof typeof SPANS) : "15 min";
  const present = responses.at(-1)!.filter(({ now }) => now !== undefined).length;
  // The history is a hundred times as large as the latest stats. So refetch it only when a member comes or goes.
  const { response } = useQuery(
    (client, signal) => client.stats({ signal, pastMs: SPANS[span] }),
    Infinity,
    span,
    present,
  );
  if (response === undefined) return null;
  const members = withLatestSamples(response.members, responses, SPANS[span]);
  return (
    <>
      <div class="section-header">
        <h2>Last {span === "1 hour" ? "hour" : "15 minutes"}</h2>{" "}
        <span class="muted">Each member keeps one hour of metrics.</span>
        <div class="toggle-group" role="group" aria-label="Time range">
          {(Object.keys(SPANS) as (keyof typeof SPANS)[]).map((each) => (
            <button key={each} type="button" aria-pressed={each === span} onClick={() => setSpan(each)}>
              {each}
            </button>
          ))}
        </div>
      </div>
      <div class="card plots">
        <Plot
          title="Writes per second"
          members={members}
          leaderOnly
          of={(now, before) => ((now.revision - before.revision) * 1_000) / (now.time - before.time)}
          format={(n) => (n > 0 && n < 10 ? n.toFixed(1) : formatCount(Math.round(n)))}
        />
        <Plot
          title="p99 write latency"
          members={members}
          of={({ writeP99Us }) => latencyMs(writeP99Us)}
          format={milliseconds}
        />
        <Plot
          title="p99 WAL fsync latency"
          members={members}
          of={({ fsyncP99Us }) => latencyMs(fsyncP99Us)}
          format={milliseconds}
        />
        <Plot title="Memory" members={members} of={({ memoryBytes }) => memoryBytes} format={bytes} />
      </div>
    </>
  );
}

const milliseconds = (ms: number | undefined): string =>
  ms === undefined ? NO_VALUE : `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;

function faultToleranceText(members: readonly MemberStats[], leader: MemberStats): string {
  const voters = members.filter(({ member }) => !member.isLearner);
  const tolerated = voters.filter(({ error }) => error === undefined).length - majority(voters.length);
  const next =
    tolerated > 0
      ? `The cluster tolerates ${pluralize(tolerated, "member failure")}.`
      : "If one more member fails, the cluster loses quorum.";
  return `${nameOf(leader)} is the leader${voters.length === 1 ? ", and the only voter." : `. ${next}`}`;
}

/** A member's replication lag on a logarithmic scale: 0 is caught up, 1 is far behind. */
const lagPosition = (behind: number): number => Math.min(1, Math.log10(1 + behind) / 5);
const MARKS = [10, 100, 1_000, 10_000];

function Members({
  members,
  leader,
}: {
  readonly members: readonly MemberStats[];
  readonly leader: MemberStats | undefined;
}) {
  const { isEtcd } = useSession();
  const standbys = autopilotOf(members)?.standbys ?? [];
  const last = leader?.now?.lastIndex;
  return (
    <table class="card members">
      <thead>
        <tr>
          <th>member</th>
          <th>
            <span class="scale">
              {last === undefined
                ? "lag"
                : MARKS.map((mark) => (
                    <span key={mark} style={{ left: `${100 * lagPosition(mark)}%` }}>
                      {formatCount(mark)} behind
                    </span>
                  ))}
            </span>
          </th>
          <th>p99 WAL fsync</th>
          <th>memory</th>
          <th>DB size in use</th>
          <th>uptime</th>
        </tr>
      </thead>
      <tbody>
        {members.map((stats, i) => {
          const { member, now, error, version } = stats;
          // If the member does not respond, the leader still knows its last index, unless it has never responded.
          const index = now?.lastIndex ?? (leader?.peers.find(({ id }) => id === member.id)?.index || undefined);
          const behind = last === undefined || index === undefined ? undefined : Math.max(0, last - index);
          const lag = behind === undefined ? "lag unknown" : `${pluralize(behind, "entry", "entries")} behind`;
          const lagText = error === undefined ? lag : `unreachable, ${lag}`;
          return (
            <tr key={String(member.id)} class={`m${i % 5}`}>
              <td>
                <i aria-hidden="true" />
                <b>{nameOf(stats)}</b>
                {stats === leader && <span class="chip leader">leader</span>}
                {member.isLearner && <span class="chip">{standbys.includes(member.name) ? "standby" : "learner"}</span>}
                <small>{displayUrlOf(member).replace(/^\w+:\/\//, "")}</small>
              </td>
              <td>
                <span class="lag-bar" role="img" aria-label={lagText}>
                  {behind !== undefined && <span style={{ width: `${100 * lagPosition(behind)}%` }} />}
                  {(error !== undefined || behind === undefined || behind > 10) && <em>{lagText}</em>}
                </span>
              </td>
              {now === undefined ? (
                <td colSpan={4} class="muted">
                  <Prose text={error ?? ""} />
                </td>
              ) : (
                <>
                  <td data-label="p99 WAL fsync">{isEtcd ? NO_VALUE : milliseconds(latencyMs(now.fsyncP99Us))}</td>
                  <td data-label="memory">{isEtcd ? NO_VALUE : bytes(now.memoryBytes)}</td>
                  <td data-label="DB size in use">
                    {bytes(now.dbSizeInUseBytes)}
                    {now.quotaBackendBytes > 0 && (
                      <meter
                        min={0}
                        max={now.quotaBackendBytes}
                        high={now.quotaBackendBytes * 0.8}
                        value={now.dbSizeInUseBytes}
                        aria-label={`Quota: ${bytes(now.quotaBackendBytes)}`}
                      />
                    )}
                  </td>
                  <td data-label="uptime">
                    {isEtcd || now.startedAt === 0 ? NO_VALUE : duration(now.time - now.startedAt)}
                    <small>{version}</small>
                  </td>
                </>
              )}
            </tr>
          );
        })}
      </tbody>
    </table>
  );
}

interface PlotProps {
  readonly title: string;
  readonly members: readonly MemberStats[];
  readonly leaderOnly?: boolean;
  readonly of: Metric;
  readonly format: (value: number) => string;
}

const [WIDTH, HEIGHT] = [300, 90];

function Plot({ title, members, leaderOnly = false, of, format }: PlotProps) {
  const { series, latest } = chartData(members, of, leaderOnly);
  const points = series.flat();
  const values = points.flatMap(({ value }) => value ?? []);
  const top = Math.max(0, ...values);
  const [from, to] = [Math.min(...points.map(({ time }) => time)), Math.max(...points.map(({ time }) => time))];
  const x = (time: number): number => (to === from ? 0 : ((time - from) / (to - from)) * WIDTH);
  const y = (value: number): number => HEIGHT * (1 - value / (top || 1));
  const maxText = values.length === 0 ? "" : `max ${format(top)}`;
  const clock = (time: number): string => timeOfDay(time).slice(0, 5);
  return (
    <figure class="plot">
      <figcaption>{title}</figcaption>
      <p>
        <b>{latest === undefined ? NO_VALUE : format(latest.value)}</b>
        {latest === undefined && <span class="muted"> {points.length === 0 ? "no data yet" : "idle"}</span>}
        {latest !== undefined && members.length > 1 && !leaderOnly && (
          <span class="muted"> on {nameOf(latest.member)}</span>
        )}
      </p>
      <svg
        viewBox={`0 -4 ${WIDTH} ${HEIGHT + 8}`}
        preserveAspectRatio="none"
        role="img"
        aria-label={`${title}: ${maxText || "no data"}`}
      >
        <path class="grid" d={`M0 0H${WIDTH}M0 ${HEIGHT / 2}H${WIDTH}M0 ${HEIGHT}H${WIDTH}`} />
        {series.map((line, i) => (
          <path key={i} class={`m${i % 5}`} d={pathOf(line, x, y)} />
        ))}
      </svg>
      {points.length > 0 && (
        <p class="muted small axis-labels">
          <span>{clock(from)}</span>
          <span>{maxText}</span>
          <span>{clock(to)}</span>
        </p>
      )}
    </figure>
  );
}
