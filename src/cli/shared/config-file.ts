/**
 * Reads the config file: a JSON object of flag names and values. All commands can share one file: each uses
 * only its own options.
 */
import { readFileSync } from 'node:fs'
import { Fault, messageOf } from '#lib/fault.ts'

/** Parses the file that `--config` or DROVER_CONFIG names. @throws Fault options/config-file */
export function readConfigFile(path: string): Record<string, unknown> {
  let parsed: unknown
  try {
    parsed = JSON.parse(readFileSync(path, 'utf8'))
  } catch (error) {
    // The message of a syntax error may quote the file, which can contain secrets.
    const isSyntax = error instanceof SyntaxError
    const reason = isSyntax
      ? (/\(line \d+ column \d+\)$/.exec(error.message)?.[0] ?? '')
      : `(${messageOf(error)})`
    throw new Fault('options/config-file', `cannot read config file ${path} as JSON ${reason}`.trimEnd())
  }
  if (typeof parsed !== 'object' || parsed === null || Array.isArray(parsed)) {
    throw new Fault(
      'options/config-file',
      `config file ${path} must contain one JSON object of flag names and values`,
    )
  }
  return parsed as Record<string, unknown>
}
