/** The login form, and the logout. */
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { clearDrafts } from "./editor.tsx";

/** After this long without a response, the form says what may be the reason. */
const SLOW_MS = 3_000;

/** The credentials are only in memory, so a reload discards them. */
export function logOut(): void {
  clearDrafts();
  // The URL names a key, which the next user may have no permission to see.
  history.replaceState(null, "", location.pathname);
  location.reload();
}

interface LoginProps {
  readonly isEtcd: boolean;
  /** The last login has got no response yet. */
  readonly isPending: boolean;
  readonly notify: (login: readonly [string, string]) => void;
}

export function Login({ isEtcd, isPending, notify }: LoginProps) {
  const [name, setName] = useState("");
  const [password, setPassword] = useState("");
  const [isSlow, setSlow] = useState(false);
  const first = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => first.current!.focus(), []);
  useEffect(() => {
    setSlow(false);
    const timer = isPending ? setTimeout(() => setSlow(true), SLOW_MS) : undefined;
    return () => clearTimeout(timer);
  }, [isPending]);
  const logIn = (event: Event): void => {
    event.preventDefault();
    notify([name, password]);
  };
  return (
    <form class="card login" onSubmit={logIn}>
      <h1>Log in</h1>
      <p class="muted">Authentication is enabled. Your user's permissions apply in the web UI.</p>
      <label>
        Name{" "}
        <input
          ref={first}
          autocomplete="username"
          required
          value={name}
          onInput={({ currentTarget }) => setName(currentTarget.value)}
        />
      </label>
      <label>
        Password{" "}
        <input
          type="password"
          autocomplete="current-password"
          value={password}
          onInput={({ currentTarget }) => setPassword(currentTarget.value)}
        />
      </label>
      <button type="submit" class="primary">
        Log in
      </button>
      {isSlow && (
        <p class="banner" role="status">
          No response yet. The cluster may have no quorum.{" "}
          {isEtcd ? "Then etcd accepts no login." : "Then a wrong name or password gets no response, so check both."}
        </p>
      )}
    </form>
  );
}
