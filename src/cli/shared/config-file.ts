/**
 * Reads the config file: a JSON object of flag names and values. All commands can share one file: each uses
 * only its own options.
 */
import { readFileSync } from 'node:fs'
import { Fault, messageOf } from '#lib/fault.ts'

/**
 * Removes `--config FILE` from the arguments and reads the file; without the flag it reads the file in
 * DROVER_CONFIG.
 * @throws Fault options/config-file
 */
export function readConfigFile(
  args: readonly string[],
  environment: Readonly<Record<string, string | undefined>>,
): { readonly args: readonly string[]; readonly file?: Readonly<Record<string, unknown>> } {
  const own = args.slice(0, args.includes('--') ? args.indexOf('--') : args.length)
  const at = own.findIndex((word) => word === '--config' || word.startsWith('--config='))
  const inline = args[at]?.startsWith('--config=') ? args[at].slice('--config='.length) : undefined
  const path = at >= 0 ? (inline ?? args[at + 1]) : environment['DROVER_CONFIG']
  const rest = at < 0 ? args : args.toSpliced(at, inline === undefined ? 2 : 1)
  if (path === undefined) {
    if (at >= 0) throw new Fault('options/config-file', '--config needs the path of a JSON file')
    return { args: rest }
  }
  return { args: rest, file: parse(path) }
}

function parse(path: string): Record<string, unknown> {
  let parsed: unknown
  try {
    parsed = JSON.parse(readFileSync(path, 'utf8'))
  } catch (thrown) {
    // The message of a syntax error may quote the file, and so a secret.
    const isSyntax = thrown instanceof SyntaxError
    const why = isSyntax
      ? (/\(line \d+ column \d+\)$/.exec(thrown.message)?.[0] ?? '')
      : `(${messageOf(thrown)})`
    throw new Fault('options/config-file', `the config file ${path} cannot be read as JSON ${why}`.trimEnd())
  }
  if (typeof parsed !== 'object' || parsed === null || Array.isArray(parsed)) {
    throw new Fault(
      'options/config-file',
      `the config file ${path} must hold one JSON object: flag names and values`,
    )
  }
  return parsed as Record<string, unknown>
}
