/** The web UI's connection to its member. It is open only while the tab is visible. */
import { createContext } from "preact";
import { useContext, useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { ALL_PREFIXES, bareMessageOf, type ErrorCode, StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import { connectWithObserver } from "../client/connect-browser.ts";
import type { ClientEvent } from "../client/events.ts";
import type { RequestOptions } from "../client/kv.ts";
import { permissionsOf } from "../client/permissions.ts";
import { holds, type Span, spanOf, ZERO } from "../protocol/range.ts";
import type { UiMode } from "../protocol/request-table.ts";
import type { Deletions } from "./deletions.ts";
import { Prose } from "./prose.tsx";
import type { QueueMemory } from "./queue-memory.ts";

/** When the tab has been hidden for this long, the web UI closes its connection. */
const HIDDEN_MS = 30_000;
/** How long a member may be silent before a ping. The web UI can wait longer than an application for a hung member. */
const KEEP_ALIVE_MS = 10_000;
/**
 * The timeout for requests and for keepalive pings. A value of 1 MB takes 20 seconds over a slow link, and a browser
 * delivers nothing before the whole message has arrived.
 */
const TIMEOUT_MS = 60_000;
/** The retry delay after an error, and the poll interval while the tab is hidden. */
export const RETRY_MS = 2_000;

/** What the server reports to the web UI in its response headers. */
export interface ServerInfo {
  readonly mode: UiMode;
  /** True if `quorate ui` shows a real etcd, which has fewer stats. */
  readonly isEtcd: boolean;
  readonly version: string;
  /** The user that `quorate ui` has authenticated as. */
  readonly user: string | undefined;
  /** How the command line reaches the cluster. The port of `quorate ui` serves only the web UI. */
  readonly endpoints: string;
}

export interface UiSession extends ServerInfo {
  /** The user who has logged in, here or in `quorate ui`. */
  readonly user: string | undefined;
  readonly client: Client;
  /** The leader as known to the member that serves the web UI. `undefined` if it knows none. */
  readonly leader: string | undefined;
  /** When the connection was lost, as Unix time in milliseconds. */
  readonly disconnectedAt: number | undefined;
  /** The member is disconnected or does not respond, so the data shown may be stale. */
  readonly isOutdated: boolean;
  /** The member has no leader. Its data may be stale, and writes are unavailable. */
  readonly isStale: boolean;
  /** Whether the user may write this key, or this whole range. Without a key: whether the user may write any key. */
  readonly mayWrite: (key?: Uint8Array, rangeEnd?: Uint8Array) => boolean;
  /** Why `mayWrite` is false where it is. `undefined` while that is unknown, or if a banner says it. */
  readonly readOnlyReason: string | undefined;
  /** Masks all values, for screen sharing. */
  readonly isMasked: boolean;
  readonly deletions: Deletions;
  readonly queueMemory: QueueMemory;
  /** Shows the login form. */
  readonly showLogin: () => void;
}

export const SessionContext = createContext<UiSession | undefined>(undefined);
export const useSession = (): UiSession => useContext(SessionContext)!;

export const OWN_ENDPOINT: string = location.origin.replace("http://", "");
const member = new URL("socket", location.href.replace(/[?#].*/, "")).href.replace(/^http/, "ws");

/**
 * Opens a client. `notify` is notified at once of leader changes and lost connections. The client tries no other member,
 * because the page's content security policy blocks them, and they would appear to be down.
 */
export const open = (notify: (event: ClientEvent) => void, username?: string, password?: string) =>
  connectWithObserver(
    {
      ...{ endpoints: [member], username, password },
      ...{ timeoutMs: TIMEOUT_MS, keepAliveTimeMs: KEEP_ALIVE_MS, keepAliveTimeoutMs: TIMEOUT_MS },
    },
    { listener: { notify }, followsClientUrls: false },
  );

/**
 * Requests from the server what the web UI may do. The web UI hides everything else, and the server rejects it. Returns
 * "login" if a proxy responds and demands authentication.
 */
export async function fetchServerInfo(): Promise<ServerInfo | "login"> {
  const { headers, status, type } = await fetch("./", { method: "HEAD", redirect: "manual" });
  if (type === "opaqueredirect" || status === 401 || status === 403) return "login";
  return {
    mode: (headers.get("quorate-ui") ?? "read") as UiMode,
    isEtcd: headers.get("quorate-store") === "etcd",
    version: headers.get("quorate-version") ?? "",
    user: decodeURIComponent(headers.get("quorate-user") ?? "") || undefined,
    endpoints: decodeURIComponent(headers.get("quorate-endpoints") ?? "") || OWN_ENDPOINT,
  };
}

/**
 * The key ranges that a user may write. The member enforces permissions: the web UI only hides buttons that would fail.
 */
export async function writableRangesOf(client: Client, name: string, call: RequestOptions): Promise<readonly Span[]> {
  try {
    const permissions = await permissionsOf(client, name, call);
    return permissions.filter(({ type }) => type !== "read").map(({ key, rangeEnd }) => spanOf(key, rangeEnd));
  } catch {
    return [spanOf(ZERO, ZERO)];
  }
}

export const covers = (spans: readonly Span[], { single, low, high }: Span): boolean =>
  spans.some((span) => (single ? holds(span, low) : !span.single && span.low <= low && high <= span.high));

/** Whether the tab is visible. It stays true for a while after the tab was hidden. */
export function useIsVisible(): boolean {
  const [isVisible, setVisible] = useState(true);
  useEffect(() => {
    let timer: ReturnType<typeof setTimeout>;
    const changed = (): void => {
      clearTimeout(timer);
      if (document.hidden) timer = setTimeout(() => setVisible(false), HIDDEN_MS);
      else setVisible(true);
    };
    document.addEventListener("visibilitychange", changed);
    return () => document.removeEventListener("visibilitychange", changed);
  }, []);
  return isVisible;
}

/** The member has responded, but does not have the data, or does not give it to this user. */
export const isRefusal = (error: unknown): boolean =>
  StoreError.is(error) && ["COMPACTED", "FUTURE_REVISION", "PERMISSION_DENIED"].includes(error.code);

/**
 * Polling. Calls `load` every `everyMs` while the tab is visible, and at once when one of `inputs` changes, when the
 * leader changes or is lost, and after a reconnect. With `Infinity`, it calls `load` again only after an error, or when
 * one of `inputs` changes. It returns the last response until a new one arrives, or an error refutes it.
 */
export function useQuery<T>(
  load: (client: Client, signal: AbortSignal) => Promise<T>,
  everyMs: number,
  ...inputs: readonly unknown[]
): { readonly response?: T; readonly error?: Error } {
  const { client, leader, disconnectedAt } = useSession();
  const refreshKey = everyMs < Infinity ? `${leader} ${disconnectedAt}` : "";
  const [state, setState] = useState<{ readonly response?: T; readonly error?: Error }>({});
  useEffect(() => {
    const unmounted = new AbortController();
    let timer: ReturnType<typeof setTimeout>;
    const again = async (): Promise<void> => {
      let next = Math.min(everyMs, RETRY_MS);
      if (!document.hidden) {
        try {
          const response = await load(client, unmounted.signal);
          if (!unmounted.signal.aborted) setState({ response });
          next = everyMs;
        } catch (error) {
          if (!unmounted.signal.aborted)
            setState((last) => ({ ...(isRefusal(error) ? {} : last), error: error as Error }));
        }
      }
      if (!unmounted.signal.aborted && next < Infinity) timer = setTimeout(again, next);
    };
    void again();
    return () => {
      unmounted.abort();
      clearTimeout(timer);
    };
  }, [client, everyMs, refreshKey, ...inputs]);
  return state;
}

/** A signal that aborts when the component unmounts. */
export function useUnmounted(): AbortSignal {
  const [unmounted] = useState(() => new AbortController());
  useEffect(() => () => unmounted.abort(), []);
  return unmounted.signal;
}

/** The session of a view that can write. While the member has no leader, it offers no writes. */
export function useStaleSession(isStale: boolean): UiSession {
  const session = useSession();
  return useMemo(
    () => (isStale ? { ...session, isStale, mayWrite: () => false, readOnlyReason: undefined } : session),
    [isStale, ...Object.values(session)],
  );
}

/** Says why the buttons that would write this key or range are missing. */
export function ReadOnlyNote({ name, rangeEnd }: { readonly name: Uint8Array; readonly rangeEnd?: Uint8Array }) {
  const { mayWrite, readOnlyReason } = useSession();
  return mayWrite(name, rangeEnd) || readOnlyReason === undefined ? null : (
    <p class="muted small">
      Read-only: <Prose text={readOnlyReason} />.
    </p>
  );
}

/** Retries `work` until it succeeds, and reports each error to `notify`. */
export async function retryUntilDone(work: () => Promise<void>, signal: AbortSignal, notify: (error: Error) => void) {
  while (!signal.aborted) {
    try {
      return await work();
    } catch (error) {
      if (!signal.aborted) notify(error as Error);
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
}

/**
 * Browsers drop the focus when the focused button is removed. Keyboard users would then have to start again at the top.
 * So this moves the focus to the first element in `container` that matches `selector`.
 */
export function useFocus(container: { readonly current: HTMLElement | null }, selector: string): void {
  const last = useRef<Element | null>(null);
  useEffect(() => {
    const moved = ({ target }: FocusEvent): void => {
      last.current = container.current?.contains(target as Element) === true ? (target as Element) : null;
    };
    addEventListener("focusin", moved);
    return () => removeEventListener("focusin", moved);
  }, []);
  useLayoutEffect(() => {
    if (last.current?.isConnected === false) container.current?.querySelector<HTMLElement>(selector)?.focus();
  });
}

/** These replace etcd's messages, such as "mvcc: required revision has been compacted". */
const PLAIN_WORDS: Partial<Record<ErrorCode, string>> = {
  COMPACTED: "The store no longer has this revision, because its history was compacted.",
  FUTURE_REVISION: "The store has not reached this revision.",
};

/** A timeout may have other causes, which the return of a quorum does not end. */
function lacksQuorum(error: StoreError, { isStale, leader }: UiSession): boolean {
  const isTimeout = error.code === "TIMEOUT" || error.code === "DEADLINE_EXCEEDED";
  return (
    error.code === "NO_LEADER" || "missingMembers" in error.details || (isTimeout && (isStale || leader === undefined))
  );
}

/**
 * The error, if it came from a lost quorum, and the quorum has returned since. Nothing retries a failed write, so its
 * error would stay.
 */
function useEndedOutage(session: UiSession | undefined, error: Error | undefined): StoreError | undefined {
  const outage = useRef<StoreError | undefined>(undefined);
  if (session !== undefined && StoreError.is(error) && lacksQuorum(error, session)) outage.current = error;
  const current = outage.current === error ? outage.current : undefined;
  const [ended, setEnded] = useState<StoreError>();
  const client = session?.client;
  useEffect(() => {
    if (client === undefined || current === undefined) return undefined;
    const unmounted = new AbortController();
    const { signal } = unmounted;
    // Each user may list the members, and a linearizable read needs a quorum.
    const probe = () => client.members.list({ linearizable: true, signal }).then(() => setEnded(current));
    void retryUntilDone(probe, signal, () => {});
    return () => unmounted.abort();
  }, [client, current]);
  return ended === current ? ended : undefined;
}

/** Shows an error. If authentication was just enabled, or the users have changed, shows the login form instead. */
export function ErrorBanner({ error }: { readonly error: Error | undefined }) {
  const session = useContext(SessionContext);
  const mustLogIn = session !== undefined && StoreError.is(error, "UNAUTHENTICATED");
  useEffect(() => {
    if (mustLogIn) session.showLogin();
  }, [mustLogIn]);
  const ended = useEndedOutage(session, error);
  if (ended !== undefined)
    return (
      <p class="muted" role="status">
        The cluster is available again. The last request{" "}
        {ended.outcome === "rejected" ? "has changed nothing" : "may or may not have been applied"}.
      </p>
    );
  return error === undefined || mustLogIn ? null : (
    <p class="banner" role="alert">
      <Prose text={(StoreError.is(error) && PLAIN_WORDS[error.code]) || bareMessageOf(error, ALL_PREFIXES)} />
    </p>
  );
}
