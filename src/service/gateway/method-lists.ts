/** Follows `--prefer-node` and `--skip-self-check` in the cluster file, so that a change needs no restart. */
import { openCluster, optionsFor } from '#cluster-file/machine.ts'
import { parseOptions } from '#options/parse.ts'
import type { Runtime } from '#runtime/runtime.ts'
import { methodListOptions } from '#gateway/forward/options.ts'
import type { MethodLists } from '#gateway/forward/prefer-node.ts'
import { reload, watchChanges } from './watch-files.ts'
import type { ListSource } from '#options/roles/gateway.ts'

/** Returns the current lists. One that was set by a flag or a variable never changes. */
export async function followMethodLists(
  given: MethodLists,
  source: ListSource,
  runtime: Runtime,
): Promise<() => MethodLists> {
  let lists = given
  const load = async (): Promise<void> => {
    const file = optionsFor('gateway', await openCluster(source, process.env))
    const { values } = parseOptions(methodListOptions, { args: [], environment: {}, file })
    const current = (name: keyof MethodLists) =>
      (['flag', 'environment'].includes(source.origins[name]) ? given : values)[name]
    lists = { preferNode: current('preferNode'), skipSelfCheck: current('skipSelfCheck') }
  }
  watchChanges([source.path], load, runtime)
  // A worker that replaces another was given the values with which the gateway started.
  await reload(load, runtime.log)
  return () => lists
}
