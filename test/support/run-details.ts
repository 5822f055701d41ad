import * as fc from "fast-check";

/** Like `fc.assert`, but returns a failure with its smallest counterexample, instead of throwing it. */
export async function runDetailsOf<Ts>(
  property: fc.Property<Ts>,
  options: fc.Parameters<Ts>,
): Promise<fc.RunDetails<Ts>> {
  const { promise, resolve } = Promise.withResolvers<fc.RunDetails<Ts>>();
  const plugins = [...(options.plugins ?? []), () => ({ onAllRunsComplete: resolve })];
  await fc.assert(property, { ...options, plugins, noDefaultPlugins: true, noGlobalPlugins: true });
  return await promise;
}
