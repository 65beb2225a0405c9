/** The `--datadir` option of the commands that work on a data directory. */
import type { OptionSpec } from '#base/lib/options.ts'

/** Declares a required `--datadir`. `help` describes whose directory the command expects. */
export function datadirOption(help: string) {
  return { flag: 'datadir', type: 'text', required: true, value: 'dir', help } as const satisfies OptionSpec
}

/**
 * Returns a role's data directory for a generation, as the cluster file lays it out. `first` is that of
 * generation 1.
 */
export function generationPath(first: string, generation: number): string {
  return generation === 1 ? first : `${first}/generation-${generation}`
}
