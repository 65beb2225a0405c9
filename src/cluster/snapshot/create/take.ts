/**
 * Takes a snapshot of a running store. It reads the store's own rows at the head, waits until that block is
 * finalized, and writes what differs from the previous snapshot. It then
 * runs the full check, which reads everything back and recomputes the state root (check.ts). Only then does
 * it publish the manifest, the list of chunks that makes the snapshot visible. Until then the snapshot is a
 * draft.
 *
 * A snapshot's state is a base, which has all rows, with layers of changed rows on top. Snapshots share
 * chunks in one storage, the repository. A prune is the job that deletes old snapshots and unreferenced
 * chunks from there.
 */
import { refOf } from '#ethereum/chain/block/frame.ts'
import { toHex } from '#base/lib/bytes.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { chunksOf } from '#cluster/snapshot/repository/history.ts'
import type { WriteLock } from '#cluster/snapshot/repository/lock.ts'
import { isUnanswered, collectFault, type Repository } from '#cluster/snapshot/repository/repository.ts'
import type { Retry } from '#cluster/snapshot/repository/retry.ts'
import { ProgressRecord, readUnfinished } from '#cluster/snapshot/repository/unfinished.ts'
import { type VerifyDeps, withProgress } from '#cluster/snapshot/repository/verify.ts'
import { encodeJoinPoint, type JoinPoint } from '#store/base-state/join-point.ts'
import type { Blob, Chunk } from '#store/chunks/chunk.ts'
import { chunkFinder, type ChunkReader } from '#store/chunks/lookup.ts'
import { allBlobsOf, type Draft, type Manifest, type Run, segmentsOf } from '#store/chunks/manifest.ts'
import { withView, type Store } from '#store/store.ts'
import { writeBlocks } from './blocks.ts'
import { checkDraft } from './check.ts'
import { writeHistory } from './history.ts'
import { type StateHistoryDeps, writeStateHistory } from './state-history.ts'
import { addLayer, type LayerDeps, writeLayers, writeTrie } from './layers.ts'
import { readState, type StateDeps, type StoreState } from './read-state.ts'
import { notReady, type PinnedBlock, pinHead, readForkChoiceState, storeMoved } from './pinned-block.ts'
import { wasReverted } from './reverted-block.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'

/**
 * Maximum number of attempts at one snapshot, whose block may be removed by a reorg before it is finalized.
 */
const ATTEMPTS_MAX = 20
/**
 * Maximum number of attempts that fail only after `LONG_ATTEMPT_MS`, and so waste much work. A reorg is
 * usually noticed within seconds.
 */
const LONG_ATTEMPTS_MAX = 5
const LONG_ATTEMPT_MS = 600_000
const POLL_INTERVAL_MS = 200
/**
 * The number of recent blocks whose changed keys decide which chunks are hot, so that a restore fetches them
 * first.
 */
const HOT_BLOCKS = 32
const HOT_CHUNKS_MAX = 1_024
/**
 * Matches the codes of Faults after which the next call may continue the unfinished snapshot from its saved
 * progress. After any other Fault the progress is discarded, because its chunks may be the cause.
 */
const INTERRUPTIONS = /^(snapshot\/(stopped|not-ready|busy)|feed\/|net\/)/

export interface TakeDeps extends StateDeps, LayerDeps, VerifyDeps, Pick<StateHistoryDeps, 'sealed'> {
  readonly store: Pick<Store, 'view'>
  /** Opens the snapshot on which the store is based. */
  readonly chunks: (id: string) => ChunkReader
  /**
   * Requests that the replica keep the state of this block and all later ones. Undefined releases the hold.
   */
  readonly holdHistory: (from: number | undefined) => Promise<void>
  /**
   * Returns a checkpoint of the feed at the join point, from which a new master can start without the older
   * records.
   */
  readonly checkpointAt?: ((point: JoinPoint) => Promise<Uint8Array>) | undefined
  /**
   * The store's feed. Without it, a reorg that has briefly removed the snapshot's block goes unnoticed if the
   * replica has skipped that reorg.
   */
  readonly feed?: RecordLog | undefined
  /** Makes the store's replica check its own state. */
  readonly accuse: (reason: string) => void
  readonly retry: Retry
  readonly lock: Pick<WriteLock, 'confirm'>
  readonly clock: Pick<Clock, 'nowMs' | 'wallMs' | 'sleep'>
  readonly log: Logger
}

/**
 * `record` saves the progress, so that an interrupted snapshot can be continued. `record.earlier` is what the
 * interrupted call has saved, and `record.current` is a function that returns what this call should save.
 */
type RunDeps = TakeDeps & { readonly record: ProgressRecord }

interface TakeOptions {
  /** How long to wait for the block to be finalized. */
  readonly waitMs: number
  /** Allows a snapshot that lacks old blocks which the previous one has. */
  readonly dropsBlocks?: boolean
  /** Whether to include the state trie. */
  readonly trie?: boolean
  /** The interval between snapshots. Writing block history may take up to half of it. */
  readonly everyMs?: number | undefined
}

/**
 * Takes, verifies and publishes a snapshot of the store's head, and returns its manifest. If an earlier call
 * was interrupted during its full check, it finishes that snapshot instead.
 *
 * It starts over, a limited number of times, if a reorg removes the block, the replica discards the block's
 * state, or a prune deletes the snapshot's chunks.
 *
 * @throws Fault snapshot/*
 */
export async function takeSnapshot(options: TakeOptions, given: TakeDeps): Promise<Manifest> {
  const record = new ProgressRecord(await given.retry(() => readUnfinished(given.repository)), given)
  const step: TakeDeps['step'] = (what, share) => record.saveIfDue().then(() => given.step(what, share))
  const deps = { ...given, record, step }

  let longAttempts = 0
  for (let attempt = 1; ; attempt++) {
    const startMs = deps.clock.nowMs()
    try {
      const snapshot = (await finishCheck(options, deps)) ?? (await takeHead(options, deps))
      await record.discard()
      return snapshot
    } catch (error) {
      if (deps.clock.nowMs() - startMs >= LONG_ATTEMPT_MS) longAttempts++
      const code = faultCode(error)
      const isLast = attempt === ATTEMPTS_MAX || longAttempts === LONG_ATTEMPTS_MAX
      if (code !== 'snapshot/aborted' || isLast) {
        if (code !== undefined && !INTERRUPTIONS.test(code)) await record.discard()
        throw error
      }

      record.current = undefined
      deps.log.warn('restarting snapshot', { reason: messageOf(error) })
    }
  }
}

/**
 * Continues the full check of an interrupted run, and publishes its snapshot. Returns undefined if there is
 * no such run, or if its snapshot is no longer of use.
 */
async function finishCheck(options: TakeOptions, deps: RunDeps): Promise<Manifest | undefined> {
  const { record, repository } = deps
  if (record.earlier?.kind !== 'check') return undefined
  const { draft, prover: saved } = record.earlier

  const { found } = await repository.list()
  const earlier = found.filter(({ feed }) => feed === draft.feed)

  const { point, read } = pinHead(deps.store)
  const newestSnapshotBlock = earlier[0]?.block.number ?? 0
  const startBlock = read(readForkChoiceState).startBlockNumber ?? 0
  record.earlier = undefined

  // Give up on the draft if it lacks a part that is now required, is from another feed, is outdated, or has
  // lost chunks.
  const lacksTrie = options.trie && !draft.trie
  const lacksCheckpoint = deps.checkpointAt !== undefined && !draft.checkpoint
  const isOutdated = draft.block.number < Math.max(newestSnapshotBlock, startBlock)
  if (lacksTrie || lacksCheckpoint || draft.feed !== point.identity.feed || isOutdated) return undefined
  if (!allBlobsOf(draft).every(await repository.inventory())) return undefined

  deps.log.info('continuing the check of an unfinished snapshot', { block: draft.block.number })
  await checkDraft(draft, { earlier, saved }, deps).catch((error: unknown) => {
    // Report a damaged chunk as an abort, so that `takeSnapshot` starts over with a new snapshot.
    throw faultCode(error) === 'snapshot/damaged' ? storeMoved(messageOf(error)) : error
  })
  return publish(draft, found, deps)
}

/** Takes a new snapshot of the store's current head. */
async function takeHead(options: TakeOptions, deps: RunDeps): Promise<Manifest> {
  // Keep the replica from pruning any more of its state history, which begins at `prunedTo`, until the
  // store's rows have been copied.
  await deps.holdHistory(withView(deps.store, ({ prunedTo }) => prunedTo))
  const pinned = pinHead(deps.store)
  const takenAtMs = Math.floor(deps.clock.wallMs())
  const state = await readState(pinned.point.header.number, pinned.read, deps)
  await deps.holdHistory(undefined)

  await untilFinalized(pinned, options.waitMs, deps)
  if (deps.feed && (await wasReverted(pinned.point, deps.feed)))
    throw storeMoved(`block ${pinned.point.header.number} was briefly reorged out`)

  return write({ ...options, pinned, state, takenAtMs }, deps)
}

/** Waits until the pinned block is finalized. @throws Fault snapshot/not-ready after `waitMs` */
async function untilFinalized(
  { point, read }: PinnedBlock,
  waitMs: number,
  { clock, step }: TakeDeps,
): Promise<void> {
  const { number } = point.header
  const blocksLeft = (): number => number - read(({ heads }) => heads.finalized.number)
  const untilMs = clock.nowMs() + waitMs
  const blocksAtStart = blocksLeft()

  while (blocksLeft() > 0) {
    if (clock.nowMs() >= untilMs)
      throw notReady(
        `block ${number} was not finalized within --wait. The replica must be running and its chain must be advancing`,
      )
    await step(`waiting for block ${number} to be finalized`, 1 - blocksLeft() / blocksAtStart)
    await clock.sleep(POLL_INTERVAL_MS)
  }
}

/** What was read from the store for one snapshot, with the options for writing it. */
interface Capture extends TakeOptions {
  readonly pinned: PinnedBlock
  readonly state: StoreState
  readonly takenAtMs: number
}

/**
 * Writes, verifies and publishes the snapshot of a finalized block. It builds on the feed's previous
 * snapshot. If it finds one of that snapshot's chunks damaged, it makes a second attempt that writes the
 * whole state anew.
 */
async function write(capture: Capture, deps: RunDeps): Promise<Manifest> {
  const { pinned, state, takenAtMs, dropsBlocks = false, everyMs = Number.POSITIVE_INFINITY } = capture
  const { repository } = deps
  const { header, joined, identity } = pinned.point
  const { cluster, chainId, generation, feed } = identity

  // Find the earlier snapshots of this feed, on the newest of which this one builds.
  const isEarlier = (one: Manifest): boolean => one.feed === feed && one.position <= joined.position
  const { found } = await deps.retry(async () => {
    const listed = await repository.list()
    if (dropsBlocks || listed.found.some(isEarlier)) return listed

    // Fail if the storage may hide the previous snapshot. It may have old blocks that the replica lacks,
    // and a prune would delete them for good if this snapshot did not take them over.
    const confirmed = await repository.withProbe(takenAtMs, (probe) => repository.list(probe))
    const unanswered = confirmed.faults.find(isUnanswered)
    if (unanswered !== undefined) throw unanswered
    return confirmed
  })
  const earlier = found.filter(isEarlier)
  const [last] = earlier
  const checkpoint = await deps.checkpointAt?.(pinned.point)

  // List the stored chunks, because a killed run may have left some that need not be written again.
  const isStored = await repository.inventory()

  // A snapshot keeps blocks in two lists: `history` has those up to the feed's start block, and `blocks` the
  // later ones. Write the history now. If the replica prunes old blocks, the snapshot drops them too.
  const start = pinned.read(readForkChoiceState).startBlockNumber ?? -1
  const prunedBelow = pinned.read((view) => view.prunedBelow)
  const plan = {
    upTo: start,
    earlier: found,
    dropsBlocks: dropsBlocks || prunedBelow > 0,
    budgetMs: everyMs / 2,
  }
  const history = await writeHistory(pinned, plan, { ...deps, isStored })

  // Take over the previous snapshot's chunks of later blocks, except those that the replica has pruned.
  const lastBlocks =
    last?.blocks.filter((chunk) => Number(chunk.last) > start && Number(chunk.first) >= prunedBelow) ?? []

  const fields = {
    cluster,
    chainId: String(chainId),
    generation,
    feed,
    position: joined.position,
    lastDigest: toHex(decodeFeedProgress(joined.machine).lastDigest),
    block: refOf(header),
    stateRoot: toHex(header.stateRoot),
    takenAtMs,
    hasPlainKeys: pinned.read(({ hasPartialState }) => !hasPartialState),
    history: history.length > 0 ? history : undefined,
    ...(await writeStateHistory({ header, takenAtMs }, last, { ...deps, isStored })),
    joinPoint: await repository.put(encodeJoinPoint(pinned.point)),
    checkpoint: checkpoint && (await repository.put(checkpoint)),
  }

  /** Writes the blocks, the state and the trie on top of `before`, and verifies them. */
  const writeOn = async (
    before: Pick<Manifest, 'layers' | 'blocks' | 'trie'>,
    target: Repository,
  ): Promise<Draft> => {
    const writing = { ...deps, repository: target }
    const blocks = await writeBlocks(pinned, { before: before.blocks, start }, writing)
    if (!dropsBlocks) requireOldBlocks(blocks, lastBlocks)

    const buildsOnEarlier = before.layers.length > 0
    const existing = { last: buildsOnEarlier ? last : undefined, isStored }
    const layers = await writeState(capture, existing, writing)
    const trie = capture.trie
      ? await writeTrie({ rows: state.rows(), hasPlainKeys: fields.hasPlainKeys }, before.trie, writing)
      : undefined

    const draft = { ...fields, layers, trie, blocks, hot: hotChunks(pinned, layers) }
    await checkDraft(draft, { earlier }, deps)
    return draft
  }

  // Build on the previous snapshot. If that runs into a damaged chunk, write a new base instead.
  const previous = { layers: last?.layers ?? [], trie: last?.trie, blocks: lastBlocks }
  const draft = await writeOn(previous, repository.skipping(isStored)).catch(async (error: unknown) => {
    if (faultCode(error) !== 'snapshot/damaged') throw error
    await deps.record.discard()

    // Abort if a prune has deleted the join point's file, because the second attempt does not write it again.
    // `confirm` checks that the listed files exist before it runs its action, which here is empty.
    await deps.lock.confirm(
      () => [fields.joinPoint],
      async () => {},
    )

    deps.log.warn('found a damaged chunk: writing a new base for this snapshot', {
      reason: messageOf(error),
    })
    return writeOn({ layers: [], blocks: await readable(lastBlocks, deps) }, repository)
  })
  return publish(draft, found, deps)
}

/** What the repository already contains. */
interface Existing {
  /** The snapshot on which the new one builds. */
  readonly last: Manifest | undefined
  readonly isStored: (blob: Blob) => boolean
}

/**
 * Writes the state in the first of three ways that applies:
 * 1. It completes a base that an interrupted call has begun.
 * 2. It adds the store's own rows as a layer, if the store is based on the previous snapshot.
 * 3. It reads the whole state, and writes what differs from the previous snapshot, or a new base if there is
 *    none.
 */
async function writeState(
  { pinned, state }: Capture,
  { last, isStored }: Existing,
  deps: RunDeps,
): Promise<Manifest['layers']> {
  const { record, step, log } = deps
  const { feed } = pinned.point.identity
  const { number } = pinned.point.header

  // Continue an unfinished base (`begun`) if all its chunks still exist, and the store's own rows cover all
  // changes since then. Its chunks (`run`) have the state of various blocks between `from` and `to`.
  // `newBase` collects the chunks of a base as they are written, so that this call can be continued in turn.
  const begun = record.earlier?.kind === 'base' && record.earlier.feed === feed ? record.earlier : undefined
  const continues =
    begun && state.unchangedSince <= begun.from && begun.to <= number && begun.run.every(isStored)
  const newBase: Chunk[] = continues ? [...begun.run] : []
  const from = continues ? begun.from : number
  record.current = () =>
    newBase.length > 0 ? { kind: 'base', feed, from, to: number, run: newBase } : undefined

  if (continues) {
    log.info('continuing an unfinished base', { chunks: newBase.length })
    const base = await writeLayers(state.rows(newBase.at(-1)?.last), [], { ...deps, newBase })

    // The chunks of the interrupted call have the state of older blocks. Add the store's own rows as a layer,
    // which brings those chunks up to date.
    const changes = await deps.repository.writeRun(
      withProgress('writing the changes', state.ownRows(), step),
      'filters',
    )
    return changes.length > 0 ? [...base, changes] : base
  }

  // If the store is based on the previous snapshot, its own rows are the changes, and nothing else needs to
  // be read.
  const before = last?.layers ?? []
  const isBasedOnLast = last !== undefined && last.id === state.baseId
  if (isBasedOnLast && allBlobsOf(last).every(isStored)) {
    try {
      const changes = await state.changes(deps.chunks(last.id))
      return await addLayer(withProgress('writing the changes', changes, step), before, {
        ...deps,
        newBase,
      })
    } catch (error) {
      if (faultCode(error) !== 'snapshot/damaged') throw error
      log.warn('cannot write only the changes: reading the whole state', { reason: messageOf(error) })
      newBase.length = 0
    }
  }

  return writeLayers(state.rows(), before, { ...deps, newBase })
}

/** Writes the manifest, after confirming that no prune has deleted the snapshot's chunks. */
function publish(
  draft: Draft,
  found: readonly Manifest[],
  { lock, repository }: TakeDeps,
): Promise<Manifest> {
  return lock.confirm(
    () => blobsToConfirm(draft, found, repository),
    () => repository.publish(draft),
  )
}

/**
 * Lists the chunks that must still exist when a draft is published. It leaves out the segments that the
 * draft inherits from earlier snapshots, because those are kept even if some chunks are missing (history.ts).
 */
async function* blobsToConfirm(
  draft: Draft,
  earlier: readonly Manifest[],
  repository: Repository,
): AsyncGenerator<Blob> {
  const inherited = new Set(earlier.flatMap(segmentsOf).map(({ index }) => index.hash))
  yield* allBlobsOf(draft)
  for (const segment of segmentsOf(draft)) {
    yield segment.index
    if (!inherited.has(segment.index.hash)) yield* await chunksOf(segment, repository)
  }
}

/**
 * Rejects a snapshot that lacks old blocks of the previous one: pruning would delete them, and the feed may
 * no longer have them.
 */
function requireOldBlocks(blocks: Run, before: Run): void {
  const from = Number(blocks[0]?.first ?? Number.POSITIVE_INFINITY)
  const had = Number(before[0]?.first)
  if (from > had)
    throw notReady(
      `it would lack blocks from ${had} on, which the previous snapshot has. Take it from a replica that has them, or add --drop-old-blocks`,
    )
}

/** Returns those of the given chunks that can be read and are intact. */
async function readable(run: Run, { repository, step }: TakeDeps): Promise<Run> {
  const good: Chunk[] = []
  for (const [i, chunk] of run.entries()) {
    await step('checking for damaged blocks', i / run.length)
    if (await collectFault([], repository.get(chunk))) good.push(chunk)
  }
  return good
}

/**
 * Returns the hashes of the chunks that recent blocks wrote to, most used first. Callers mostly read those
 * contracts, so a restore fetches these chunks early.
 */
function hotChunks({ read }: PinnedBlock, layers: readonly Run[]): string[] {
  const finders = layers.map(chunkFinder)
  const uses = new Map<string, number>()

  for (let depth = 0; depth < HOT_BLOCKS; depth++) {
    const keys = read((view) => {
      const number = view.heads.head.number - depth
      return number > view.historyFrom ? view.changedBy(number).keys : []
    })
    for (const key of keys) {
      for (const find of finders) {
        const chunk = find(key.subarray(1)) // without the tag byte
        if (chunk) uses.set(chunk.hash, (uses.get(chunk.hash) ?? 0) + 1)
      }
    }
  }

  return [...uses]
    .sort(([, a], [, b]) => b - a)
    .slice(0, HOT_CHUNKS_MAX)
    .map(([hash]) => hash)
}
