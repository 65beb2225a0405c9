/**
 * The trace cache: keeps the output of a tracer for a whole block, with the position of each transaction's part. A
 * replica has one, in its compute queue, which asks it what each trace call should do next.
 *
 * A request for a whole block *fills* the cache as it runs. A request for only a part of a block runs by
 * itself, until the earlier ones show that tracing the whole block pays (`isWorthFilling`). If a fill fails,
 * or its output is too large, the requests for that block run without the cache for a while, so that each
 * gets its own result or error.
 *
 * A key contains the block's hash, so a reorg invalidates nothing.
 */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import { LRUCache } from 'lru-cache'
import type { Clock } from '#base/io/clock.ts'
import type { Meter } from '#base/io/meter.ts'
import { concatBytes, utf8 } from '#base/lib/bytes.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import { resultParts } from '#ethereum/rpc/server/errors.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'

/** The number of blocks for which the cache remembers an earlier request or a failure. */
const MARKS_MAX = blocksLasting(2 * 60_000)
/** A caller that has requested this many transactions from the start of a block will probably request all. */
const LEADING_TRANSACTIONS = 3
/** Tracing this share of a block's transactions one by one costs about as much as tracing the block. */
const SHARE_BEFORE_FILL = 1 / 4
/**
 * The delay before a block whose fill has failed is tried again. The failure may be due to load or to one
 * caller's deadline.
 */
export const RETRY_AFTER_MS = 10_000
/**
 * The rate limit for copying responses out of the cache. Each response is a copy, so a burst of hits could
 * fill the memory. Above 256 MB a second, calls wait for a worker like any other. Responses of up to
 * `freeBytesMax` are exempt.
 */
const COPIES = { bytesPerMs: 256_000, burstMs: 250, freeBytesMax: 64 * 1024 }
const OPEN = utf8('[')
const CLOSE = utf8(']')
const COMMA = 0x2c

/** The call that traces a whole block. Its parameters are the block's number and `options`. */
export interface BlockTracing {
  readonly method: string
  readonly options: readonly unknown[]
  /**
   * Makes `trace_replayBlockTransactions` write each result in the form that `trace_replayTransaction` or the
   * method itself returns. The two differ in reth's format.
   */
  readonly of?: 'block' | 'transaction' | undefined
}

/** The cached traces that can serve a call. */
export interface TracedBlocks {
  readonly blocks: readonly { readonly number: number; readonly key: string }[]
  readonly tracing: BlockTracing
  /**
   * How the call uses the cached output:
   * - `block`: its result is the whole output.
   * - `transaction`: its result is one transaction's part.
   * - `list`: its result is that part in brackets.
   * - `input`: it still runs, as `trace_filter` does, but reads the cached traces instead of replaying their
   * blocks.
   */
  readonly use: 'block' | 'transaction' | 'list' | 'input'
  /** The position of the transaction, if the call has one, and the number of transactions in its block. */
  readonly index?: number | undefined
  readonly transactionCount?: number | undefined
}

/** Where the trace of each transaction starts and ends in the output, in bytes: two numbers for each. */
export type Spans = number[]

/** The step of tracing a whole block, whose output is then cached. */
export interface Fill {
  readonly kind: 'fill'
  readonly key: string
  readonly number: number
  /**
   * The call that traces the block, and runs before the caller's own. Undefined if the caller's call traces
   * the whole block.
   */
  readonly call: Call | undefined
}

/** What a trace call does next: respond from the cache, fill the cache, or run without filling it. */
export type TraceStep =
  { readonly kind: 'respond'; readonly item: ResponseItem } | Fill | { readonly kind: 'run' }

export interface TraceCacheOptions {
  readonly cacheBytes: number
  readonly responseBytesMax: number
}

interface Entry {
  readonly bytes: Uint8Array
  readonly spans: Uint32Array
}

/** What is known of a block that has been requested, but is not cached. */
interface Mark {
  /** The number of requests that have run without the cache. */
  requests: number
  /** Which of the block's first `LEADING_TRANSACTIONS` they were for. */
  readonly leading: Set<number>
  fillableFromMs: number
}

export class TraceCache {
  readonly #entries: LRUCache<string, Entry>
  readonly #marks = new LRUCache<string, Mark>({ max: MARKS_MAX })
  readonly #clock: Clock
  readonly #entryBytesMax: number
  readonly #metrics: ReturnType<typeof declareMetrics>

  /** The time until which the copies so far have used up the rate limit (see `COPIES`). */
  #copiedUntilMs = 0

  constructor(
    { cacheBytes, responseBytesMax }: TraceCacheOptions,
    { clock, meter }: { readonly clock: Clock; readonly meter: Meter },
  ) {
    this.#clock = clock
    this.#entries = new LRUCache({ maxSize: Math.max(1, Math.floor(cacheBytes)) })
    this.#entryBytesMax = Math.min(cacheBytes / 4, responseBytesMax)
    this.#metrics = declareMetrics(meter)
  }

  /**
   * Decides what a call does next. It responds from the cache if its result is there. Otherwise it fills the
   * first of its blocks that is not cached, if it wants that whole block or the block is worth
   * filling. If no block is to be filled, it runs.
   *
   * @param filledTo the last block that the call has filled. Blocks up to it are skipped, so that the call
   * traces none twice.
   */
  plan(call: Call, traced: TracedBlocks, filledTo = 0): TraceStep {
    const { blocks, tracing, use, index } = traced
    for (const { number, key } of blocks) {
      const entry = this.#entries.get(key)
      if (entry !== undefined && use !== 'input') {
        if (!this.#mayCopy(partOf(entry, index).length)) break
        if (filledTo === 0) this.#metrics.lookups.add(1, HIT)
        const result = use === 'list' ? listOf(entry, index) : partOf(entry, index).slice()
        return { kind: 'respond', item: { kind: 'encoded', parts: resultParts(call.idText, result) } }
      }

      // Skip a block that is cached, whose fill has recently failed, or that this call has already filled.
      const mark = this.#marks.get(key)
      const isPaused = mark !== undefined && mark.fillableFromMs > this.#clock.nowMs()
      if (entry !== undefined || isPaused || number <= filledTo) continue

      if (use === 'block') return { kind: 'fill', key, number, call: undefined }

      if (mark === undefined || !isWorthFilling(mark, traced)) continue
      const whole = { ...call, method: tracing.method, params: [quantityText(number), ...tracing.options] }
      return { kind: 'fill', key, number, call: whole }
    }
    return { kind: 'run' }
  }

  /**
   * Records that a call starts on a compute thread, and that its blocks have been requested. Returns the
   * cached lists of traces that it can read, by block number.
   */
  start({ blocks, use, index }: TracedBlocks, step: TraceStep): ReadonlyMap<number, Uint8Array> {
    const lists = new Map<number, Uint8Array>()
    for (const { number, key } of blocks) {
      if (step.kind === 'fill' && step.key !== key) continue

      const entry = this.#entries.peek(key)
      if (entry !== undefined && use === 'input') lists.set(number, listOf(entry, index))
      else this.#countRequest(key, index)
      this.#metrics.lookups.add(1, lists.has(number) ? HIT : MISS)
    }
    return lists
  }

  /** Caches a copy of the output of a fill. If the fill has failed or its output is too large, pauses fills of that block. */
  finish({ key }: Fill, item?: ResponseItem, spans?: Spans): void {
    const output = item?.kind === 'encoded' ? item.parts[1] : undefined
    if (spans === undefined || !(output instanceof Uint8Array) || output.length > this.#entryBytesMax) {
      this.#markOf(key).fillableFromMs = this.#clock.nowMs() + RETRY_AFTER_MS
      return
    }

    const entry = { bytes: output.slice(), spans: Uint32Array.from(spans) }
    this.#entries.set(key, entry, { size: ENTRY_BYTES + key.length + output.length + entry.spans.byteLength })
    this.#marks.delete(key)
    this.#metrics.size.set(this.#entries.calculatedSize)
  }

  #countRequest(key: string, index: number | undefined): void {
    const mark = this.#markOf(key)
    mark.requests++
    if (index !== undefined && index < LEADING_TRANSACTIONS) mark.leading.add(index)
  }

  #markOf(key: string): Mark {
    const mark = this.#marks.get(key) ?? { requests: 0, leading: new Set(), fillableFromMs: 0 }
    this.#marks.set(key, mark)
    return mark
  }

  /** Returns whether the rate limit allows a response of this size, and charges it if so. */
  #mayCopy(bytes: number): boolean {
    const nowMs = this.#clock.nowMs()
    if (bytes <= COPIES.freeBytesMax) return true
    if (this.#copiedUntilMs > nowMs + COPIES.burstMs) return false

    this.#copiedUntilMs = Math.max(this.#copiedUntilMs, nowMs) + bytes / COPIES.bytesPerMs
    return true
  }
}

/**
 * Decides whether a request for a part of a block traces all of it. It does if a caller is going through the
 * block in order, or if the requests so far have cost as much as that would. A call without a transaction
 * replays the whole block anyway, so for it one earlier request is enough.
 */
function isWorthFilling({ requests, leading }: Mark, { transactionCount = 0 }: TracedBlocks): boolean {
  return leading.size === LEADING_TRANSACTIONS || requests >= transactionCount * SHARE_BEFORE_FILL
}

/** Returns the part of an entry for the transaction at `index`, or the whole entry if there is no index. */
function partOf({ bytes, spans }: Entry, index: number | undefined): Uint8Array {
  return index === undefined ? bytes : bytes.subarray(spans[2 * index], spans[2 * index + 1])
}

/**
 * Like `partOf`, but returns a transaction's part as a JSON list. In a flat list of traces, that part begins
 * with the comma that separates it from the previous part, which is dropped here.
 */
function listOf(entry: Entry, index: number | undefined): Uint8Array {
  const part = partOf(entry, index)
  return index === undefined ? part : concatBytes(OPEN, part.subarray(part[0] === COMMA ? 1 : 0), CLOSE)
}

/** Overhead of one entry. */
const ENTRY_BYTES = 500
const HIT = { outcome: 'hit' } as const
const MISS = { outcome: 'miss' } as const

function declareMetrics(meter: Meter) {
  return {
    lookups: meter.counter(
      'drover_replica_trace_cache_lookups_total',
      'Trace cache lookups, one for each block that a call traces, by outcome. A miss replays the block or a part of it.',
      { outcome: ['hit', 'miss'] },
    ),
    size: meter.gauge('drover_replica_trace_cache_size_bytes', 'Trace cache size.'),
  }
}
