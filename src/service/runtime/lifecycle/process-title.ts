/** Names the process for `ps` and `top`, which would otherwise show every Node process as `node-MainThread`. */
import { writeFileSync } from 'node:fs'

/** Sets the command line to `drover ARGS…`, and on Linux the short name to `drover COMMAND`. */
export function setProcessTitle(args: readonly string[]): void {
  process.title = ['drover', ...args].join(' ')
  if (process.platform !== 'linux') return

  try {
    // Overwrite the short name, because Node has set it to the first 15 bytes of the title, which may end
    // inside a flag.
    writeFileSync('/proc/self/comm', ['drover', ...args.slice(0, 1)].join(' '))
  } catch {
    // /proc is missing or read-only, so the truncated title stays.
  }
}
