/** The part of the "Cluster" view about the autopilot: the standbys, the spares, and the last steps with their reasons. */
import { autopilotOf, describeAutopilot, describeStep } from "../health/autopilot.ts";
import type { MemberStats } from "../health/stats.ts";
import { Prose } from "./prose.tsx";
import { timeOfDay } from "./text.ts";

export function Autopilot({ members }: { readonly members: readonly MemberStats[] }) {
  const status = autopilotOf(members);
  if (status === undefined) return null;
  const { standbys, spares, steps } = status;
  return (
    <section aria-label="Autopilot">
      <div class="section-header">
        <h2>Autopilot</h2>{" "}
        <span class="muted">
          <Prose text={describeAutopilot(status, members)} />
        </span>
      </div>
      {standbys.length + spares.length + steps.length > 0 && (
        <ul class="card autopilot">
          {standbys.map((name) => (
            <li key={name}>
              <b>{name}</b> <span class="chip">standby</span>
            </li>
          ))}
          {spares.map(({ name, peerUrl, mayVote }) => (
            <li key={peerUrl}>
              <b>{name}</b> <span class="chip">{mayVote ? "spare" : "spare, may not vote"}</span>{" "}
              <span class="muted">{peerUrl.replace(/^\w+:\/\//, "")}</span>
            </li>
          ))}
          {[...steps].reverse().map((step, i) => (
            <li key={i}>
              <span class="muted">{timeOfDay(step.time)}</span> {describeStep(step)}
            </li>
          ))}
        </ul>
      )}
    </section>
  );
}
