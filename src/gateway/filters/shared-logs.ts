/**
 * The logs of the blocks that many filters poll. A few filters are cheapest if replicas apply their criteria. Once enough polls
 * have asked for a block, the gateway reads all its logs once, and further polls look their criteria up in its index.
 *
 * No poll waits for that read or depends on it. A block that has been read is not read again, so a cache that is too small
 * wastes little. Filters that lag by more than the cache holds cost a call to a replica for each block.
 */
import { LRUCache } from 'lru-cache'
import type { Clock } from '#base/io/clock.ts'
import { cacheBytesWithin, type MemoryBudget } from '#base/io/memory-budget.ts'
import { TimeSlices } from '#base/io/time-slices.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { CODE, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { BlockData } from '#ethereum/rpc/subscriptions/machine/block-data.ts'
import type { LogIndex, Pattern } from '#ethereum/rpc/subscriptions/machine/log-index.ts'
import { LOG_UNITS, SLICE_UNITS, type Work } from '#ethereum/rpc/subscriptions/machine/work.ts'
import type { BodyRequester } from '#ethereum/rpc/subscriptions/read-block.ts'
import { readLogs } from './read-logs.ts'

/** The polls of a block after which it is read whole. That read costs about as much as they have. */
export const POLLS_BEFORE_SHARING = 32
/** The most blocks whose polls are counted, and whose logs are kept. */
const BLOCKS_MAX = 8_192
const BYTES_MAX = 128 * 1024 * 1024
/** A block's logs are dropped once no poll has used them for this long. */
const IDLE_MS = 60_000

interface Deps {
  readonly request: BodyRequester
  readonly budget?: MemoryBudget | undefined
  readonly clock: Clock
}

/** Counts the polls of each block, and keeps the logs of the most wanted ones. */
export class SharedLogs {
  readonly #deps: Deps
  readonly #scope: Scope
  /** The polls of each block so far. It is -Infinity from the start of its read, unless that fails and may be retried. */
  readonly #polls = new LRUCache<BlockHash, number>({ max: BLOCKS_MAX })
  readonly #blocks: LRUCache<BlockHash, { readonly logs: LogIndex; usedMs: number }>
  readonly #slices: TimeSlices
  #isReading = false
  /** The work since the clock was last read. All polls share it, because one batch may have many. */
  #units = 0

  constructor(deps: Deps, scope: Scope) {
    this.#deps = deps
    this.#scope = scope
    this.#slices = new TimeSlices(deps.clock)
    this.#blocks = new LRUCache({ max: BLOCKS_MAX, maxSize: cacheBytesWithin(BYTES_MAX, deps.budget) })
  }

  /** Returns a block's logs if they are here. Otherwise it counts the poll, which must ask a replica. */
  find(block: BlockRef): LogIndex | undefined {
    const entry = this.#blocks.get(block.hash)
    if (entry !== undefined) {
      entry.usedMs = this.#deps.clock.nowMs()
      return entry.logs
    }

    // Read one block at a time, which bounds the memory. A later poll starts the next one.
    const polls = (this.#polls.get(block.hash) ?? 0) + 1
    const isDue = polls >= POLLS_BEFORE_SHARING && !this.#isReading
    this.#polls.set(block.hash, isDue ? Number.NEGATIVE_INFINITY : polls)
    if (isDue) {
      this.#isReading = true
      this.#scope.spawn('read the logs of a block', (signal) =>
        this.#read(block, signal).finally(() => (this.#isReading = false)),
      )
    }
    return undefined
  }

  /** Returns the logs that match a pattern, as a JSON array without its brackets. */
  select(logs: LogIndex, pattern: Pattern, { isRemoved }: { readonly isRemoved: boolean }): Promise<string> {
    return this.#run(matchingLogs(logs, pattern, isRemoved))
  }

  /** Drops the blocks that are no longer polled. */
  sweep(): void {
    for (;;) {
      const [oldest] = this.#blocks.rvalues()
      if (oldest === undefined || this.#deps.clock.nowMs() - oldest.usedMs < IDLE_MS) return
      this.#blocks.pop()
    }
  }

  async #read(block: BlockRef, signal: AbortSignal): Promise<void> {
    const { request, clock } = this.#deps

    let lists: readonly string[] | undefined
    try {
      lists = await readLogs([{ block, isRemoved: false }], {}, { request, signal })
    } catch (error) {
      if (!(error instanceof RpcFailure)) throw error
      if (error.error.code === CODE.tooLarge) return
    }

    // Any other failure may pass, so count the polls anew. They ask the replicas meanwhile.
    if (lists === undefined) return void this.#polls.delete(block.hash)

    // Present the logs as one receipt, which is the form that subscriptions index.
    const data = new BlockData(`[{"logs":[${lists[0]}]}]`)
    const size = data.heldBytes
    if (size > this.#blocks.maxSize) return

    const { logs } = await this.#run(data.indexed())
    this.#blocks.set(block.hash, { logs, usedMs: clock.nowMs() }, { size })
  }

  /** Completes some work in time slices. */
  async #run<T>(work: Work<T>): Promise<T> {
    for (;;) {
      const step = work.next()
      if (step.done === true) return step.value

      this.#units += step.value
      if (this.#units < SLICE_UNITS) continue
      this.#units = 0
      if (this.#slices.isOver()) await this.#slices.pause()
    }
  }
}

function* matchingLogs(logs: LogIndex, pattern: Pattern, isRemoved: boolean): Work<string> {
  const texts: string[] = []
  for (const number of yield* logs.select(pattern)) {
    texts.push(logs.jsonOf(number, isRemoved))
    yield LOG_UNITS
  }
  return texts.join()
}
