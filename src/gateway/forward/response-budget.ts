/**
 * Bounds the responses to the calls of one body that are routed one by one. All of them stay in memory until the last
 * one arrives, except that one may be a stream: like geth, a batch includes the response that exceeds its limit.
 * Once a node has lost a heavy call of the body, no further one is sent.
 */
import { gatewayLimits } from '#gateway/limits.ts'
import type { CallLimits, Reply } from '#gateway/routing/route-loop.ts'
import type { MemoryGuard } from '#base/io/memory-guard.ts'
import { collectBody } from '#base/io/net/http.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { ResponseItem, ResponseText } from '#ethereum/rpc/server/response.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { type Ask, type ForwardResponse, gatewayError, HEAVY_CALL_LOST, TOO_LARGE } from './master-request.ts'
import { isHeavy } from '#ethereum/rpc/node-load/workload.ts'
import { anySignal } from '#base/lib/abort.ts'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { STREAMED_BYTES_MIN } from '#ethereum/rpc/client/large-responses.ts'

const BYTES_MAX = gatewayLimits.forwardedBytesMax.value
/** A body that holds more than this gives up under memory pressure, which frees it. Any other waits. */
const WAITING_BYTES_MAX = 1024 * 1024
export const OUT_OF_MEMORY = gatewayError(retryError('low_memory'))

export class ResponseBudget {
  bytes = 0
  hasLostNode = false
  #spent: AbortController | undefined
  readonly #isShort: MemoryGuard['isShort']

  constructor(isShort: MemoryGuard['isShort']) {
    this.#isShort = isShort
  }

  /** Makes the calls to a source count against the budget. */
  within(ask: Ask): Ask {
    return async (call, limits) => {
      if (this.isSpent()) return { kind: 'answer', value: TOO_LARGE }
      if (this.hasLostNode && isHeavy(call)) return { kind: 'answer', value: HEAVY_CALL_LOST }
      if (this.#isShort())
        return { kind: this.bytes > WAITING_BYTES_MAX ? 'answer' : 'deferred', value: OUT_OF_MEMORY }
      const reply = await ask(call, isHeavy(call) ? this.#untilSpent(limits) : limits)
      if (reply.value?.streamed) this.admit(reply.value.streamed.stream)
      if (this.isSpent()) return { kind: 'answer', value: TOO_LARGE }
      // A response that was dropped under memory pressure must not look as if the source had failed.
      const isLost = reply.kind === 'lost' || reply.value === HEAVY_CALL_LOST
      const mayBeDropped = isLost && methodOf(call.method)?.repeatable === true
      if (this.#isShort(reply.value?.json.length) && mayBeDropped)
        return { kind: 'answer', value: OUT_OF_MEMORY }
      this.hasLostNode ||= reply.value === HEAVY_CALL_LOST
      this.bytes += reply.value?.json.length ?? 0
      return this.#stopIfSpent() ? { kind: 'answer', value: TOO_LARGE } : reply
    }
  }

  /** Counts a streamed response. If there is no room for it, cancels it and returns false. */
  admit(stream: ByteStream): boolean {
    this.bytes += STREAMED_BYTES_MIN
    if (this.#stopIfSpent()) stream.cancel()
    return !this.isSpent()
  }

  #stopIfSpent(): boolean {
    if (!this.isSpent()) return false
    this.#spent?.abort()
    this.#spent = undefined // a rebind returns the budget
    return true
  }

  /** Cancels a call once there is no room for its response, so that no node builds it and no master reads it. */
  #untilSpent(limits: CallLimits): CallLimits {
    const { caller } = limits
    this.#spent ??= new AbortController()
    return { ...limits, caller: { ...caller, signal: anySignal(caller.signal, this.#spent.signal) } }
  }

  isSpent(): boolean {
    return this.bytes > BYTES_MAX
  }

  /** Reads a replica's response into memory. */
  async collect(text: ResponseText): Promise<Reply<ForwardResponse | ResponseItem>> {
    try {
      const bytes = await collectBody({ body: text }, Math.max(0, BYTES_MAX - this.bytes))
      this.bytes += bytes.length
      return {
        kind: 'answer',
        value: this.isSpent() ? TOO_LARGE : { kind: 'responded', json: fromUtf8(bytes) },
      }
    } catch (error) {
      if (faultCode(error) === undefined) throw error
      return faultCode(error) === 'net/response-too-large'
        ? { kind: 'answer', value: TOO_LARGE }
        : { kind: 'lost' }
    }
  }
}
