/**
 * The entry point of the web UI, which each member serves at `/ui/`. The URL fragment names the current view and key.
 */
import { render } from "preact";
import { useCallback, useEffect, useMemo, useRef, useState } from "preact/hooks";
import { StoreError } from "../base/errors.ts";
import type { MemberId } from "../base/ids.ts";
import type { Client } from "../client/client.ts";
import type { ClientEvent } from "../client/events.ts";
import type { Member } from "../protocol/key-value.ts";
import { type Span, spanOf } from "../protocol/range.ts";
import { httpUrl } from "../protocol/urls.ts";
import { usableClientUrls } from "../transport/member-addresses.ts";
import { Changes } from "./changes.tsx";
import { Cluster } from "./cluster.tsx";
import { useDeletions } from "./deletions.ts";
import { guardAgainstDoubleClicks } from "./double-clicks.ts";
import { claimDrafts } from "./editor.tsx";
import { findAddress } from "./find-address.ts";
import { useSilentSince } from "./heartbeat.ts";
import { Keys } from "./keys.tsx";
import { useRoute } from "./location.ts";
import { Locks } from "./locks.tsx";
import { Login, logOut } from "./login.tsx";
import { useLongWrites } from "./long-writes.ts";
import { toggleTheme, useMask } from "./preferences.ts";
import { newQueueMemory } from "./queue-memory.ts";
import { Queues } from "./queues/queues.tsx";
import { restoreScrollPositions } from "./scroll-restoration.ts";
import {
  covers,
  ErrorBanner,
  fetchServerInfo,
  OWN_ENDPOINT,
  open,
  retryUntilDone,
  type ServerInfo,
  SessionContext,
  useIsVisible,
  writableRangesOf,
} from "./session.tsx";
import { timeOfDay } from "./text.ts";

const VIEWS = { cluster: "Cluster", keys: "Keys", locks: "Locks", changes: "Changes", queues: "Queues" } as const;
type ViewName = keyof typeof VIEWS;

const UNKNOWN: ServerInfo = { mode: "read", isEtcd: false, version: "", user: undefined, endpoints: OWN_ENDPOINT };

const SHORTCUTS: readonly (readonly [string, string])[] = [
  ["1 to 5", "switch views"],
  ["/", "go to a key"],
  ["arrows, Enter", "navigate the tree, open a folder or a key"],
  ["a letter", "in the tree: jump to the next name with that initial (for h: Shift + H)"],
  ["Ctrl + Enter", "save in the editor"],
  ["h", "hide all values, for screen sharing"],
  ["t", "toggle the light or dark theme"],
  ["?", "show this list"],
];

/** A login waits at most this long for the user's permissions, which a member without a quorum cannot read. */
const PERMISSIONS_TIMEOUT_MS = 2_000;

function App() {
  const [where, rest] = useRoute();
  const view = where in VIEWS ? (where as ViewName) : "cluster";
  const [client, setClient] = useState<Client>();
  const [served, setServed] = useState<ServerInfo>();
  const { mode } = served ?? UNKNOWN;
  /** How often the cluster was replaced by a new one while the web UI was open. */
  const [clusterResets, setClusterResets] = useState(0);
  const [login, setLogin] = useState<readonly [string, string]>();
  const [showsLogin, setShowsLogin] = useState(false);
  const [isLoggingIn, setLoggingIn] = useState(false);
  /** The name of the last successful login. */
  const [loggedIn, setLoggedIn] = useState<string>();
  const deletions = useDeletions(loggedIn, clusterResets);
  const queueMemory = useMemo(newQueueMemory, [loggedIn, clusterResets]);
  const longWrites = useLongWrites();
  // An old `UNAUTHENTICATED` would bring the login form back.
  useEffect(() => {
    for (const folder of deletions.byFolder.keys()) deletions.dismiss(folder);
  }, [login]);
  useEffect(longWrites.dismiss, [loggedIn]);
  const needsClient = useIsVisible() || longWrites.isBusy;
  const silentSince = useSilentSince(needsClient && !showsLogin ? client : undefined);
  const [error, setError] = useState<Error>();
  const [isMasked, toggleMask] = useMask();
  const [leader, setLeader] = useState<string>();
  /** When the connection was lost. */
  const [disconnectedAt, setDisconnectedAt] = useState<number>();
  /** The members, and which of them served the web UI. */
  const [members, setMembers] = useState<readonly Member[]>([]);
  const [own, setOwn] = useState<MemberId>();
  /** The key ranges that a user may write. */
  const [writable, setWritable] = useState<{ readonly user: string; readonly ranges: readonly Span[] }>();
  /** The version of the member that served the web UI. */
  const servedVersion = useRef<string | undefined>(undefined);
  /** Why the web UI must be reloaded. */
  const [stale, setStale] = useState<string>();
  const find = useRef<HTMLInputElement>(null);
  const help = useRef<HTMLDialogElement>(null);

  useEffect(() => {
    if (!needsClient) return undefined;
    const unmounted = new AbortController();
    let opened: Client | undefined;
    const notify = (event: ClientEvent): void => {
      if (event.kind === "leader") setLeader(event.leader);
      if (event.kind === "connected") setDisconnectedAt(undefined);
      if (event.kind === "disconnected") setDisconnectedAt(Date.now());
      // A client is pinned to its cluster, so create a new client.
      if (event.kind === "call" && StoreError.is(event.error, "CLUSTER_MISMATCH")) setClusterResets(clusterResets + 1);
    };
    const start = async (): Promise<void> => {
      opened = await open(notify, ...(login ?? []));
      if (unmounted.signal.aborted) return opened.close();
      // Render the views now, so that their requests run concurrently with the next request.
      setClient(opened);
      await retryUntilDone(() => enter(opened!), unmounted.signal, setError);
    };
    const enter = async (client: Client): Promise<void> => {
      try {
        const { header, members } = await client.members.list({ linearizable: false, signal: unmounted.signal });
        if (login !== undefined) {
          await claimDrafts(login[0], async () => {
            const ranges = await writableRangesOf(client, login[0], { timeoutMs: PERMISSIONS_TIMEOUT_MS });
            return (key) => covers(ranges, spanOf(key, undefined));
          });
          if (unmounted.signal.aborted) return;
          setLoggedIn(login[0]);
        }
        setMembers(members);
        setOwn(header.memberId);
        setShowsLogin(false);
        setError(undefined);
      } catch (reason) {
        if (!StoreError.is(reason, "UNAUTHENTICATED") && !StoreError.is(reason, "PERMISSION_DENIED")) throw reason;
        setShowsLogin(true);
        // The form explains itself. Show an error only after a wrong name or password.
        if (login !== undefined) setError(reason);
      }
      setLoggingIn(false);
    };
    void start();
    return () => {
      unmounted.abort();
      // The views keep this client until there is a new one, so no unsaved edit is lost.
      void opened?.close();
    };
  }, [needsClient, login, clusterResets]);
  // Between two connections, the member may be upgraded, and the login at a proxy may expire.
  useEffect(() => {
    const checkServer = async (): Promise<void> => {
      const now = await fetchServerInfo();
      servedVersion.current ??= now === "login" ? undefined : now.version;
      if (now === "login") setStale("Your session has expired. Log in again to continue.");
      else if (now.version !== servedVersion.current) setStale("The member runs a different version than this web UI.");
      else {
        setServed(now);
        setStale(undefined);
      }
    };
    // If the server does not respond, the client keeps retrying.
    checkServer().catch(() => setServed((was) => was ?? UNKNOWN));
  }, [needsClient, disconnectedAt]);

  const user = loggedIn ?? served?.user;
  useEffect(() => {
    const unmounted = new AbortController();
    if (client !== undefined && user !== undefined)
      void writableRangesOf(client, user, { signal: unmounted.signal }).then(
        (ranges) => unmounted.signal.aborted || setWritable({ user, ranges }),
      );
    return () => unmounted.abort();
  }, [client, user, leader]);
  /** `undefined` until the member has responded. */
  const ranges = writable?.user === user ? writable?.ranges : undefined;
  const mayWrite = useCallback(
    (key?: Uint8Array, rangeEnd?: Uint8Array): boolean =>
      mode === "edit" &&
      (user === undefined ||
        (ranges !== undefined && (key === undefined ? ranges.length > 0 : covers(ranges, spanOf(key, rangeEnd))))),
    [mode, user, ranges],
  );
  const readOnlyReason =
    mode !== "edit"
      ? `the member's setting \`ui\` is \`${mode}\``
      : ranges && `the user ${user} has no permission to write here`;
  const logIn = (credentials: readonly [string, string]): void => {
    setError(undefined);
    setLoggingIn(true);
    setLogin(credentials);
  };
  const isOutdated = disconnectedAt !== undefined || silentSince !== undefined;

  const showLogin = useCallback(() => setShowsLogin(true), []);
  const onKeyDown = useCallback((event: KeyboardEvent): void => {
    const { target, key, ctrlKey, metaKey, altKey } = event;
    const isTyping = target instanceof HTMLElement && target.matches("input:not([type=range], [type=file]), textarea");
    if (ctrlKey || metaKey || altKey || isTyping) return;
    const name = Object.keys(VIEWS)[Number(key) - 1];
    if (name !== undefined) location.hash = `#/${name}`;
    else if (key === "/") find.current?.focus();
    else if (key === "h") toggleMask();
    else if (key === "t") toggleTheme();
    else if (key === "?") help.current?.showModal();
    else return;
    event.preventDefault();
  }, []);
  useEffect(() => {
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, [onKeyDown]);
  const go = async (event: Event): Promise<void> => {
    event.preventDefault();
    const text = find.current!.value;
    if (text === "" || client === undefined) return;
    const from = location.hash;
    const address = await findAddress(client, text);
    if (location.hash === from) location.hash = `#/keys/${address}`;
  };
  const via = members.find(({ id }) => id === own);
  const others = members
    .map((member) => ({ ...member, clientUrls: usableClientUrls(member, via, location.origin) }))
    .filter(({ id, clientUrls }) => id !== own && clientUrls.length > 0);
  const names = (Object.keys(VIEWS) as ViewName[]).filter((name) => mode !== "status" || name === "cluster");
  return (
    <>
      <header>
        <span class="name">
          <Logo />
          quorate
        </span>
        <nav aria-label="Views">
          {names.map((name) => (
            <a key={name} href={`#/${name}`} aria-current={name === view ? "page" : undefined}>
              {VIEWS[name]}
            </a>
          ))}
        </nav>
        <form class="find" hidden={mode === "status"} onSubmit={go}>
          <input
            ref={find}
            placeholder="Go to a key"
            aria-label="Go to a key"
            autocomplete="off"
            onFocus={({ currentTarget }) => currentTarget.select()}
          />
          <kbd aria-hidden="true">/</kbd>
        </form>
        <span class="mode muted">
          {isMasked ? "values hidden" : { edit: "", read: "read-only", status: "status only", off: "" }[mode]}
        </span>
        {user !== undefined && !showsLogin && <span class="user">{user}</span>}
        {loggedIn !== undefined && (
          <button type="button" onClick={logOut}>
            Log out
          </button>
        )}
        <span title="All times are in this time zone">{/GMT\S*/.exec(String(new Date()))?.[0]}</span>
        <button type="button" class="icon" aria-label="Toggle theme" title="Toggle theme (t)" onClick={toggleTheme}>
          ◐
        </button>
        <button
          type="button"
          class="icon"
          aria-label="Keyboard shortcuts"
          title="Keyboard shortcuts (?)"
          onClick={() => help.current?.showModal()}
        >
          ?
        </button>
      </header>
      <main>
        {stale !== undefined && (
          <p class="banner" role="alert">
            {stale}{" "}
            <button type="button" onClick={() => location.reload()}>
              Reload
            </button>
          </p>
        )}
        {/* A member closes the connection of a user who takes long to log in. The login opens a new one. */}
        {isOutdated && !showsLogin && (
          <p class="banner" role="status">
            {disconnectedAt !== undefined
              ? `No connection to ${via?.name || "the member"}. Reconnecting.`
              : `${via?.name || "The member"} has not responded since ${timeOfDay(silentSince!)}.`}{" "}
            What you see may be stale. {others.length > 0 && "The other members also serve the web UI:"}
            {others.map(({ id, name, clientUrls }) => (
              <a key={String(id)} href={`${httpUrl(clientUrls[0]!)}/ui/${location.hash}`}>
                {name}
              </a>
            ))}
          </p>
        )}
        <ErrorBanner error={error} />
        {showsLogin && <Login isEtcd={served?.isEtcd === true} isPending={isLoggingIn} notify={logIn} />}
        {longWrites.problems.length > 0 && !showsLogin && (
          <div class="banner" role="alert">
            {longWrites.problems.map((problem, i) => (
              <p key={i}>{problem}</p>
            ))}
            <button type="button" onClick={longWrites.dismiss}>
              Dismiss
            </button>
          </div>
        )}
        {/* Anybody may log in next, so the views forget what they have read. Drafts are kept elsewhere. */}
        {showsLogin ? null : client === undefined || served === undefined ? (
          <p class="muted">Connecting …</p>
        ) : (
          <SessionContext.Provider
            value={{
              ...served,
              user,
              client,
              leader,
              disconnectedAt,
              isOutdated,
              isStale: false,
              mayWrite,
              readOnlyReason,
              isMasked,
              deletions,
              queueMemory,
              showLogin,
            }}
          >
            <div class={isOutdated ? "stale" : undefined}>
              {view === "keys" ? (
                <Keys address={rest} />
              ) : view === "locks" ? (
                <Locks />
              ) : view === "changes" ? (
                <Changes />
              ) : view === "queues" ? (
                <Queues address={rest} />
              ) : (
                <Cluster />
              )}
            </div>
          </SessionContext.Provider>
        )}
      </main>
      <dialog ref={help} aria-labelledby="keyboard">
        <h2 id="keyboard">Keyboard shortcuts</h2>
        <dl>
          {SHORTCUTS.map(([key, what]) => [
            <dt key={key}>
              <kbd>{key}</kbd>
            </dt>,
            <dd key={what}>{what}</dd>,
          ])}
        </dl>
        <button type="button" onClick={() => help.current?.close()}>
          Close
        </button>
      </dialog>
    </>
  );
}

/** The logo. index.html has the same drawing, because the browser paints the header before it runs this script. */
function Logo() {
  return (
    <svg viewBox="0 0 20 20" aria-hidden="true">
      <path d="M8.4 6.8 5.6 11.7" />
      <circle cx="10" cy="4" r="3.2" />
      <circle cx="4" cy="14.5" r="3.2" />
      <circle class="open" cx="16" cy="14.5" r="2.4" />
    </svg>
  );
}

guardAgainstDoubleClicks();
restoreScrollPositions();
render(<App />, document.body);
