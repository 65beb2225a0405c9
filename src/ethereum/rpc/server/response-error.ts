/**
 * Reads the outcome of a response object without parsing it. It relies on the order in which Drover
 * writes the members: `jsonrpc`, `id`, and then `result` or `error`.
 */
import type { ResponseText } from './response.ts'

const ID_AT = '{"jsonrpc":"2.0","id":'.length
const ERROR = ',"error":'
const RESULT = ',"result":'
const CODE = /"code":(-?\d+)/
const BRACE = '}'.charCodeAt(0)
/**
 * The number of bytes that are examined of a response in parts. A response whose id extends beyond them
 * counts as a result.
 */
const START_BYTES = 128

/** Returns the error code of a response, or undefined if it has a result. Only results are streamed. */
export function errorCodeIn(response: ResponseText): number | undefined {
  if (typeof response === 'string') {
    // An error is an object, so only a response that ends in two braces can have one.
    const mayBeError = response.charCodeAt(response.length - 2) === BRACE
    return mayBeError ? codeAfterId(response) : undefined
  }
  if ('next' in response) return undefined

  // Look no further if the text before a result is a part of its own, as it is in a replica's thread.
  const [first] = response
  if (typeof first === 'string' && first.endsWith(RESULT)) return undefined

  let start = ''
  for (const part of response) {
    if (start.length >= START_BYTES) break
    start +=
      typeof part === 'string'
        ? part
        : Reflect.apply(String.fromCharCode, null, part.subarray(0, START_BYTES))
  }
  return codeAfterId(start)
}

/** Returns true if the result of a response is null. Such a response is always a string. */
export function hasNullResult(response: ResponseText | undefined): boolean {
  return typeof response === 'string' && response.endsWith('"result":null}')
}

function codeAfterId(text: string): number | undefined {
  let at = text.indexOf(',"', ID_AT)
  if (text[at + 2] === ',') at += 2 // the id is a string that ends with a comma
  if (!text.startsWith(ERROR, at)) return undefined
  return Number(CODE.exec(text.slice(at))?.[1] ?? 0)
}
