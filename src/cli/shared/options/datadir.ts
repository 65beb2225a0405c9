/** The `--datadir` option of the commands that work on a data directory. */
import type { OptionSpec } from '#lib/options.ts'

/** Declares a required `--datadir`. `help` says whose directory the command expects. */
export function datadirOption(help: string) {
  return { flag: 'datadir', type: 'text', required: true, value: 'dir', help } as const satisfies OptionSpec
}
