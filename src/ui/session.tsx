/** The page's connection to its member. It is open only while somebody can see the page. */
import { createContext } from "preact";
import { useContext, useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { StoreError } from "../base/errors.ts";
import { connectHeard } from "../browser/connect.ts";
import type { Client } from "../client/client.ts";
import type { ClientEvent } from "../client/events.ts";
import { holds, type Span, spanOf, ZERO } from "../protocol/range.ts";
import type { PageMode } from "../protocol/request-table.ts";

/** When the tab has been hidden for this long, the page closes its connection. */
const HIDDEN_MS = 30_000;
/** How long a member may be silent before a ping. A page can wait longer than a program for a member that hangs. */
const KEEP_ALIVE_MS = 10_000;
/**
 * How long a call may take, and how long the member may seem silent. A value of 1 MB takes 20 seconds over a slow line,
 * and a browser says nothing before all of it is there.
 */
const PATIENCE_MS = 60_000;
/** The pause after an error, and while the tab is hidden. */
const RETRY_MS = 2_000;

/** What the server tells this page in the headers of its answer. */
export interface Served {
  readonly mode: PageMode;
  /** True if `quorate ui` shows a real etcd, which has fewer figures. */
  readonly isEtcd: boolean;
  readonly version: string;
  /** The user with whom `quorate ui` has logged in. */
  readonly user: string | undefined;
}

export interface PageSession extends Served {
  readonly client: Client;
  /** The leader that the page's own member knows. `undefined` if it knows none. */
  readonly leader: string | undefined;
  /** Since when the page has no connection, in milliseconds since 1970. What it shows may be old. */
  readonly cutAt: number | undefined;
  /** The member has no leader. What it has may be old, and nobody can write. */
  readonly isOld: boolean;
  /** Whether the page may write this key, or this whole range. Without a key: whether it may write any. */
  readonly mayWrite: (key?: Uint8Array, rangeEnd?: Uint8Array) => boolean;
  /** Hides all values, for a shared screen. */
  readonly isHushed: boolean;
  /** Shows the form for a name and a password. */
  readonly askLogin: () => void;
}

export const SessionContext = createContext<PageSession | undefined>(undefined);
export const useSession = (): PageSession => useContext(SessionContext)!;

const member = new URL("socket", location.href.replace(/[?#].*/, "")).href.replace(/^http/, "ws");

/** Opens a client. `tell` hears at once of a new leader, and of lost connections. */
export const open = (tell: (event: ClientEvent) => void, username?: string, password?: string) =>
  connectHeard(
    {
      ...{ endpoints: [member], username, password },
      ...{ timeoutMs: PATIENCE_MS, keepAliveTimeMs: KEEP_ALIVE_MS, keepAliveTimeoutMs: PATIENCE_MS },
    },
    { hearsCalls: false, tell },
  );

/**
 * Asks the server what this page may do. The page hides everything else, and the server refuses it. Returns "login" if a
 * proxy answers, and wants somebody to log in.
 */
export async function servedAs(): Promise<Served | "login"> {
  const { headers, status, type } = await fetch("./", { method: "HEAD", redirect: "manual" });
  if (type === "opaqueredirect" || status === 401 || status === 403) return "login";
  return {
    mode: (headers.get("quorate-ui") ?? "read") as PageMode,
    isEtcd: headers.get("quorate-store") === "etcd",
    version: headers.get("quorate-version") ?? "",
    user: decodeURIComponent(headers.get("quorate-user") ?? "") || undefined,
  };
}

/** The keys that a user may write. The member decides: the page only hides buttons that would end in an error. */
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

/** Whether somebody can see the page. It stays true for a while after the tab was hidden. */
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
 * Calls `ask` every `everyMs` while the tab is visible, and at once when one of `inputs` changes, when there is another
 * leader or none, and after a reconnect. With `Infinity`, it calls `ask` again only after an error, or when one of
 * `inputs` changes. It returns the last answer until a new one comes.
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

/** Calls `work` until it succeeds, and reports each error to `tell`. */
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
 * Browsers give the focus to nothing when the focused button leaves the page. People without a mouse would then have to
 * start again at the top. So this gives the focus to the first element of `place` that fits `selector`.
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

/** Shows an error. If the cluster has users only now, or has changed them, the page asks for a login instead. */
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
