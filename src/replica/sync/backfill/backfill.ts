/**
 * Backfill: downloads the blocks that predate the feed into the store, newest first, one per transaction.
 *
 * The store's oldest block determines the next one, so backfill keeps no state of its own: it resumes after a
 * kill, and starts over when the store is reset. Each block is followed by a pause proportional to the time
 * it took, so backfill slows down when the execution client or the applier is busy.
 */
import { type BlockHash, type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import { type ChainConfig, MISMATCH_KEY } from '#chain/fork/rules.ts'
import { assert } from '#lib/assert.ts'
import { Backoff } from '#lib/backoff.ts'
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import { type Logger, createProblemLog } from '#io/logger.ts'
import type { Meter } from '#io/meter.ts'
import { pauseAfter } from '#store/progress/throttle.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { inSnapshot, type Store, type StoreWriter } from '#store/store.ts'
import type { BackfillBlock } from '#link/codec/state-sync.ts'
import { type CallClient, fetchVerifiedBlock, verifyReplicaBlock } from './fetch-block.ts'
import { createProgress } from './progress.ts'

/** Pause after a failure, and between checks while no block is missing. */
const IDLE_MS = 1_000
/** Cap of the backoff while a block cannot be fetched, for example because the client has pruned it. */
const RETRY_MS_MAX = 30_000

export interface BackfillDeps {
  readonly store: Pick<Store, 'snapshot'>
  readonly config: Pick<ChainConfig, 'rulesAt'>
  readonly sharedStatus: SharedStatus
  /** Commits a change. Returns false if the store cannot be written now. */
  readonly commit: (change: (writer: StoreWriter) => void) => boolean
  /** Returns whether the disk has more free space than backfill must leave. */
  readonly hasFreeSpace: () => boolean
  /** One execution client for each master. After a failure the next one is used. */
  readonly clients: readonly CallClient[]
  /**
   * Fetches a block from other replicas, which are tried first. Returns undefined if none has it or will have
   * it.
   */
  readonly members?: ((hash: BlockHash) => Promise<BackfillBlock | undefined>) | undefined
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
export async function runBackfill(
  { blocks, loadPercent }: { readonly blocks: number; readonly loadPercent: number },
  deps: BackfillDeps,
  signal: AbortSignal,
): Promise<void> {
  const { store, clients, clock, config } = deps
  const progress = createProgress(deps)
  const problem = createProblemLog(deps.log, {
    message: 'cannot backfill block: retrying at each master in turn',
    resolved: 'backfill resumed',
  })
  const backoff = new Backoff({ minMs: IDLE_MS, maxMs: RETRY_MS_MAX })
  let failures = 0
  let turn = 0
  let tryMembers = true
  /** Backfills one block. Returns the pause that must follow, in milliseconds. */
  const copy = async (block: BlockRef): Promise<number> => {
    const startMs = clock.nowMs()
    let fromMember: BackfillBlock | undefined
    try {
      if (!deps.hasFreeSpace())
        throw new Fault('backfill/disk-low', 'free disk space is below --min-free-disk')
      const callClient = clients[turn % clients.length] as CallClient
      fromMember = tryMembers ? await deps.members?.(block.hash) : undefined
      if (fromMember?.isPending) return IDLE_MS
      const { compress, isChildWithoutRules } = inSnapshot(store, (snapshot) => ({
        compress: snapshot.compress,
        isChildWithoutRules: snapshot.isWithoutRules(block.number + 1),
      }))
      const older = await (fromMember
        ? verifyReplicaBlock(block.hash, fromMember, { compress, clock })
        : fetchVerifiedBlock({ hash: block.hash, isChildWithoutRules }, { callClient, config, clock }))
      // The store may have been reset in the meantime.
      if (signal.aborted || findMissing(store, blocks)?.next?.hash !== block.hash) return 0
      if (!deps.commit((writer) => writer.prepend(older))) return IDLE_MS
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      if (error.code === 'chain/unknown-fork' && error.detail['key'] !== MISMATCH_KEY) {
        blocks = findMissing(store, blocks)?.copied ?? blocks
        deps.log.warn('backfill cannot go past this block: the execution client serves older ones', {
          block: describeBlock(block),
          reason: error.message,
        })
        return IDLE_MS
      }
      if (!signal.aborted)
        problem.report({ block: describeBlock(block), code: error.code, reason: error.message })
      // Alternate between replicas and execution clients, so that one faulty source cannot stall backfill.
      if (!tryMembers || deps.members === undefined) turn++
      tryMembers = !tryMembers
      // Every source gets a turn before the pauses grow.
      return ++failures <= 2 * clients.length ? IDLE_MS : backoff.nextMs()
    }
    problem.resolved()
    failures = 0
    backoff.reset()
    tryMembers = true
    const workMs = clock.nowMs() - startMs
    const pauseMs = pauseAfter(workMs, loadPercent)
    progress.copied(workMs + pauseMs, fromMember ? 'replica' : 'client')
    return pauseMs
  }
  while (!signal.aborted) {
    const missing = deps.sharedStatus.isReady() ? findMissing(store, blocks) : undefined
    if (missing !== undefined) progress.show(missing)
    const pauseMs = missing?.next === undefined ? IDLE_MS : await copy(missing.next)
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
function findMissing(store: BackfillDeps['store'], blocks: number): Missing | undefined {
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
