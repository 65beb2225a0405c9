/**
 * Backfill: downloads the blocks that predate the feed into the store, newest first, one per transaction.
 *
 * The store's oldest block determines the next one, so backfill keeps no state of its own: it resumes after a
 * kill, and starts over when the store is reset. Each block is followed by a pause proportional to the time
 * it took, so backfill slows down when the execution client or the applier is busy.
 */
import { type BlockHash, type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import type { ChainConfig } from '#chain/fork/rules.ts'
import { assert } from '#lib/assert.ts'
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import { type Logger, logTrouble } from '#io/logger.ts'
import type { Meter } from '#io/meter.ts'
import { pauseAfter } from '#store/progress/throttle.ts'
import type { Board } from '#store/progress/shared-status.ts'
import type { Store, StoreWriter } from '#store/store.ts'
import type { OlderBlock } from '#link/codec/state-sync.ts'
import { type Ask, fetchOlder, proveGiven } from './fetch-older.ts'
import { createProgress } from './progress.ts'

/** Pause after a failure, and between checks while no block is missing. */
const REST_MS = 1_000

export interface OlderParts {
  readonly store: Pick<Store, 'snapshot'>
  readonly config: Pick<ChainConfig, 'rulesAt'>
  readonly board: Board
  /** Commits a change. Returns false if the store cannot be written now. */
  readonly commit: (change: (writer: StoreWriter) => void) => boolean
  /** Returns whether the disk has more free space than backfill must leave. */
  readonly hasRoom: () => boolean
  /** One execution client for each master. After a failure the next one is used. */
  readonly clients: readonly Ask[]
  /**
   * Fetches a block from other replicas, which are tried first. Returns undefined if none has it or will have
   * it.
   */
  readonly members?: ((hash: BlockHash) => Promise<OlderBlock | undefined>) | undefined
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
}

/**
 * Backfills blocks until the signal is aborted. It waits until the replica is ready, and retries after a
 * Fault.
 *
 * @param blocks how many blocks to store, counting down from the feed's start block, which is included
 * @param loadPercent the duty cycle, in percent
 */
export async function copyOlder(
  { blocks, loadPercent }: { readonly blocks: number; readonly loadPercent: number },
  parts: OlderParts,
  signal: AbortSignal,
): Promise<void> {
  const { store, clients, clock, config } = parts
  const progress = createProgress(parts)
  const trouble = logTrouble(parts.log, {
    says: 'cannot backfill block: retrying at each master in turn',
    over: 'backfill resumed',
  })
  const giveWay = (): Promise<void> => clock.sleep(0)
  let turn = 0
  let asksMembers = true
  /** Backfills one block. Returns the pause that must follow, in milliseconds. */
  const copy = async (block: BlockRef): Promise<number> => {
    const startMs = clock.nowMs()
    let given: OlderBlock | undefined
    try {
      if (!parts.hasRoom()) throw new Fault('backfill/disk-low', 'free disk space is below --min-free-disk')
      const ask = clients[turn % clients.length] as Ask
      given = asksMembers ? await parts.members?.(block.hash) : undefined
      if (given?.isComing) return REST_MS
      const older = await (given
        ? proveGiven(block.hash, given, giveWay)
        : fetchOlder(block.hash, { ask, config }, giveWay))
      // The store may have been reset in the meantime.
      if (signal.aborted || missingIn(store, blocks)?.next?.hash !== block.hash) return 0
      if (!parts.commit((writer) => writer.prepend(older))) return REST_MS
    } catch (thrown) {
      if (!(thrown instanceof Fault)) throw thrown
      if (thrown.code === 'chain/unknown-fork') {
        blocks = missingIn(store, blocks)?.copied ?? blocks
        parts.log.warn('backfill cannot go past this block: the execution client serves older ones', {
          block: describeBlock(block),
          reason: thrown.message,
        })
        return REST_MS
      }
      if (!signal.aborted)
        trouble.met({ block: describeBlock(block), code: thrown.code, reason: thrown.message })
      // Alternate between replicas and execution clients, so that one faulty source cannot stall backfill.
      if (!asksMembers || parts.members === undefined) turn++
      asksMembers = !asksMembers
      return REST_MS
    }
    trouble.over()
    asksMembers = true
    const workMs = clock.nowMs() - startMs
    const pauseMs = pauseAfter(workMs, loadPercent)
    progress.copied(workMs + pauseMs, given ? 'replica' : 'client')
    return pauseMs
  }
  while (!signal.aborted) {
    const missing = parts.board.isReady() ? missingIn(store, blocks) : undefined
    if (missing !== undefined) progress.show(missing)
    const pauseMs = missing?.next === undefined ? REST_MS : await copy(missing.next)
    await clock.sleep(pauseMs, signal).catch(() => {}) // aborted: the loop ends
  }
}

interface Missing {
  /** Number of the oldest block that is stored in full. */
  readonly oldest: number
  readonly copied: number
  readonly left: number
  readonly next?: BlockRef
}

/** Determines which blocks remain to be backfilled. Returns undefined during a multi-transaction commit. */
function missingIn(store: OlderParts['store'], blocks: number): Missing | undefined {
  const snapshot = store.snapshot()
  try {
    const { chainFrom: oldest, headersFrom: base, catchingUpTo } = snapshot
    if (catchingUpTo !== undefined) return undefined
    const left = Math.max(0, oldest - Math.max(0, base + 1 - blocks))
    const counts = { oldest, left, copied: base + 1 - oldest }
    if (left === 0) return counts
    const hash = oldest > base ? snapshot.hashAt(base) : snapshot.header(oldest)?.parentHash
    assert(hash !== undefined, 'a store has the headers of its start block and its oldest block')
    return { ...counts, next: { number: oldest - 1, hash } }
  } finally {
    snapshot.release()
  }
}
