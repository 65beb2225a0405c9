/** Names the process for `ps` and `top`, which would otherwise show every Node process as `node-MainThread`. */
import { writeFileSync } from 'node:fs'
import { REDACTED, redactArgument } from '#base/lib/url-format.ts'

/** Matches the flags whose values are secrets. The title is set before any option table is loaded. */
const SECRET_FLAG = /^--(.*secret|.*password|api-key)$/

/** Sets the command line to `drover ARGS…`, and on Linux the short name to `drover COMMAND`. */
export function setProcessTitle(args: readonly string[]): void {
  process.title = titleOf(args)
  if (process.platform !== 'linux') return

  try {
    // Overwrite the short name, because Node has set it to the first 15 bytes of the title, which may end
    // inside a flag.
    writeFileSync('/proc/self/comm', ['drover', ...args.slice(0, 1)].join(' '))
  } catch {
    // /proc is missing or read-only, so the truncated title stays.
  }
}

/** Returns a command line without its secrets, because every user of the machine can read a title. */
export function titleOf(args: readonly string[]): string {
  const shown = args.map((arg, i) => {
    const [, flag, value = arg] = /^(--[\w-]+)=(.*)$/s.exec(arg) ?? []
    const redacted = SECRET_FLAG.test(flag ?? args[i - 1] ?? '') ? REDACTED : redactArgument(value)
    return flag === undefined ? redacted : `${flag}=${redacted}`
  })

  // Use a character of one byte, because a title may be no longer than the command line that it overwrites.
  return ['drover', ...shown].join(' ').replaceAll(REDACTED, '*')
}
