/**
 * Limits the total size of the responses to those calls of one *body* (a single call or a batch) that are
 * sent one by one to nodes, upstreams or further replicas. All of them stay in memory until the last one
 * arrives. One of them may be a stream, because, as in geth, a batch includes the response that exceeds its
 * limit.
 *
 * The budget also protects the nodes from *heavy* calls, such as traces. Once a node has become unreachable
 * during one, no further heavy call of the body is sent.
 */
import { gatewayLimits } from '#gateway/limits.ts'
import type { CallLimits, Reply } from '#gateway/routing/route-loop.ts'
import type { MemoryGuard } from '#base/io/memory-guard.ts'
import { collectBody } from '#base/io/net/http.ts'
import { fromUtf8, joinParts, sizeOf } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { ResponseItem, ResponseText } from '#ethereum/rpc/server/response.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { type Ask, type ForwardResponse, gatewayError, HEAVY_CALL_LOST, TOO_LARGE } from './master-request.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import { isHeavy } from '#ethereum/rpc/node-load/workload.ts'
import { anySignal } from '#base/lib/abort.ts'
import { type ByteStream, concatStreams } from '#base/lib/byte-stream.ts'
import { STREAMED_BYTES_MIN } from '#ethereum/rpc/client/large-responses.ts'

/**
 * The most bytes that a body may hold while it waits under memory pressure. A body with more fails, which
 * frees them.
 */
const WAITING_BYTES_MAX = 1024 * 1024

/** The error for a call that fails because the gateway is low on memory. */
export const OUT_OF_MEMORY = gatewayError(retryError('low_memory'))

export class ResponseBudget {
  /** The size of the responses so far. */
  bytes = 0
  /** Set once a node has become unreachable during a heavy call of the body. */
  hasLostNode = false

  /** Aborts the heavy calls in flight when the budget is spent. */
  #spent: AbortController | undefined
  readonly #isLowOnMemory: MemoryGuard['isLowOnMemory']
  readonly bytesMax: number

  /** @param batchBytesMax `--batch-response-max-size`. The budget has room for one stream beyond it. */
  constructor(
    isLowOnMemory: MemoryGuard['isLowOnMemory'],
    batchBytesMax = DEFAULT_SETTINGS.batchResponseBytesMax,
  ) {
    this.bytesMax = Math.max(gatewayLimits.forwardedBytesMax.value, batchBytesMax + STREAMED_BYTES_MIN)
    this.#isLowOnMemory = isLowOnMemory
  }

  /**
   * Wraps `ask`, which sends calls to one node or upstream, so that its responses count against the budget,
   * and calls fail once that is spent. While the gateway is low on memory, a call is `deferred`, which means
   * that it is retried later, or fails if the body already holds more than `WAITING_BYTES_MAX`. A reply of
   * the kind `answer` is final, even if it is an error.
   */
  within(ask: Ask): Ask {
    return async (call, limits) => {
      if (this.isSpent()) return { kind: 'answer', value: TOO_LARGE }
      if (this.hasLostNode && isHeavy(call)) return { kind: 'answer', value: HEAVY_CALL_LOST }
      if (this.#isLowOnMemory())
        return { kind: this.bytes > WAITING_BYTES_MAX ? 'answer' : 'deferred', value: OUT_OF_MEMORY }

      const reply = await ask(call, isHeavy(call) ? this.#untilSpent(limits) : limits)
      if (reply.value?.streamed) this.admit(reply.value.streamed.stream)
      if (this.isSpent()) return { kind: 'answer', value: TOO_LARGE }

      // If a read (a `repeatable` method) got no response while memory is low, report the lack of memory,
      // because the gateway may have dropped the response itself.
      const isLost = reply.kind === 'lost' || reply.value === HEAVY_CALL_LOST
      const mayBeDropped = isLost && methodOf(call.method)?.repeatable === true
      if (this.#isLowOnMemory(reply.value?.json.length) && mayBeDropped)
        return { kind: 'answer', value: OUT_OF_MEMORY }

      this.hasLostNode ||= reply.value === HEAVY_CALL_LOST
      this.bytes += reply.value?.json.length ?? 0
      return this.#stopIfSpent() ? { kind: 'answer', value: TOO_LARGE } : reply
    }
  }

  /**
   * Counts a streamed response as 40 MiB, whatever its size, so that only one fits the default budget of 64 MiB. If
   * the budget is exceeded, cancels the stream and returns false.
   */
  admit(stream: ByteStream): boolean {
    this.bytes += STREAMED_BYTES_MIN
    if (this.#stopIfSpent()) stream.cancel()
    return !this.isSpent()
  }

  /** Returns true if the budget is spent, and then aborts the heavy calls in flight. */
  #stopIfSpent(): boolean {
    if (!this.isSpent()) return false

    this.#spent?.abort()
    this.#spent = undefined // a rebind restores the budget, and later calls then need a new signal
    return true
  }

  /**
   * Returns limits that abort a call once the budget is spent, so that no node builds a response that would
   * be dropped.
   */
  #untilSpent(limits: CallLimits): CallLimits {
    const { caller } = limits
    this.#spent ??= new AbortController()
    return { ...limits, caller: { ...caller, signal: anySignal(caller.signal, this.#spent.signal) } }
  }

  isSpent(): boolean {
    return this.bytes > this.bytesMax
  }

  /**
   * Runs `read` with a budget of its own, for the rest of a response of which `firstBytes` have been counted here.
   * The whole then counts as one response, for at most as much as a stream.
   */
  async forRest<T>(firstBytes: number, read: (budget: ResponseBudget) => Promise<T>): Promise<T> {
    const rest = new ResponseBudget(this.#isLowOnMemory)
    rest.hasLostNode = this.hasLostNode

    const value = await read(rest)
    this.hasLostNode ||= rest.hasLostNode
    this.bytes += Math.max(0, Math.min(rest.bytes, STREAMED_BYTES_MIN - firstBytes))
    this.#stopIfSpent()
    return value
  }

  /**
   * Reads a replica's response into memory, and counts it against the budget.
   *
   * @param isPassedOn set if the gateway does not read the response. One that is as large as a node's streamed ones
   * then stays a stream.
   */
  async collect(
    text: ResponseText,
    { isPassedOn }: { readonly isPassedOn?: boolean | undefined },
  ): Promise<Reply<ForwardResponse | ResponseItem>> {
    try {
      const isStream = typeof text !== 'string' && 'next' in text
      const bytesLeft = Math.max(0, this.bytesMax - this.bytes)
      const { pieces, rest } =
        isStream && isPassedOn
          ? await readUpTo(text, Math.min(bytesLeft, STREAMED_BYTES_MIN))
          : { pieces: [await collectBody({ body: text }, bytesLeft)] }

      if (rest !== undefined) {
        const stream = concatStreams([...pieces.map((piece) => [piece]), rest])
        return { kind: 'answer', value: this.admit(stream) ? { kind: 'streamed', stream } : TOO_LARGE }
      }

      this.bytes += sizeOf(pieces)
      return {
        kind: 'answer',
        value: this.isSpent() ? TOO_LARGE : { kind: 'responded', json: fromUtf8(joinParts(pieces)) },
      }
    } catch (error) {
      if (faultCode(error) === undefined) throw error
      if (faultCode(error) === 'net/response-too-large') return { kind: 'answer', value: TOO_LARGE }
      return { kind: 'lost' }
    }
  }
}

/** Reads a stream to its end, or else until it has more than `bytesMax`, and then returns the rest too. */
async function readUpTo(
  stream: ByteStream,
  bytesMax: number,
): Promise<{ readonly pieces: Uint8Array[]; readonly rest?: ByteStream }> {
  const pieces: Uint8Array[] = []
  for (let bytes = 0; bytes <= bytesMax;) {
    const parts = await stream.next()
    if (parts === undefined) return { pieces }

    const piece = joinParts(parts)
    pieces.push(piece)
    bytes += piece.length
  }
  return { pieces, rest: stream }
}
