/** Follows options in the cluster file whose change needs no restart, such as `--prefer-node`. */
import { openCluster, optionsFor } from '#service/cluster-file/machine.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { type LiveSource, parseOptions } from '#service/options/parse.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { reload, watchChanges } from './watch-files.ts'

/**
 * Watches the cluster file, and returns a function that gives the current values of the options in `table`.
 * An option that was set by a flag or an environment variable keeps its value from `given`.
 */
export async function followOptions<Table extends OptionTable>(
  {
    role,
    table,
    given,
  }: { readonly role: 'gateway' | 'master'; readonly table: Table; readonly given: OptionValues<Table> },
  source: LiveSource,
  runtime: Pick<Runtime, 'clock' | 'log' | 'scope'>,
): Promise<() => OptionValues<Table>> {
  let current = given
  const load = async (): Promise<void> => {
    const file = optionsFor(role, await openCluster(source, process.env))
    const { values } = parseOptions(table, { args: [], environment: {}, file })
    const fromFile = Object.entries(values).filter(
      ([name]) => !['flag', 'environment'].includes(source.origins[name] ?? ''),
    )
    current = { ...given, ...Object.fromEntries(fromFile) }
  }

  watchChanges([source.path], load, runtime)
  // Load the file now too, because it may have changed since `given` was parsed. A gateway's worker
  // that replaces a failed one is given the values with which the gateway started.
  await reload(load, runtime.log)
  return () => current
}
