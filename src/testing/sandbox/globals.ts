/** The global state that programs change. Fresh modules do not undo that, so it would reach other machines and later runs. */

type Key = string | symbol;

const OWNERS: Readonly<Record<string, object>> = { globalThis, console, Error };
const STACK_SETTINGS = ["stackTraceLimit", "prepareStackTrace"];

interface Property {
  readonly owner: string;
  readonly name: string;
  readonly before: PropertyDescriptor | undefined;
}

/** The result names the variables that the real `globalThis` has gained since this call, such as "globalThis.cache". */
export function watchVariables(): () => string[] {
  const keys = (): Key[] =>
    Reflect.ownKeys(globalThis).filter((key) => Object.getOwnPropertyDescriptor(globalThis, key)?.enumerable);
  const before = new Set(keys());
  return () =>
    keys()
      // New functions, such as tslib's, hold no state.
      .filter((key) => !before.has(key) && typeof Reflect.get(globalThis, key) !== "function")
      .map((key) => (typeof key === "string" ? `globalThis.${key}` : `globalThis[${String(key)}]`));
}

export class Globals {
  readonly #currentProcess: () => object | undefined;
  readonly #newVariables = watchVariables();
  readonly #properties: readonly Property[] = Object.entries(OWNERS).flatMap(([owner, object]) =>
    (object === Error ? STACK_SETTINGS : Object.getOwnPropertyNames(object)).map((name) => ({
      owner,
      name,
      before: Object.getOwnPropertyDescriptor(object, name),
    })),
  );
  /** The properties that each process has added to its `globalThis`. */
  readonly #added = new WeakMap<object, object>();
  /** The keys for which the real `globalThis` has an accessor that leads to the properties of the calling process. */
  readonly #forwarded = new Set<Key>();
  /** What code without a `globalThis` of its own has assigned to these keys. */
  readonly #common = new Map<Key, unknown>();

  constructor(currentProcess: () => object | undefined) {
    this.#currentProcess = currentProcess;
  }

  /** The replaced functions and the new variables that all processes see, such as "console.log". */
  get shared(): string[] {
    const functions = this.#replaced.filter(({ owner }) => owner !== "Error");
    return [...functions.map(({ owner, name }) => `${owner}.${name}`), ...this.#newVariables()];
  }

  /** The `globalThis` of a process. It has the properties of the real one, but new properties belong to the process. */
  globalThisOf(process: object): object {
    const added: object = Object.create(null);
    this.#added.set(process, added);
    const isReal = (key: Key): boolean =>
      !(key in added) && key in globalThis && (!this.#forwarded.has(key) || this.#common.has(key));
    const ownerOf = (key: Key): object => (isReal(key) ? globalThis : added);
    const own: object = new Proxy(added, {
      get: (_, key) => (key === "globalThis" || key === "global" ? own : Reflect.get(ownerOf(key), key)),
      has: (_, key) => key in ownerOf(key),
      ownKeys: () => [...Reflect.ownKeys(globalThis).filter(isReal), ...Reflect.ownKeys(added)],
      getPrototypeOf: () => Object.getPrototypeOf(globalThis),
      deleteProperty: (_, key) => Reflect.deleteProperty(ownerOf(key), key),
      set: (_, key, value) => {
        this.#forward(key);
        return Reflect.set(ownerOf(key), key, value);
      },
      // A proxy may call a property non-configurable only if its target has it.
      defineProperty: (_, key, descriptor) => {
        this.#forward(key);
        return Reflect.defineProperty(descriptor.configurable === false ? added : ownerOf(key), key, descriptor);
      },
      getOwnPropertyDescriptor: (_, key) => {
        const descriptor = Reflect.getOwnPropertyDescriptor(ownerOf(key), key);
        return descriptor && isReal(key) ? { ...descriptor, configurable: true } : descriptor;
      },
    });
    return own;
  }

  /** The new variables of the real `globalThis` stay, because the test or a shared module may need them. */
  restore(): void {
    for (const key of this.#forwarded) Reflect.deleteProperty(globalThis, key);
    for (const [key, value] of this.#common) Reflect.set(globalThis, key, value);
    this.#forwarded.clear();
    this.#common.clear();
    for (const { owner, name, before } of this.#replaced) {
      if (before === undefined) Reflect.deleteProperty(OWNERS[owner]!, name);
      else Reflect.defineProperty(OWNERS[owner]!, name, before);
    }
  }

  /** After `globalThis.cache = ...`, code may say only `cache`. That name is looked up in the real `globalThis`. */
  #forward(key: Key): void {
    if (key in globalThis) return;
    this.#forwarded.add(key);
    const added = (): object | undefined => {
      const process = this.#currentProcess();
      return process && this.#added.get(process);
    };
    Object.defineProperty(globalThis, key, {
      configurable: true,
      get: () => {
        const own = added();
        return own !== undefined && key in own ? Reflect.get(own, key) : this.#common.get(key);
      },
      set: (value) => {
        const own = added();
        if (own === undefined) this.#common.set(key, value);
        else Reflect.set(own, key, value);
      },
    });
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
