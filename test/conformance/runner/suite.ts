/**
 * Reads recorded exchanges in the layout of execution-apis: METHOD/name.io. Each line is a comment (`// …`),
 * a request (`>> …`) or the response to the last request (`<< …`). A comment that begins with `speconly:`
 * before the first request marks the file as shape-only.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { join, sep } from 'node:path'
import { amended } from './amendments.ts'

export interface Exchange {
  /** JSON text, sent unchanged. */
  readonly request: string
  /** JSON text; undefined if the file records no response. */
  readonly response: string | undefined
}

export interface Recording {
  readonly specOnly: boolean
  readonly exchanges: readonly Exchange[]
}

const ENDING = '.io'

/** Lists the suite's files in run order, as `/`-separated paths relative to `dir`. */
export function suiteFiles(dir: string): readonly string[] {
  return readdirSync(dir, { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith(ENDING))
    .map((path) => path.split(sep).join('/'))
    .sort()
}

/** Reads one recording, with its amendments. @throws Error if a line is malformed, or a response has no request */
export function readRecording(dir: string, path: string): Recording {
  const { specOnly, exchanges } = parseRecording(readFileSync(join(dir, path), 'utf8'))
  return {
    specOnly,
    exchanges: exchanges.map(({ request, response }) => ({
      request,
      response: response && amended(path, response),
    })),
  }
}

export function parseRecording(text: string): Recording {
  const exchanges: { request: string; response: string | undefined }[] = []
  let specOnly = false
  for (const [i, raw] of text.split('\n').entries()) {
    const line = raw.trim()
    if (line === '') continue
    const rest = line.slice(2).trim()
    const last = exchanges.at(-1)
    if (line.startsWith('//')) specOnly ||= last === undefined && rest.startsWith('speconly:')
    else if (line.startsWith('>>')) exchanges.push({ request: rest, response: undefined })
    else if (line.startsWith('<<') && last !== undefined && last.response === undefined) last.response = rest
    else if (line.startsWith('<<')) throw new Error(`line ${i + 1}: response without a request`)
    else throw new Error(`line ${i + 1} is neither //, >> nor <<`)
  }
  return { specOnly, exchanges }
}
