/** The global state that entry files change. Fresh modules do not undo that, so it would reach later runs and tests. */

const OWNERS: Readonly<Record<string, object>> = { globalThis, console, Error };
const STACK_SETTINGS = ["stackTraceLimit", "prepareStackTrace"];

interface Property {
  readonly owner: string;
  readonly name: string;
  readonly before: PropertyDescriptor | undefined;
}

export class Globals {
  readonly #variables = new Set(Object.keys(globalThis));
  readonly #properties: readonly Property[] = Object.entries(OWNERS).flatMap(([owner, object]) =>
    (object === Error ? STACK_SETTINGS : Object.getOwnPropertyNames(object)).map((name) => ({
      owner,
      name,
      before: Object.getOwnPropertyDescriptor(object, name),
    })),
  );

  /** The replaced functions and the new variables, such as "console.log". New functions, such as tslib's, hold no state. */
  get shared(): string[] {
    const variables = Object.keys(globalThis).filter(
      (name) => !this.#variables.has(name) && typeof Reflect.get(globalThis, name) !== "function",
    );
    const functions = this.#replaced.filter(({ owner }) => owner !== "Error");
    return [
      ...functions.map(({ owner, name }) => `${owner}.${name}`),
      ...variables.map((name) => `globalThis.${name}`),
    ];
  }

  /** New variables stay, because the test or a shared module may need them. */
  restore(): void {
    for (const { owner, name, before } of this.#replaced) {
      if (before === undefined) Reflect.deleteProperty(OWNERS[owner]!, name);
      else Reflect.defineProperty(OWNERS[owner]!, name, before);
    }
  }

  get #replaced(): Property[] {
    return this.#properties.filter(({ owner, name, before }) => {
      const now = Object.getOwnPropertyDescriptor(OWNERS[owner], name);
      if (Object.is(now?.value, before?.value) && now?.get === before?.get) return false;
      // Node.js loads some globals at their first use, and then replaces the getter with the value.
      const value = before?.get === undefined ? before?.value : before.get.call(OWNERS[owner]);
      if (before?.get !== undefined && now !== undefined) Reflect.defineProperty(OWNERS[owner]!, name, now);
      return now?.value !== value && (typeof value === "function" || owner === "Error");
    });
  }
}
