/** The web UI's connection to its member. It is open only while the tab is visible. */
import { createContext } from "preact";
import { useContext, useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { StoreError } from "../base/errors.ts";
import { connectHeard } from "../browser/connect.ts";
import type { Client } from "../client/client.ts";
import type { ClientEvent } from "../client/events.ts";
import { holds, type Span, spanOf, ZERO } from "../protocol/range.ts";
import type { UiMode } from "../protocol/request-table.ts";

/** When the tab has been hidden for this long, the web UI closes its connection. */
const HIDDEN_MS = 30_000;
/** How long a member may be silent before a ping. The web UI can wait longer than an application for a hung member. */
const KEEP_ALIVE_MS = 10_000;
/**
 * The timeout for requests and for keepalive pings. A value of 1 MB takes 20 seconds over a slow link, and a browser
 * delivers nothing before the whole message has arrived.
 */
const PATIENCE_MS = 60_000;
/** The retry delay after an error, and the poll interval while the tab is hidden. */
const RETRY_MS = 2_000;

/** What the server reports to the web UI in its response headers. */
export interface Served {
  readonly mode: UiMode;
  /** True if `quorate ui` shows a real etcd, which has fewer stats. */
  readonly isEtcd: boolean;
  readonly version: string;
  /** The user that `quorate ui` has authenticated as. */
  readonly user: string | undefined;
}

export interface PageSession extends Served {
  readonly client: Client;
  /** The leader as known to the member that serves the web UI. `undefined` if it knows none. */
  readonly leader: string | undefined;
  /** When the connection was lost, as Unix time in milliseconds. The data shown may be stale. */
  readonly cutAt: number | undefined;
  /** The member has no leader. Its data may be stale, and writes are unavailable. */
  readonly isOld: boolean;
  /** Whether the user may write this key, or this whole range. Without a key: whether the user may write any key. */
  readonly mayWrite: (key?: Uint8Array, rangeEnd?: Uint8Array) => boolean;
  /** Masks all values, for screen sharing. */
  readonly isHushed: boolean;
  /** Shows the login form. */
  readonly askLogin: () => void;
}

export const SessionContext = createContext<PageSession | undefined>(undefined);
export const useSession = (): PageSession => useContext(SessionContext)!;

const member = new URL("socket", location.href.replace(/[?#].*/, "")).href.replace(/^http/, "ws");

/** Opens a client. `tell` is notified at once of leader changes and lost connections. */
export const open = (tell: (event: ClientEvent) => void, username?: string, password?: string) =>
  connectHeard(
    {
      ...{ endpoints: [member], username, password },
      ...{ timeoutMs: PATIENCE_MS, keepAliveTimeMs: KEEP_ALIVE_MS, keepAliveTimeoutMs: PATIENCE_MS },
    },
    { tell },
  );

/**
 * Requests from the server what the web UI may do. The web UI hides everything else, and the server rejects it. Returns
 * "login" if a proxy responds and demands authentication.
 */
export async function servedAs(): Promise<Served | "login"> {
  const { headers, status, type } = await fetch("./", { method: "HEAD", redirect: "manual" });
  if (type === "opaqueredirect" || status === 401 || status === 403) return "login";
  return {
    mode: (headers.get("quorate-ui") ?? "read") as UiMode,
    isEtcd: headers.get("quorate-store") === "etcd",
    version: headers.get("quorate-version") ?? "",
    user: decodeURIComponent(headers.get("quorate-user") ?? "") || undefined,
  };
}

/**
 * The key ranges that a user may write. The member enforces permissions: the web UI only hides buttons that would fail.
 */
export async function rightsOf(client: Client, name: string, signal: AbortSignal): Promise<readonly Span[]> {
  const everything = [spanOf(ZERO, ZERO)];
  try {
    const { roles } = (await client.request({ kind: "userGet", name }, { signal })).result;
    if (roles.includes("root")) return everything;
    const answers = await Promise.all(roles.map((role) => client.request({ kind: "roleGet", name: role }, { signal })));
    const permissions = answers.flatMap(({ result }) => result.permissions).filter(({ type }) => type !== "read");
    return permissions.map(({ key, rangeEnd }) => spanOf(key, rangeEnd));
  } catch {
    return everything;
  }
}

export const covers = (spans: readonly Span[], { single, low, high }: Span): boolean =>
  spans.some((span) => (single ? holds(span, low) : !span.single && span.low <= low && high <= span.high));

/** Whether the tab is visible. It stays true for a while after the tab was hidden. */
export function useIsSeen(): boolean {
  const [isSeen, setSeen] = useState(true);
  useEffect(() => {
    let timer: ReturnType<typeof setTimeout>;
    const changed = (): void => {
      clearTimeout(timer);
      if (document.hidden) timer = setTimeout(() => setSeen(false), HIDDEN_MS);
      else setSeen(true);
    };
    document.addEventListener("visibilitychange", changed);
    return () => document.removeEventListener("visibilitychange", changed);
  }, []);
  return isSeen;
}

/**
 * Polling. Calls `ask` every `everyMs` while the tab is visible, and at once when one of `inputs` changes, when the
 * leader changes or is lost, and after a reconnect. With `Infinity`, it calls `ask` again only after an error, or when
 * one of `inputs` changes. It returns the last response until a new one arrives.
 */
export function useAnswer<T>(
  ask: (client: Client, signal: AbortSignal) => Promise<T>,
  everyMs: number,
  ...inputs: readonly unknown[]
): { readonly answer?: T; readonly error?: Error } {
  const { client, leader, cutAt } = useSession();
  const news = everyMs < Infinity ? `${leader} ${cutAt}` : "";
  const [state, setState] = useState<{ readonly answer?: T; readonly error?: Error }>({});
  useEffect(() => {
    const over = new AbortController();
    let timer: ReturnType<typeof setTimeout>;
    const again = async (): Promise<void> => {
      let next = Math.min(everyMs, RETRY_MS);
      if (!document.hidden) {
        try {
          const answer = await ask(client, over.signal);
          if (!over.signal.aborted) setState({ answer });
          next = everyMs;
        } catch (error) {
          if (!over.signal.aborted) setState((last) => ({ ...last, error: error as Error }));
        }
      }
      if (!over.signal.aborted && next < Infinity) timer = setTimeout(again, next);
    };
    void again();
    return () => {
      over.abort();
      clearTimeout(timer);
    };
  }, [client, everyMs, news, ...inputs]);
  return state;
}

/** Retries `work` until it succeeds, and reports each error to `tell`. */
export async function persist(work: () => Promise<void>, signal: AbortSignal, tell: (error: Error) => void) {
  while (!signal.aborted) {
    try {
      return await work();
    } catch (error) {
      if (!signal.aborted) tell(error as Error);
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
}

/**
 * Browsers drop the focus when the focused button is removed. Keyboard users would then have to start again at the top.
 * So this moves the focus to the first element in `place` that matches `selector`.
 */
export function useFocus(place: { readonly current: HTMLElement | null }, selector: string): void {
  const last = useRef<Element | null>(null);
  useEffect(() => {
    const moved = ({ target }: FocusEvent): void => {
      last.current = place.current?.contains(target as Element) === true ? (target as Element) : null;
    };
    addEventListener("focusin", moved);
    return () => removeEventListener("focusin", moved);
  }, []);
  useLayoutEffect(() => {
    if (last.current?.isConnected === false) place.current?.querySelector<HTMLElement>(selector)?.focus();
  });
}

/** Shows an error. If authentication was just enabled, or the users have changed, shows the login form instead. */
export function Trouble({ error }: { readonly error: Error | undefined }) {
  const session = useContext(SessionContext);
  const mustLogIn = session !== undefined && StoreError.is(error, "UNAUTHENTICATED");
  useEffect(() => {
    if (mustLogIn) session.askLogin();
  }, [mustLogIn]);
  return error === undefined || mustLogIn ? null : (
    <p class="banner" role="alert">
      {error.message.replace(/^(quorate|etcdserver): /, "")}
    </p>
  );
}
