/** The `--datadir` option of the commands that work on a data directory. */
import type { OptionSpec } from '#base/lib/options.ts'

/** Declares a required `--datadir`. `help` says whose directory the command expects. */
export function datadirOption(help: string) {
  return { flag: 'datadir', type: 'text', required: true, value: 'dir', help } as const satisfies OptionSpec
}

/** Returns the directory in which a cluster file keeps a role's data for a generation, given that for the first. */
export function generationPath(first: string, generation: number): string {
  return generation === 1 ? first : `${first}/generation-${generation}`
}
