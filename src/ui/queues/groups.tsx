/** The groups of a queue that have waited longest, each with the job that it waits for. */
import { MASK } from "../secrets.ts";
import { useSession } from "../session.tsx";
import { duration, NO_VALUE, pluralize } from "../text.ts";
import { errorText, linkToJob, linkToList, nameText, type QueueSummary } from "./read.ts";

export function Groups({ summary: { address, groups } }: { readonly summary: QueueSummary }) {
  const { isMasked } = useSession();
  return groups.length === 0 ? null : (
    <section aria-label="Groups that have waited longest">
      <div class="section-header">
        <h2>Groups that have waited longest</h2>{" "}
        <span class="muted">The first job of a group holds the others until it ends.</span>
      </div>
      <table class="card rows jobs groups">
        <thead>
          <tr>
            <th>group</th>
            <th>held</th>
            <th>waited</th>
            <th>first job</th>
            <th>its last error</th>
          </tr>
        </thead>
        <tbody>
          {groups.map(({ group, held, waitedMs, head }) => (
            <tr key={group}>
              <td class="key">
                <span class="truncate">{nameText(group)}</span>
              </td>
              <td data-label="held">
                <a href={linkToList(address, { state: "held", group })}>{pluralize(held, "job")}</a>
              </td>
              <td data-label="waited">{duration(waitedMs)}</td>
              <td data-label="first job">
                {head === undefined ? (
                  NO_VALUE
                ) : (
                  <a class="key truncate" href={linkToJob(address, head)}>
                    {nameText(head.id)}
                  </a>
                )}
              </td>
              <td data-label="its last error">
                <span class="clamp">{!head?.error ? NO_VALUE : isMasked ? MASK : errorText(head.error)}</span>
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}
