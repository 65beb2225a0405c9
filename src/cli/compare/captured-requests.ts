/** Reads captured requests from a file of JSON lines. */
import { createReadStream } from 'node:fs'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Call, Request } from '#ethereum/rpc/compare/calls.ts'
import { outline } from '#ethereum/rpc/server/outline.ts'

/** The longest line that is read. It is three times the largest body that geth or a gateway accepts by default. */
const LINE_CHARACTERS_MAX = 15 * 1024 * 1024
/**
 * The limits on a request's JSON. The depth is limited because `JSON.stringify` is recursive. It exceeds a
 * gateway's limit, so that the run still reports a request that only the node accepts.
 */
const JSON_LIMITS = { depthMax: 1_024, elementsMax: Infinity, containersMax: Infinity }

/**
 * Yields the request of each line: a call, a batch, or a JSON string that contains either, as a proxy logs a body.
 *
 * @param path `-` for standard input
 * @param onInvalid receives the number of each line that is too large or not a request
 * @throws Fault options/invalid if the file cannot be read
 */
export async function* readCapturedRequests(
  path: string,
  onInvalid: (line: number) => void,
): AsyncGenerator<Request> {
  const input = path === '-' ? process.stdin : createReadStream(path)
  let number = 0

  try {
    for await (const line of linesOf(input.setEncoding('utf8'))) {
      number++
      // Trimming also removes a byte order mark, of which files that were concatenated have several.
      const text = line?.trim()
      if (text === '') continue

      const request = text === undefined ? undefined : parseRequest(text)
      if (request === undefined) onInvalid(number)
      else yield request
    }
  } catch (cause) {
    throw new Fault('options/invalid', `cannot read --file ${path}: ${messageOf(cause)}`, {}, { cause })
  } finally {
    input.destroy()
  }
}

/**
 * Yields each line of a text, or undefined in place of one that is too long. `node:readline` would buffer a
 * line of any length, and read a thousand lines ahead.
 */
async function* linesOf(chunks: AsyncIterable<string>): AsyncGenerator<string | undefined> {
  let line: string | undefined = ''
  for await (const chunk of chunks) {
    for (const [i, part] of chunk.split('\n').entries()) {
      const startsLine = i > 0
      if (startsLine) {
        yield line
        line = ''
      }

      if (line !== undefined) line = line.length + part.length > LINE_CHARACTERS_MAX ? undefined : line + part
    }
  }
  yield line
}

/** Parses one line. Returns undefined if it is not a request, or is nested too deeply. */
export function parseRequest(line: string): Request | undefined {
  let parsed: unknown
  try {
    const body: string = line.trimStart().startsWith('"') ? JSON.parse(line) : line
    if (outline(body, JSON_LIMITS).kind === 'tooDeep') return undefined
    parsed = JSON.parse(body)
  } catch {
    return undefined
  }

  const items: unknown[] = Array.isArray(parsed) ? parsed : [parsed]
  if (items.length === 0 || !items.every(isCall)) return undefined

  // Keep only these two fields, so that no other spelling of `method`, such as `Method`, can reach the node.
  return { calls: items.map(({ method, params }) => ({ method, params })), isBatch: Array.isArray(parsed) }
}

function isCall(value: unknown): value is Call {
  return typeof (value as Partial<Call> | null)?.method === 'string'
}
