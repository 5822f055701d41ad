/** The "Keys" view: a tree that loads the children of one folder at a time, and beside it the selected key. */
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { decodeUtf8, encodeUtf8, equalBytes } from "../base/bytes.ts";
import type { Client } from "../client/client.ts";
import { type Deletion, isRunning, needsAttention } from "./deletions.ts";
import { Folder } from "./folder.tsx";
import { KeyView } from "./key.tsx";
import { goToKey, integerOf, useQueryParam } from "./location.ts";
import { PastFolder } from "./past-folder.tsx";
import { useEscape } from "./question.tsx";
import { type Revisions, StaleBanner, TimeField, useRevisions } from "./revision-picker.tsx";
import { timeOf } from "./revision-times.ts";
import { type SearchResult, useSearch } from "./search.ts";
import { ErrorBanner, SessionContext, useFocus, useQuery, useSession, useStaleSession } from "./session.tsx";
import { formatCount, fromAddress, keyName, pluralize, readable, toAddress } from "./text.ts";

type Children = Awaited<ReturnType<Client["children"]>>;
type ChildrenOptions = NonNullable<Parameters<Client["children"]>[1]>;

const PAGE_ENTRIES = 200;

/** The height of each row in pixels. The tree is virtualized: it renders only the visible rows. */
const ROW_HEIGHT = 27;
/** The tree also renders this many rows above and below the viewport, for fast scrolling. */
const OVERSCAN_ROWS = 10;

interface KeyRow {
  readonly key: Uint8Array;
  readonly depth: number;
  readonly kind: "folder" | "key" | "more";
  /** How many leading bytes of the key this row omits, because the row of its folder shows them. */
  readonly hidden: number;
  readonly count: number;
  /**
   * The row's position among its siblings, from 1, and their number. Screen readers need both, because not all rows are
   * rendered.
   */
  readonly position: number;
  readonly siblingCount: number;
}

/** The address of a folder or key is also its id in maps and in the DOM. */
const name = toAddress;

/** The open folders, with how many entries each shows. */
type OpenFolders = ReadonlyMap<string, number>;

/** Reads `count` entries. The member returns at most 1,000 per response. */
async function readChildren(
  client: Client,
  folder: Uint8Array,
  count: number,
  options: ChildrenOptions,
): Promise<Children> {
  let children = await client.children(folder, { limit: count, ...options });
  const entries = [...children.entries];
  while (children.more && entries.length < count) {
    const startAfter = entries.at(-1)!.key;
    children = await client.children(folder, { startAfter, limit: count - entries.length, ...options });
    entries.push(...children.entries);
  }
  return { ...children, entries };
}

/** Reads the children of all open folders. */
async function readTree(client: Client, root: string, open: OpenFolders, options: ChildrenOptions) {
  const childrenByFolder = new Map<string, Children>();
  const read = async (folder: string): Promise<void> => {
    const children = await readChildren(client, fromAddress(folder), open.get(folder) ?? PAGE_ENTRIES, options);
    childrenByFolder.set(folder, children);
    const inner = children.entries.filter(({ key, isFolder }) => isFolder && open.has(name(key)));
    await Promise.all(inner.map(({ key }) => read(name(key))));
  };
  await read(root);
  return childrenByFolder;
}

function rowsOf(childrenByFolder: ReadonlyMap<string, Children>, folder: string, depth = 0): KeyRow[] {
  const children = childrenByFolder.get(folder);
  if (children === undefined) return [];
  const prefix = fromAddress(folder);
  const hidden = depth === 0 ? 0 : prefix.length;
  const siblingCount = children.entries.length + Number(children.more);
  const rows = children.entries.flatMap(({ key, isFolder, count }, i): KeyRow[] => {
    const row = { key, depth, hidden, count, position: i + 1, siblingCount };
    return isFolder
      ? [{ ...row, kind: "folder" }, ...rowsOf(childrenByFolder, name(key), depth + 1)]
      : [{ ...row, kind: "key" }];
  });
  return children.more
    ? [...rows, { key: prefix, depth, kind: "more", hidden, count: 0, position: siblingCount, siblingCount }]
    : rows;
}

const rowOf = (key: Uint8Array, i: number, all: readonly Uint8Array[]): KeyRow => ({
  ...{ key, depth: 0, kind: "key", hidden: 0, count: 0, position: i + 1, siblingCount: all.length },
});

/** The address of a folder ends in `*`. In the address of a key, this would be `%2a`. */
const addressOf = ({ key, kind }: KeyRow): string => `${name(key)}${kind === "folder" ? "*" : ""}`;

const openTab = ({ key }: KeyRow): void => void window.open(`#/keys/${name(key)}`, "_blank", "noopener");

function labelOf({ key, kind, hidden }: KeyRow): string {
  return kind === "more" ? "Show more" : keyName(key.subarray(hidden)) || "(no name)";
}

/** The folders that are expanded if the URL names this key or folder: its ancestors, and the folder itself. */
function parentsOf(address: string): OpenFolders {
  const slashes = [...address.matchAll(/\//g)];
  return new Map(slashes.map(({ index }) => [address.slice(0, index + 1), PAGE_ENTRIES]));
}

export function Keys({ address }: { readonly address: string }) {
  const session = useSession();
  const isFolder = address.endsWith("*");
  const key = fromAddress(isFolder ? address.slice(0, -1) : address);
  const { revisions: known, error } = useRevisions(key);
  useLayoutEffect(() => session.deletions.compact(known?.first ?? 1));
  /** The revision of the latest change that was made here. The view shows it at once. */
  const [own, setOwn] = useState(0);
  const last = Math.max(known?.last ?? 0, own, session.deletions.revision);
  const revisions = useMemo(() => known && { ...known, last }, [known, last]);
  const [at, setAt] = useQueryParam("at");
  /** The slider's position while the user drags it. */
  const [dragged, setDragged] = useState<number>();
  // A revision in the URL counts as past even while it is the newest. Otherwise the next write would switch the view.
  const past = dragged === undefined ? integerOf(at) : dragged === revisions?.last ? undefined : dragged;
  /** The message about the last restore. After a restore, the view returns to the current revision. */
  const [notice, setNotice] = useState("");
  useEffect(() => setNotice(""), [address]);
  const choose = (to: number | undefined, what = ""): void => {
    setDragged(undefined);
    setNotice(what);
    setAt(String(to ?? ""));
  };
  const changed = (revision: number): void => {
    setOwn(revision);
    setNotice("");
  };
  const callbacks = { changed, restored: (what: string): void => choose(undefined, what) };
  const isStale = revisions?.isStale === true;
  const here = useStaleSession(isStale);
  return (
    <SessionContext.Provider value={here}>
      <h1 class="visually-hidden">Keys</h1>
      <RevisionPicker
        name={readable(key) ?? ""}
        revision={past}
        revisions={revisions}
        notice={notice}
        drag={setDragged}
        choose={choose}
      />
      <ErrorBanner error={error} />
      {isStale && <StaleBanner />}
      <div class={past === undefined ? "card keys" : "card keys past"}>
        <Tree address={address} past={past} revisions={revisions} />
        {address === "" ? (
          <p class="panel muted">Select a key to see its value and its history.</p>
        ) : !isFolder ? (
          <KeyView key={address} name={key} past={past} revisions={revisions} {...callbacks} />
        ) : past === undefined ? (
          <Folder key={address} name={key} revisions={revisions} {...callbacks} />
        ) : (
          <PastFolder key={`${past} ${address}`} name={key} revision={past} revisions={revisions} {...callbacks} />
        )}
      </div>
    </SessionContext.Provider>
  );
}

interface TreeProps {
  readonly address: string;
  readonly past: number | undefined;
  readonly revisions: Revisions | undefined;
}

function Tree({ address, past, revisions }: TreeProps) {
  const { client, mayWrite, isStale, deletions } = useSession();
  const [part, setPart] = useQueryParam("find");
  const root = name(encodeUtf8(part));
  const [open, setOpen] = useState<OpenFolders>(() => parentsOf(address));
  /** The folder that the user has just opened or closed with a click. */
  const toggled = useRef("");
  // The address may have changed through a link or the search. Then expand its folders.
  useEffect(() => {
    if (address !== toggled.current) setOpen((before) => new Map([...parentsOf(address), ...before]));
    toggled.current = "";
  }, [address]);
  const [at, setAt] = useState(0);
  const tree = useRef<HTMLUListElement>(null);
  const newest = revisions?.last;
  const revision = past ?? newest;
  // The tree is reloaded only when something has changed.
  const { response, error } = useQuery(
    async (_, signal) =>
      revision === undefined
        ? undefined
        : readTree(client, root, open, { revision: past, serializable: isStale, signal }),
    Infinity,
    root,
    open,
    revision,
    isStale,
  );
  const found = useSearch(part, past, newest);
  const rows = useMemo(
    () => [...(response === undefined ? [] : rowsOf(response, root)), ...(found?.keys ?? []).map(rowOf)],
    [response, root, found],
  );

  const toggle = ({ key, kind }: KeyRow, isOpen = !open.has(name(key))): void => {
    const next = new Map(open);
    if (kind === "more") next.set(name(key), 2 * (open.get(name(key)) ?? PAGE_ENTRIES));
    else if (isOpen) next.set(name(key), PAGE_ENTRIES);
    else next.delete(name(key));
    setOpen(next);
  };
  const choose = (row: KeyRow | undefined): void => {
    if (row === undefined) return;
    if (row.kind !== "key") toggle(row);
    if (row.kind === "folder") toggled.current = addressOf(row);
    if (row.kind !== "more") goToKey(addressOf(row));
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    const row = rows[at];
    const isOpen = row?.kind === "folder" && open.has(name(row.key));
    const go = (to: number): void => setAt(Math.max(0, Math.min(rows.length - 1, to)));
    const page = Math.floor(tree.current!.clientHeight / ROW_HEIGHT);
    const parent = (): number => rows.slice(0, at).findLastIndex(({ depth }) => depth < (row?.depth ?? 0));
    const moves: Readonly<Record<string, () => void>> = {
      ArrowDown: () => go(at + 1),
      ArrowUp: () => go(at - 1),
      PageDown: () => go(at + page),
      PageUp: () => go(at - page),
      Home: () => go(0),
      End: () => go(rows.length - 1),
      ArrowRight: () => (isOpen ? go(at + 1) : row?.kind === "folder" && toggle(row, true)),
      ArrowLeft: () => (isOpen ? toggle(row, false) : row !== undefined && row.depth > 0 && go(parent())),
      Enter: () => choose(row),
      " ": () => choose(row),
    };
    // `h` hides the values here too, because somebody who shares a screen relies on it. `H` jumps.
    const isLetter = /^(?!h)\p{L}$/u.test(event.key) && !event.ctrlKey && !event.metaKey && !event.altKey;
    const toNext = (): void => {
      const fits = [...rows.keys()].filter((i) => labelOf(rows[i]!).toLowerCase().startsWith(event.key.toLowerCase()));
      go(fits.find((i) => i > at) ?? fits[0] ?? at);
    };
    const move = isLetter ? toNext : moves[event.key];
    if (move === undefined) return;
    // Outside the tree, letters are global keyboard shortcuts.
    if (isLetter) event.stopPropagation();
    event.preventDefault();
    move();
  };
  const chosenAt = useMemo(() => {
    const kind = address.endsWith("*") ? "folder" : "key";
    const key = fromAddress(address.replace(/\*$/, ""));
    return address === "" ? -1 : rows.findIndex((row) => row.kind === kind && equalBytes(row.key, key));
  }, [rows, address]);
  const isChosenThere = chosenAt >= 0;
  useEffect(() => {
    if (isChosenThere) setAt(chosenAt);
  }, [address, isChosenThere]);
  useEffect(() => {
    const { scrollTop, clientHeight } = tree.current!;
    const top = at * ROW_HEIGHT;
    if (top < scrollTop) tree.current!.scrollTop = top;
    else if (top + 2 * ROW_HEIGHT > scrollTop + clientHeight)
      tree.current!.scrollTop = top + 2 * ROW_HEIGHT - clientHeight;
  }, [at]);
  const [scrolled, setScrolled] = useState(0);
  const first = Math.max(0, Math.min(scrolled, rows.length) - OVERSCAN_ROWS);
  const end = Math.min(rows.length, scrolled + Math.ceil(innerHeight / ROW_HEIGHT) + OVERSCAN_ROWS);

  return (
    <div class="sidebar">
      <input
        class="mono"
        type="search"
        placeholder="Search key names"
        aria-label="Find keys"
        value={part}
        onInput={({ currentTarget }) => setPart(currentTarget.value)}
        onFocus={({ currentTarget }) => currentTarget.select()}
      />
      <ErrorBanner error={error} />
      {mayWrite() && past === undefined && <NewKey folder={address.replace(/[^/]*$/, "")} />}
      {/* The arrow keys move within the tree, so only the tree itself takes the focus. */}
      <ul
        class="tree"
        role="tree"
        aria-label="Keys"
        tabIndex={0}
        ref={tree}
        onKeyDown={onKeyDown}
        onScroll={({ currentTarget }) => setScrolled(Math.floor(currentTarget.scrollTop / ROW_HEIGHT))}
        aria-activedescendant={first <= at && at < end ? `row-${at}` : undefined}
      >
        <li role="none" style={{ height: `${first * ROW_HEIGHT}px` }} />
        {rows
          .slice(first, end)
          .map((row, n) => [row, first + n] as const)
          .map(([row, i]) => (
            <li
              key={`${row.kind}${name(row.key)}`}
              id={`row-${i}`}
              role="treeitem"
              aria-level={row.depth + 1}
              aria-posinset={row.position}
              aria-setsize={row.siblingCount}
              aria-expanded={row.kind === "folder" ? open.has(name(row.key)) : undefined}
              aria-selected={i === chosenAt}
              class={i === at ? "active" : ""}
              style={{ paddingLeft: `${10 + 16 * row.depth}px` }}
              onClick={(event) => {
                setAt(i);
                if (row.kind === "key" && (event.ctrlKey || event.metaKey)) openTab(row);
                else choose(row);
              }}
              onAuxClick={({ button }) => button === 1 && row.kind === "key" && openTab(row)}
            >
              <span class="expander" aria-hidden="true">
                {row.kind === "folder" ? (open.has(name(row.key)) ? "▾" : "▸") : ""}
              </span>
              <span class={row.kind === "more" ? "link" : "key"}>{labelOf(row)}</span>
              <span class="count">{row.kind !== "folder" ? "" : row.count > 1_000 ? "1,000+" : row.count}</span>
            </li>
          ))}
        <li role="none" style={{ height: `${(rows.length - end) * ROW_HEIGHT}px` }} />
      </ul>
      {part !== "" && (
        <p class="muted small tree-status" role="status">
          {progressOf(found)}
        </p>
      )}
      {part === "" && response !== undefined && rows.length === 0 && <p class="muted empty">No keys.</p>}
      {[...deletions.byFolder]
        .filter(([, each]) => needsAttention(each))
        .map(([folder, deletion]) => (
          <DeletionStatus key={folder} folder={folder} deletion={deletion} />
        ))}
    </div>
  );
}

/** Leads back to a folder's panel, which has "Undo", and says why a deletion or an undo has stopped. */
function DeletionStatus({ folder, deletion }: { readonly folder: string; readonly deletion: Deletion }) {
  const { step, parts, earlier, restoredCount, leftOut = [] } = deletion;
  const text = keyName(fromAddress(folder));
  const sentences = {
    deleting: `Deleting ${text} …`,
    deleted: `You deleted ${text}.`,
    stopped: `The deletion of ${text} has stopped.`,
    restoring: `Restoring ${text} …`,
    restored: leftOut.length > 0 ? `The undo of ${text} has left out keys.` : `You also deleted ${text} earlier.`,
  };
  const hasFailedUndo = step === "stopped" && restoredCount !== undefined;
  return (
    <p class="tree-status">
      {hasFailedUndo ? `The undo of ${text} has stopped.` : sentences[step]}{" "}
      <a href={`#/keys/${folder}*`}>
        {isRunning(deletion) || (parts.length === 0 && earlier === undefined) ? "Open it" : "Restore it"}
      </a>
    </p>
  );
}

function progressOf(found: SearchResult | undefined): string {
  if (found === undefined) return "";
  const { keys, scanned, state, error } = found;
  if (error !== undefined) return "The search failed. Showing the keys with this prefix.";
  if (state === "searching") return `Searching: ${pluralize(scanned, "name")} so far …`;
  return state === "done"
    ? `Searched ${pluralize(scanned, "name")}.`
    : `Showing the first ${keys.length} matches. Type more to narrow the search.`;
}

/** Navigates to a key that does not exist yet, where the user can create it. */
function NewKey({ folder }: { readonly folder: string }) {
  const [name, setName] = useState<string>();
  const container = useRef<HTMLFormElement>(null);
  useLayoutEffect(() => container.current?.querySelector("input")?.focus(), [name === undefined]);
  useFocus(container, "button");
  useEscape(() => setName(undefined));
  const go = (event: Event): void => {
    event.preventDefault();
    if (name) goToKey(toAddress(encodeUtf8(name)));
    setName(undefined);
  };
  return (
    <form class="new" ref={container} onSubmit={go}>
      {name === undefined ? (
        <button type="button" onClick={() => setName(decodeUtf8(fromAddress(folder)))}>
          New key
        </button>
      ) : (
        <>
          <input
            class="mono"
            aria-label="Name of the new key"
            placeholder="shop/price"
            value={name}
            onInput={({ currentTarget }) => setName(currentTarget.value)}
          />
          <button type="submit">Next</button>
        </>
      )}
    </form>
  );
}

interface RevisionPickerProps {
  /** The selected key or folder. */
  readonly name: string;
  readonly revision: number | undefined;
  readonly revisions: Revisions | undefined;
  readonly notice: string;
  readonly drag: (revision: number) => void;
  readonly choose: (revision: number | undefined) => void;
}

/** Selects the revision at which the view shows the store, by a slider or by the time of day. */
function RevisionPicker({ name, revision, revisions, notice, drag, choose }: RevisionPickerProps) {
  const { first, last, samples } = revisions ?? { first: 1, last: 1, samples: [] };
  const at = revision ?? last;
  const limited = (to: number): number | undefined => (to >= last ? undefined : Math.max(first, to));
  const container = useRef<HTMLDivElement>(null);
  useFocus(container, "input");
  // The restore button is gone, so move the focus. On a narrow screen, this also scrolls the message into view.
  useEffect(() => void (notice !== "" && container.current!.querySelector("input")!.focus()), [notice]);
  return (
    <div class="revision-picker" ref={container}>
      <button
        type="button"
        aria-label="Previous revision"
        title="Previous revision"
        disabled={revisions === undefined}
        onClick={() => choose(limited(at - 1))}
      >
        ←
      </button>
      <input
        type="range"
        aria-label="Revision"
        disabled={revisions === undefined}
        aria-valuetext={revision === undefined ? "now" : `revision ${revision}, ${timeOf(samples, revision)}`}
        min={first}
        max={last}
        value={at}
        onInput={({ currentTarget }) => drag(Number(currentTarget.value))}
        onChange={({ currentTarget }) => choose(limited(Number(currentTarget.value)))}
      />
      <TimeField text="at" revisions={revisions} chosen={revision} choose={(to) => choose(to && limited(to))} />
      <output>
        {revision === undefined ? (
          <>
            <b>{notice || (revisions?.isStale === true ? "This member's latest revision" : "Current revision")}.</b>{" "}
            <span class="muted">
              {notice === "" ? "Drag the slider to see past revisions." : "Showing the current revision."}
            </span>
          </>
        ) : (
          <>
            <b>{[`Revision ${formatCount(revision)}`, timeOf(samples, revision)].filter(Boolean).join(", ")}.</b>{" "}
            <a href={`#/changes?${new URLSearchParams({ at: String(revision + 1), find: name })}`}>
              Changes since then
            </a>{" "}
            <button type="button" class="link" onClick={() => choose(undefined)}>
              Back to now
            </button>
          </>
        )}
      </output>
    </div>
  );
}
