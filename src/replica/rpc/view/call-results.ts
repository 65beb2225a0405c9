/**
 * The results of a sequence of calls, as in `eth_simulateV1` and `eth_callMany`. They stay in memory until the last call
 * has run, so they may grow while memory is free, up to --max-response-size. A large response is spooled like a trace.
 */
import { utf8 } from '#base/lib/bytes.ts'
import type { Json } from '#ethereum/rpc/encode/encode.ts'
import type { JsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import { resultsTooLarge } from '#ethereum/rpc/server/size-errors.ts'
import {
  CHECK_EVERY_BYTES,
  type OutputContext,
  responseLimitOf,
  type TraceResult,
  UNSPOOLED_BYTES_MAX,
  writeTrace,
} from './trace-output.ts'

/** The memory that encoding needs for each byte of JSON: the hex strings, and the reason of a revert beside its data. */
const ENCODING_FACTOR = 1.5
/** The depth of a simulated call's log, below the list of blocks, a block, its calls, a call and its logs. */
const LOG_DEPTH = 5

export class CallResults {
  readonly #context: OutputContext
  /** The size of the results so far as JSON, and how large they may get before the free memory is checked. */
  #jsonBytes = 0
  #grantedBytes = CHECK_EVERY_BYTES

  constructor(context: OutputContext) {
    this.#context = context
  }

  /**
   * Charges for bytes of return data or logs.
   *
   * @throws RpcFailure if the response would be too large, or there is no memory to encode it
   */
  charge(bytes: number): void {
    this.#jsonBytes += 2 * bytes // the data is written as hex
    if (this.#jsonBytes <= this.#grantedBytes) return

    const { bytesMax, limit } = responseLimitOf(this.#context)
    if (this.#jsonBytes > bytesMax) throw resultsTooLarge(bytesMax, limit)
    if (this.#context.hasFreeMemory?.(ENCODING_FACTOR * this.#jsonBytes) === false)
      throw resultsTooLarge(this.#grantedBytes, 'memory')

    this.#grantedBytes = Math.min(bytesMax, this.#jsonBytes + CHECK_EVERY_BYTES)
  }

  /** Returns a small result as it is, and encodes a large one piece by piece, so that it is never one string. */
  encode(result: Json): Json | TraceResult {
    if (this.#jsonBytes <= UNSPOOLED_BYTES_MAX) return result
    return writeTrace(this.#context, ({ out }) => writeJson(out, result, LOG_DEPTH), { of: 'calls' })
  }
}

/** Writes what `JSON.stringify` returns, with one string for each value at this depth. */
function writeJson(out: JsonBytes, value: Json, depth: number): void {
  if (depth === 0 || typeof value !== 'object' || value === null) {
    out.raw(utf8(JSON.stringify(value)))
    return
  }

  const isList = Array.isArray(value)
  const members = Object.entries(value).filter(([, member]) => member !== undefined)
  out.text(isList ? '[' : '{')
  for (const [i, [name, member]] of members.entries()) {
    if (i > 0) out.text(',')
    if (!isList) out.text(`"${name}":`)
    writeJson(out, member as Json, depth - 1)
  }
  out.text(isList ? ']' : '}')
}
