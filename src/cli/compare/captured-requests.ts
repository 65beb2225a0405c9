/** Reads captured requests from a file of JSON lines. */
import { createReadStream } from 'node:fs'
import { createInterface } from 'node:readline'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Call, Request } from '#ethereum/rpc/compare/calls.ts'

/**
 * Yields the request of each line: a call, a batch, or a JSON string that contains either, as a proxy logs a body.
 *
 * @param path `-` for standard input
 * @param onInvalid receives the number of each line that is not a request
 * @throws Fault options/invalid if the file cannot be read
 */
export async function* readCapturedRequests(
  path: string,
  onInvalid: (line: number) => void,
): AsyncGenerator<Request> {
  const input = path === '-' ? process.stdin : createReadStream(path)
  let number = 0

  try {
    for await (const line of createInterface({ input, crlfDelay: Infinity })) {
      number++
      const request = parseRequest(line)
      if (request !== undefined) yield request
      else if (line.trim() !== '') onInvalid(number)
    }
  } catch (cause) {
    throw new Fault('options/invalid', `cannot read --file ${path}: ${messageOf(cause)}`, {}, { cause })
  } finally {
    input.destroy()
  }
}

/** Parses one line. Returns undefined if it is not a request. */
export function parseRequest(line: string): Request | undefined {
  let parsed: unknown
  try {
    parsed = JSON.parse(line)
    if (typeof parsed === 'string') parsed = JSON.parse(parsed)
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
