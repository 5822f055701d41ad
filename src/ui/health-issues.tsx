/** The list of health issues, the most severe first, each with a command that helps. */
import { useRef, useState } from "preact/hooks";
import type { HealthIssue } from "../health/checks.ts";
import { Prose } from "./prose.tsx";
import { useSession } from "./session.tsx";

/** An issue that several members have is shown once, with their names. */
export function HealthIssues({ issues }: { readonly issues: readonly HealthIssue[] }) {
  const { isEtcd } = useSession();
  const groups = [...new Set(issues.map(({ id }) => id))].map((id) => issues.filter((each) => each.id === id));
  return (
    <ul class="card health-issues">
      {groups.map(([first, ...others]) => (
        <li key={first!.id} class={first!.severity}>
          <b>{sentence(first!)}</b>
          {others.length > 0 && (
            <span class="muted"> Also affects {others.map(({ member }) => member).join(" and ")}.</span>
          )}
          <p class="muted">
            <Prose text={first!.action} />
          </p>
          {/* The commands apply only to quorate members. */}
          {[...new Set(isEtcd ? [] : [first!, ...others].map(({ command }) => command))].map((command) => (
            <Command
              key={command}
              text={command}
              on={[first!, ...others]
                .filter((each) => each.command === command)
                .flatMap(({ on }) => on ?? [])
                .join(", ")}
            />
          ))}
        </li>
      ))}
    </ul>
  );
}

/** Capitalizes the text, unless it begins with a member's name. */
export const sentence = ({ text, member }: HealthIssue): string =>
  `${member !== undefined && text.startsWith(member) ? text : text[0]!.toUpperCase() + text.slice(1)}.`;

export function Command({ text, on = "" }: { readonly text: string; readonly on?: string }) {
  const code = useRef<HTMLElement>(null);
  const [isCopied, setCopied] = useState(false);
  const copy = (): void => {
    // Browsers offer `navigator.clipboard` only in secure contexts (HTTPS or localhost).
    getSelection()?.selectAllChildren(code.current!);
    setCopied(document.execCommand("copy"));
  };
  return (
    <div class="command">
      <code ref={code}>{text}</code>
      <button type="button" onClick={copy}>
        {isCopied ? "Copied" : "Copy"}
      </button>
      {on !== "" && <span class="muted small">on {on}</span>}
    </div>
  );
}
