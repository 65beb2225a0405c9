/**
 * Takes a snapshot of a running store. It reads the store's own rows at the head, waits until that block is
 * finalized, writes what differs from the previous snapshot, and reads everything back to verify it. Only
 * then does it publish the manifest.
 */
import { refOf } from '#ethereum/chain/block/frame.ts'
import { toHex } from '#base/lib/bytes.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { chunksOf } from '#cluster/snapshot/repository/history.ts'
import type { WriteLock } from '#cluster/snapshot/repository/lock.ts'
import { collectFault, type Repository } from '#cluster/snapshot/repository/repository.ts'
import type { Retry } from '#cluster/snapshot/repository/retry.ts'
import { verifySnapshot, type VerifyDeps } from '#cluster/snapshot/repository/verify.ts'
import { encodeJoinPoint, type JoinPoint } from '#store/base-state/join-point.ts'
import type { Blob, Chunk } from '#store/chunks/chunk.ts'
import { chunkFinder } from '#store/chunks/lookup.ts'
import { allBlobsOf, type Manifest, type Run } from '#store/chunks/manifest.ts'
import type { SortedRows } from '#store/chunks/sorted-rows.ts'
import { withView, type Store } from '#store/store.ts'
import { writeBlocks } from './blocks.ts'
import { writeHistory } from './history.ts'
import { type LayerDeps, writeLayers, writeTrie } from './layers.ts'
import { readState, type StateDeps } from './read-state.ts'
import { notReady, type PinnedBlock, pinHead, readForkChoiceState, storeMoved } from './pinned-block.ts'
import { wasReverted } from './reverted-block.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'

/** Attempts at one snapshot, whose block may be removed by a reorg before it is finalized. */
const ATTEMPTS_MAX = 20
/** Of those, how many may fail after so long that much work is lost. A reorg is usually noticed within seconds. */
const [LONG_ATTEMPTS_MAX, LONG_ATTEMPT_MS] = [5, 600_000]
const POLL_INTERVAL_MS = 200
const [HOT_BLOCKS, HOT_CHUNKS_MAX] = [32, 1_024]

export interface TakeDeps extends StateDeps, LayerDeps, VerifyDeps {
  readonly store: Pick<Store, 'view'>
  /**
   * Requests that the replica keep the state of this block and all later ones. Undefined releases the hold.
   */
  readonly holdHistory: (from: number | undefined) => Promise<void>
  /** Returns a master's checkpoint of the feed at the join point. */
  readonly checkpointAt?: ((point: JoinPoint) => Promise<Uint8Array>) | undefined
  /** The store's feed. Without it, a reorg that the replica has skipped goes unnoticed. */
  readonly feed?: RecordLog | undefined
  readonly retry: Retry
  readonly lock: Pick<WriteLock, 'confirm'>
  readonly clock: Pick<Clock, 'nowMs' | 'wallMs' | 'sleep'>
  readonly log: Logger
}

/**
 * Takes, verifies and publishes a snapshot of the store's head, and returns its manifest. Starts over, a
 * limited number of times, if a reorg or pruning invalidates the block, or a prune deletes its chunks.
 *
 * @param waitMs how long to wait for the block to be finalized
 * @param dropsBlocks allows a snapshot that lacks old blocks which the previous one has
 * @param trie whether to include the state trie
 * @param everyMs the interval between snapshots, of which block history may take half
 * @throws Fault snapshot/*
 */
export async function takeSnapshot(
  {
    waitMs,
    dropsBlocks = false,
    trie = false,
    everyMs = Number.POSITIVE_INFINITY,
  }: {
    readonly waitMs: number
    readonly dropsBlocks?: boolean
    readonly trie?: boolean
    readonly everyMs?: number | undefined
  },
  deps: TakeDeps,
): Promise<Manifest> {
  for (let attempt = 1, longAttempts = 0; ; attempt++) {
    const startMs = deps.clock.nowMs()
    try {
      await deps.holdHistory(withView(deps.store, ({ prunedTo }) => prunedTo))
      const [pinned, takenAtMs] = [pinHead(deps.store), Math.floor(deps.clock.wallMs())]
      const state = await readState(pinned.point.header.number, pinned.read, deps)
      await deps.holdHistory(undefined)
      await untilFinalized(pinned, waitMs, deps)
      if (deps.feed && (await wasReverted(pinned.point, deps.feed)))
        throw storeMoved(`block ${pinned.point.header.number} was briefly reorged out`)
      return await publish({ pinned, state, takenAtMs, dropsBlocks, hasTrie: trie, everyMs }, deps)
    } catch (error) {
      if (deps.clock.nowMs() - startMs >= LONG_ATTEMPT_MS) longAttempts++
      const isLast = attempt === ATTEMPTS_MAX || longAttempts === LONG_ATTEMPTS_MAX
      if (faultCode(error) !== 'snapshot/aborted' || isLast) throw error
      deps.log.warn('restarting snapshot', { reason: messageOf(error) })
    }
  }
}

async function untilFinalized(
  { point, read }: PinnedBlock,
  waitMs: number,
  { clock, step }: TakeDeps,
): Promise<void> {
  const { number } = point.header
  const left = (): number => number - read(({ heads }) => heads.finalized.number)
  for (
    const [untilMs, all] = [clock.nowMs() + waitMs, left()];
    left() > 0;
    await clock.sleep(POLL_INTERVAL_MS)
  ) {
    if (clock.nowMs() >= untilMs)
      throw notReady(
        `block ${number} was not finalized within --wait. The replica must be running and its chain must be advancing`,
      )
    await step(`waiting for block ${number} to be finalized`, 1 - left() / all)
  }
}

interface Capture {
  readonly pinned: PinnedBlock
  readonly state: () => SortedRows
  readonly takenAtMs: number
  readonly dropsBlocks: boolean
  readonly hasTrie: boolean
  readonly everyMs: number
}

async function publish(
  { pinned, state, takenAtMs, dropsBlocks, hasTrie, everyMs }: Capture,
  deps: TakeDeps,
): Promise<Manifest> {
  const { repository } = deps
  const { header, joined, identity } = pinned.point
  const { cluster, chainId, generation, feed } = identity
  const isEarlier = (one: Manifest): boolean => one.feed === feed && one.position <= joined.position
  const { found } = await deps.retry(async () => {
    const listed = await repository.list()
    // The previous snapshot may hold old blocks that the replica lacks, and pruning would delete them
    // permanently.
    const storageFault = listed.faults.find(({ code }) => code === 'snapshot/storage')
    if (!listed.found.some(isEarlier) && storageFault !== undefined && !dropsBlocks) throw storageFault
    return listed
  })
  const last = found.find(isEarlier)
  const checkpoint = await deps.checkpointAt?.(pinned.point)
  // A killed run may have left chunks that this one needs.
  const isStored = await repository.inventory()
  const start = pinned.read(readForkChoiceState).startBlockNumber ?? -1
  // A snapshot has the block history window of its replica.
  const prunedBelow = pinned.read((view) => view.prunedBelow)
  const plan = {
    upTo: start,
    earlier: found,
    dropsBlocks: dropsBlocks || prunedBelow > 0,
    budgetMs: everyMs / 2,
  }
  const history = await writeHistory(pinned, plan, { ...deps, isStored })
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
    joinPoint: await repository.put(encodeJoinPoint(pinned.point)),
    checkpoint: checkpoint && (await repository.put(checkpoint)),
  }
  const writeOn = async (
    before: Pick<Manifest, 'layers' | 'blocks' | 'trie'>,
    target: Repository,
  ): Promise<Omit<Manifest, 'id'>> => {
    const blocks = await writeBlocks(
      pinned,
      { before: before.blocks, start },
      { ...deps, repository: target },
    )
    if (!dropsBlocks) requireOldBlocks(blocks, lastBlocks)
    const layers = await writeLayers(state(), before.layers, { ...deps, repository: target })
    const trie = hasTrie
      ? await writeTrie({ rows: state(), hasPlainKeys: fields.hasPlainKeys }, before.trie, {
          ...deps,
          repository: target,
        })
      : undefined
    const draft = { ...fields, layers, trie, blocks, hot: hotChunks(pinned, layers) }
    await verifySnapshot(draft, deps, before.blocks)
    return draft
  }
  const previous = { layers: last?.layers ?? [], trie: last?.trie, blocks: lastBlocks }
  const draft = await writeOn(previous, repository.skipping(isStored)).catch(async (error: unknown) => {
    if (faultCode(error) !== 'snapshot/damaged') throw error
    // After a prune, a new base would not be enough.
    await deps.lock.confirm(
      () => [fields.joinPoint],
      async () => {},
    )
    deps.log.warn('found a damaged chunk: writing a new base for this snapshot', {
      reason: messageOf(error),
    })
    return writeOn({ layers: [], blocks: await readable(lastBlocks, deps) }, repository)
  })
  return deps.lock.confirm(
    () => blobsToConfirm(draft, found, repository),
    () => repository.publish(draft),
  )
}

/** Lists a draft's chunks, except those of inherited history, which is kept even if some are missing (history.ts). */
async function* blobsToConfirm(
  draft: Omit<Manifest, 'id'>,
  earlier: readonly Manifest[],
  repository: Repository,
): AsyncGenerator<Blob> {
  const inherited = new Set(earlier.flatMap(({ history = [] }) => history.map(({ index }) => index.hash)))
  yield* allBlobsOf(draft)
  for (const segment of draft.history ?? []) {
    yield segment.index
    if (!inherited.has(segment.index.hash)) yield* await chunksOf(segment, repository)
  }
}

/**
 * Rejects a snapshot that lacks old blocks of the previous one: pruning would delete them, and the feed may
 * no longer have them.
 */
function requireOldBlocks(blocks: Run, before: Run): void {
  const [from, had] = [Number(blocks[0]?.first ?? Number.POSITIVE_INFINITY), Number(before[0]?.first)]
  if (from > had)
    throw notReady(
      `it would lack blocks from ${had} on, which the previous snapshot has. Take it from a replica that has them, or add --drop-old-blocks`,
    )
}

async function readable(run: Run, { repository, step }: TakeDeps): Promise<Run> {
  const good: Chunk[] = []
  for (const [i, chunk] of run.entries()) {
    await step('checking for damaged blocks', i / run.length)
    if (await collectFault([], repository.get(chunk))) good.push(chunk)
  }
  return good
}

/**
 * Ranks the chunks that recent blocks wrote to, because callers mostly read those contracts. A restore
 * fetches them early.
 */
function hotChunks({ read }: PinnedBlock, layers: readonly Run[]): string[] {
  const finders = layers.map(chunkFinder)
  const uses = new Map<string, number>()
  for (let depth = 0; depth < HOT_BLOCKS; depth++) {
    const keys = read((view) => {
      const number = view.heads.head.number - depth
      return number > view.historyFrom ? view.changedBy(number).keys : []
    })
    for (const { hash } of keys.flatMap((key) => finders.flatMap((find) => find(key.subarray(1)) ?? [])))
      uses.set(hash, (uses.get(hash) ?? 0) + 1)
  }
  return [...uses]
    .sort(([, a], [, b]) => b - a)
    .slice(0, HOT_CHUNKS_MAX)
    .map(([hash]) => hash)
}
