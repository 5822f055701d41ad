/** State that the features keep for each client, which knows nothing of them. */
import type { ClientView } from "../client/namespace.ts";

/** Returns a function that gives each client its own state. A client shares that with its namespaces. */
/* @__NO_SIDE_EFFECTS__ */
export function perClient<T>(create: (client: ClientView) => T): (client: ClientView) => T {
  const states = new WeakMap<object, T>();
  return (client) => {
    const { closed } = client.host;
    if (!states.has(closed)) states.set(closed, create(client));
    return states.get(closed)!;
  };
}
