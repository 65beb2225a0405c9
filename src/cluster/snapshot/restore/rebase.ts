/**
 * Rebases the store onto a newer snapshot, in three steps. It makes the snapshot the store's base state. It
 * then sweeps the local layer, the rows that blocks have written to the store, which means that it deletes
 * those that the snapshot covers. Finally it stores the snapshot's blocks.
 *
 * It runs on the applier's thread, in short transactions between new blocks.
 */
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Compressor } from '#base/io/compress.ts'
import { type Logger, createProblemLog } from '#base/io/logger.ts'
import { framesOf } from '#cluster/snapshot/repository/history.ts'
import { collectFault, type Repository } from '#cluster/snapshot/repository/repository.ts'
import type { ReadKey } from '#store/chunks/lookup.ts'
import { isChecked, type Manifest } from '#store/chunks/manifest.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView, type Store, type StoreWriter } from '#store/store.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { findRootMismatch } from '#cluster/feed/codec/frame-check.ts'
import { Backoff } from '#base/lib/backoff.ts'
import type { Chunk } from '#store/chunks/chunk.ts'
import { isPeer } from '#cluster/snapshot/repository/peer.ts'
import { waitForTick } from '#base/io/ticks.ts'

/** Time budget of one transaction that stores a snapshot's blocks while the replica serves. */
const RESTORE_STEP_MS = 20
const POLL_INTERVAL_MS = 500
/** Time budget of one transaction that removes rows which the new snapshot covers. */
const SWEEP_MS = 2
/** The pause between attempts to store a snapshot's blocks. */
const BLOCKS_RETRY = { minMs: POLL_INTERVAL_MS, maxMs: 60_000 }

export interface BlockDeps {
  readonly store: Pick<Store, 'view'>
  /** Commits a change. Returns false if the store cannot be written now. */
  readonly commit: (change: (writer: StoreWriter) => void) => boolean
  /** Returns false while older blocks must not be stored. */
  readonly hasFreeSpace?: () => boolean
  /** The source of the blocks. A replica keeps no copy of their chunks. */
  readonly repository: Repository
  /** Returns the oldest block to store. Default: all of them. */
  readonly oldest?: () => number
  readonly compress: Compressor
  readonly clock: Pick<Clock, 'nowMs' | 'sleep'>
}

export interface RebaseDeps extends BlockDeps {
  readonly store: Pick<Store, 'view' | 'sync'>
  /** Opens the local chunks of the snapshot with this id for lookups. */
  readonly chunks: (id: string) => ReadKey
  /** The replica's local directory of chunks. */
  readonly base: Repository
  /**
   * Returns what must not change because a snapshot of this store is being taken. It is `localLayer` while
   * the store's rows are being copied, when the store may neither switch its base nor sweep. Afterwards it is
   * `base`, when the store may sweep again, but still not switch.
   */
  readonly held: () => 'localLayer' | 'base' | undefined
  readonly sharedStatus: Pick<SharedStatus, 'setBaseProgress'>
  readonly log: Logger
}

/**
 * Checks whether the store can rebase onto a snapshot. The cluster must be attached, and the snapshot must have
 * had the full check. Its block must be finalized, on this chain, and newer than that of the current base. A block has only one state, so
 * the snapshot may come from any feed.
 */
export function canRebaseOnto(
  snapshot: Pick<Manifest, 'block' | 'feed' | 'hasPlainKeys' | 'checkedAtMs'>,
  view: StoreView,
): boolean {
  const { block, feed, hasPlainKeys } = snapshot
  if (!isChecked(snapshot)) return false

  // Refuse a store that started from genesis, a snapshot of such a cluster (`hasPlainKeys`), and a store that
  // is in the middle of a move that takes several transactions (`catchingUpTo`).
  if (!view.hasPartialState || hasPlainKeys || view.catchingUpTo !== undefined) return false

  // Finish the sweep of the previous rebase first. `next` is the key at which it resumes, and is empty once
  // it is done.
  const mark = view.baseMarker()
  if (mark !== undefined && mark.next.length > 0) return false

  // A first base must not be older than the store's start block (`headersFrom`). A later one must not be
  // older than `sweptAt`, or it could lack changes whose rows the sweep has deleted.
  const oldest = mark === undefined ? view.headersFrom : Math.max(mark.sweptAt, mark.block.number + 1)

  // `repairedAt` is the head at which the state was last found to be wrong, or right again. An older snapshot
  // may have the same error.
  if (block.number < Math.max(oldest, view.repairedAt)) return false
  if (block.number > view.heads.finalized.number) return false

  // If the hash has been pruned, accept only a snapshot of this feed, which finalizes one block at each height.
  const hash = view.hashAt(block.number)
  return hash === undefined ? feed === view.identity().feed : hash === block.hash
}

/**
 * Polls the local manifests, each of which appears once all chunks of its snapshot are downloaded. Rebases
 * the store onto a suitable snapshot, and stores its blocks. Retries after a Fault. The store must have
 * caught up.
 * @throws the signal's reason when it is aborted
 */
export async function runRebaseLoop(
  deps: RebaseDeps & { readonly clock: Clock },
  signal: AbortSignal,
): Promise<never> {
  const problem = createProblemLog(deps.log, {
    job: 'rebase',
    message: 'cannot rebase onto snapshot or store its blocks: retrying',
    resolved: 'snapshot rebase resumed',
  })

  /** The local manifests, which are read again only when the listing of their files changes. */
  let own: { readonly files: string; readonly found: readonly Manifest[] } | undefined
  /** The last attempt to store a snapshot's blocks. */
  let last = { id: '', retryMs: 0, faults: [] as Fault[] }
  const backoff = new Backoff(BLOCKS_RETRY)

  const poll = async (): Promise<void> => {
    const files = JSON.stringify(await deps.base.first.list('manifests'))
    if (own?.files !== files) own = { files, found: (await deps.base.list()).found }
    signal.throwIfAborted()
    await rebase(own.found, deps, signal)

    const id = withView(deps.store, (view) => view.baseMarker()?.id)
    const current = own.found.find((one) => one.id === id)
    if (current === undefined) return

    // Store the base snapshot's blocks right after a rebase, and again at growing intervals.
    if (current.id !== last.id) backoff.reset()
    if (current.id !== last.id || deps.clock.nowMs() >= last.retryMs) {
      const faults: Fault[] = []
      const before = oldestStored(deps)
      await collectFault(faults, storeBlocks(current, deps, signal))
      const oldest = oldestStored(deps)
      if (oldest < before && faults.length === 0)
        deps.log.info('restored the blocks of the snapshot', { oldest })
      last = { id: current.id, retryMs: deps.clock.nowMs() + backoff.nextMs(), faults }
    }

    // Keep reporting the last attempt's failure until the next attempt.
    if (last.faults[0] !== undefined) throw last.faults[0]
  }

  for (;;) {
    const faults: Fault[] = []
    await collectFault(faults, poll())
    signal.throwIfAborted()
    if (faults[0] === undefined) problem.resolved()
    else problem.report({ code: faults[0].code, reason: faults[0].message })
    await waitForTick(deps.clock, POLL_INTERVAL_MS, signal)
  }
}

/** Switches the store to the newest suitable local snapshot, and sweeps the rows that its base covers. */
async function rebase(own: readonly Manifest[], deps: RebaseDeps, signal: AbortSignal): Promise<void> {
  const { store, commit, clock, log, held } = deps
  const next = withView(store, (view) => own.find((one) => canRebaseOnto(one, view)))
  const setBase = (manifest: Manifest): boolean =>
    commit((writer) => {
      writer.setBaseSnapshot({ ...manifest, isVerified: true })
      // Report the new base as complete at once. Otherwise the replica would appear to have no state until
      // the task that downloads chunks (chunk-fetcher.ts) notices the switch.
      deps.sharedStatus.setBaseProgress({ permille: 1_000, secondsLeft: 0 })
    })

  if (next !== undefined && held() === undefined && setBase(next)) {
    // Make the switch durable, because the chunks of the previous snapshot are deleted once the sweep has
    // ended.
    store.sync()
    log.info('rebasing store onto newer snapshot', { snapshot: next.id, block: describeBlock(next.block) })
  }

  // Sweep in short transactions, and pause between them so that new blocks are not delayed.
  const needsSweep = (): boolean => withView(store, (view) => Boolean(view.baseMarker()?.next.length))
  while (held() !== 'localLayer' && needsSweep()) {
    const untilMs = clock.nowMs() + SWEEP_MS
    if (!commit((writer) => writer.sweep(deps.chunks, () => clock.nowMs() < untilMs))) return
    if (!needsSweep()) log.info('rebased store onto snapshot')
    await clock.sleep(2 * SWEEP_MS, signal)
  }
}

/**
 * Stores the snapshot's blocks that are older than the store's oldest block, newest first. If the blocks come
 * from other replicas, it stops at the oldest block that they have.
 *
 * @throws Fault snapshot/*, store/*
 */
export async function storeBlocks(
  { blocks }: Pick<Manifest, 'blocks'>,
  deps: BlockDeps,
  signal: AbortSignal,
): Promise<void> {
  for (;;) {
    const number = oldestStored(deps) - 1
    const chunk = blocks.find(({ last }) => Number(last) >= number)
    if (chunk === undefined || number < Math.max(Number(chunk.first), deps.oldest?.() ?? 0)) return
    if (deps.hasFreeSpace?.() === false) return

    const frames = await readFrames(chunk, number, deps, signal)
    do {
      await deps.clock.sleep(0, signal) // lets new blocks be applied between transactions
    } while (prependSome(frames, deps))

    const madeProgress = oldestStored(deps) <= number
    if (!madeProgress) return
  }
}

/** Returns the number of the oldest block in the store. */
function oldestStored({ store }: BlockDeps): number {
  return withView(store, ({ chainFrom }) => chainFrom)
}

/**
 * Reads the frames of a chunk, by block number. If no location has the chunk, it requests blocks from
 * `newest` down from other replicas, which keep blocks only in their stores. The result may then be partial,
 * and is empty if they have pruned block `newest`.
 */
async function readFrames(
  chunk: Chunk,
  newest: number,
  { repository, compress, clock }: BlockDeps,
  signal: AbortSignal,
): Promise<ReadonlyMap<number, Uint8Array>> {
  const faults: Fault[] = []
  const whole = await collectFault(faults, framesOf(chunk, repository))
  if (whole !== undefined) return whole

  const range = { newest, count: newest + 1 - Number(chunk.first) }
  let isPruned = false
  for (const location of repository.locations) {
    const response = isPeer(location) ? await collectFault(faults, location.blocks(range)) : undefined
    isPruned ||= response !== undefined && newest < response.from

    // Take the peer's frames up to the first one that does not match the roots in its header. The mode
    // `covered` skips the digests of the frame's sections.
    const frames = new Map<number, Uint8Array>()
    for (const frame of response?.frames ?? []) {
      if (findRootMismatch(decodeFrame(frame, compress, 'covered')) !== undefined) break
      frames.set(newest - frames.size, frame)
      await clock.sleep(0, signal)
    }
    if (frames.size > 0) return frames
  }

  if (isPruned) return new Map()
  throw faults[0]
}

/** Stores as many blocks as fit in one short transaction. Returns false if it stored none. */
function prependSome(
  frames: ReadonlyMap<number, Uint8Array>,
  { store, commit, compress, clock, oldest }: BlockDeps,
): boolean {
  let { number, hash } = withView(store, ({ chainFrom, hashAt }) => ({
    number: chainFrom - 1,
    hash: hashAt(chainFrom - 1),
  }))
  const from = oldest?.() ?? 0
  if (!frames.has(number) || number < from) return false

  return commit((writer) => {
    const untilMs = clock.nowMs() + RESTORE_STEP_MS
    do {
      const frame = decodeFrame(frames.get(number) as Uint8Array, compress, 'covered')
      if (frame.block.header.hash !== hash)
        throw new Fault('snapshot/unproven', `block ${number} of the snapshot is not on this chain`)
      // Stop if `prepend` has linked up with older blocks that the store had retained, because the next block
      // to store is then further down.
      if (writer.prepend(frame) < number) return
      hash = frame.block.header.parentHash
      number--
    } while (frames.has(number) && number >= from && clock.nowMs() < untilMs)
  })
}
