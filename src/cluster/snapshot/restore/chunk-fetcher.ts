/**
 * The chunk fetcher: maintains a replica's local directory of snapshot chunks. It completes and repairs the
 * base snapshot, from which the store reads its base state. It also downloads a newer snapshot to rebase
 * onto, and deletes all other chunks.
 *
 * The newer snapshot's manifest, the list of its chunks, is written last. That signals to the applier that
 * the snapshot is complete (rebase.ts).
 */
import { describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { isDiskShortage } from '#base/io/storage/disk-floor.ts'
import type { Logger } from '#base/io/logger.ts'
import { removeUnusedChunks } from '#cluster/snapshot/repository/prune.ts'
import { collectFault, type Repository } from '#cluster/snapshot/repository/repository.ts'
import { isEnd } from '#store/base-state/entries.ts'
import { localBlobsOf, chunkName, type Manifest, manifestName } from '#store/chunks/manifest.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { withView, type Store } from '#store/store.ts'
import { fetchChunks } from './fetch.ts'
import { canRebaseOnto } from './rebase.ts'
import { waitForTick } from '#base/io/ticks.ts'

const POLL_INTERVAL_MS = 500
const RETRY_MS = 5_000
/** The pause between checks for a newer snapshot. It doubles after each check, and starts over after a rebase. */
const REBASE_INTERVAL = { minMs: 1_000, maxMs: 600_000 }
/** How long after a rebase the old snapshot's chunks are kept, because readers may still be using them. */
const READER_GRACE_MS = 5_000

export interface ChunkFetcherDeps {
  readonly store: Pick<Store, 'view'>
  /** The remote locations from which chunks are downloaded. */
  readonly repository: Repository
  /** The replica's local directory of chunks. */
  readonly base: Repository
  /**
   * Names of objects that readers found missing or damaged. The fetcher removes each name once it is handled.
   */
  readonly wanted: Set<string>
  readonly sharedStatus: Pick<SharedStatus, 'setBaseProgress'>
  /**
   * Is called after each round. `reason` is why chunks cannot be fetched, and `outage` is the error of
   * unreachable storage. Each is undefined if there is no such problem.
   */
  readonly onStalled: (reason: string | undefined, outage?: string) => void
  readonly clock: Clock
  readonly log: Logger
}

interface RebaseState {
  /**
   * If set, a store that has completed state sync keeps that copy of the state, and fetches no snapshot to
   * replace it.
   */
  readonly keepsCopy: boolean
  /**
   * A partly downloaded snapshot. Its chunks are kept while no location offers it, because its server may
   * return.
   */
  partial?: Manifest | undefined
}

/**
 * Keeps the store's base snapshot complete and intact, and checks for a newer one at growing intervals.
 * Reports Faults to `onStalled` and retries.
 * @throws the signal's reason when it is aborted
 */
export async function runChunkFetcher(
  { keepsCopy }: { readonly keepsCopy: boolean },
  deps: ChunkFetcherDeps,
  signal: AbortSignal,
): Promise<never> {
  const { store, clock, wanted } = deps
  const rebaseState: RebaseState = { keepsCopy }
  const backoff = new Backoff(REBASE_INTERVAL)
  let lastId: string | undefined
  /** The snapshot of which all chunks are known to be present. */
  let completeId: string | undefined
  let nextCheckMs = clock.nowMs()

  for (;;) {
    // Find the store's base snapshot. After a rebase, delay the next check, which deletes the old one's chunks.
    const id = withView(store, (view) => view.baseMarker()?.id)
    if (id !== lastId) {
      nextCheckMs = clock.nowMs() + READER_GRACE_MS
      backoff.reset()
    }
    lastId = id

    // Download whatever the base snapshot lacks.
    const faults: Fault[] = []
    if (id === undefined) {
      deps.sharedStatus.setBaseProgress(undefined)
    } else if (id !== completeId || wanted.size > 0) {
      await collectFault(faults, complete(id, deps, signal))
      if (faults.length === 0 && id !== completeId)
        deps.log.info('downloaded all chunks of the snapshot', { snapshot: id })
      completeId = faults.length === 0 ? id : undefined
    }

    if (clock.nowMs() >= nextCheckMs) {
      await collectFault(faults, prepareRebase({ id, rebaseState }, deps, signal))
      if (faults.length === 0) nextCheckMs = clock.nowMs() + backoff.nextMs()
    }
    signal.throwIfAborted()

    reportFaults(faults, id === completeId, deps)

    await (faults.length === 0 ? waitForTick(clock, POLL_INTERVAL_MS, signal) : clock.sleep(RETRY_MS, signal))
  }
}

/**
 * Reports one round's faults to `onStalled`. Any fault but an abort is a stall. The exception is an outage of
 * the remote storage while the store has all its chunks, because that only delays the next rebase.
 */
function reportFaults(faults: readonly Fault[], hasAllChunks: boolean, deps: ChunkFetcherDeps): void {
  const outage = faults.find((fault) => fault.code === 'snapshot/storage' && !isDiskShortage(fault))
  const stall = faults.find(({ code }) => code !== 'snapshot/aborted')
  const isHarmless = outage !== undefined && hasAllChunks
  deps.onStalled(isHarmless ? undefined : stall?.message, outage?.message)
}

/** Repairs the damaged chunks of the base snapshot and downloads the missing ones, while reporting the progress. */
async function complete(id: string, deps: ChunkFetcherDeps, signal: AbortSignal): Promise<void> {
  const { base, repository, sharedStatus, clock } = deps

  // Read the local manifest. If that fails, copy it from a remote location.
  const manifest =
    (await collectFault([], base.manifest(id))) ?? (await base.publish(await repository.manifest(id)))
  const [unrepaired] = await repairDamaged(manifest, deps)

  let start: { readonly share: number; readonly atMs: number } | undefined
  const step = async (_: string, share: number): Promise<void> => {
    signal.throwIfAborted()
    if (withView(deps.store, (view) => view.baseMarker()?.id) !== id)
      throw new Fault('snapshot/aborted', 'store is no longer based on this snapshot')

    // Estimate the remaining time from the rate so far.
    start ??= { share, atMs: clock.nowMs() }
    const leftMs =
      share > start.share ? ((clock.nowMs() - start.atMs) * (1 - share)) / (share - start.share) : 0
    sharedStatus.setBaseProgress({
      permille: Math.floor(1_000 * share),
      secondsLeft: Math.ceil(leftMs / 1_000),
    })
  }

  await fetchChunks(manifest, { ...deps, step })
  sharedStatus.setBaseProgress({ permille: 1_000, secondsLeft: 0 })
  if (unrepaired !== undefined) throw unrepaired
}

/**
 * Fetches damaged chunks again. Afterwards `wanted` has only the snapshot's chunks that are missing or could
 * not be repaired.
 */
async function repairDamaged(
  manifest: Manifest,
  { base, repository, wanted, log }: ChunkFetcherDeps,
): Promise<Fault[]> {
  const faults: Fault[] = []
  const present = new Set((await base.first.list('chunks')).map(({ file }) => file))
  const blobs = new Map(localBlobsOf(manifest).map((blob) => [chunkName(blob.hash), blob]))

  for (const name of Array.from(wanted)) {
    // Forget a chunk that this snapshot does not use.
    const blob = blobs.get(name)
    if (blob === undefined) {
      wanted.delete(name)
      continue
    }

    // Leave a missing chunk to the download that follows the repair.
    if (!present.has(blob.hash)) continue

    // Overwrite a damaged chunk instead of deleting it first, so that its intact pages can be read until a
    // good copy arrives.
    const isDamaged = (await collectFault([], base.get(blob))) === undefined
    if (isDamaged) {
      const good = await collectFault(faults, repository.get(blob))
      if (good === undefined) continue
      await base.first.put(name, good)
      log.warn('replaced a damaged chunk: check this disk', { chunk: blob.hash })
    }
    wanted.delete(name)
  }
  return faults
}

/** Looks for a newer snapshot and downloads it, after deleting the local chunks that are no longer needed. */
async function prepareRebase(
  { id, rebaseState }: { readonly id: string | undefined; readonly rebaseState: RebaseState },
  deps: ChunkFetcherDeps,
  signal: AbortSignal,
): Promise<void> {
  const { store, base, repository } = deps
  const keepsSyncedState = rebaseState.keepsCopy && hasFullState(store)
  const local = await base.list()
  const remote = keepsSyncedState ? { found: [], faults: [] } : await repository.list()

  // Choose the `target`: the first snapshot onto which the store can rebase, preferring a local one.
  const { target, hasSameBase, isCatchingUp, isSweeping, isPartialUsable } = withView(store, (view) => ({
    hasSameBase: view.baseMarker()?.id === id,
    isCatchingUp: view.catchingUpTo !== undefined,
    isSweeping: Boolean(view.baseMarker()?.next.length),
    target: [...local.found, ...remote.found].find((one) => canRebaseOnto(one, view)),
    isPartialUsable:
      !keepsSyncedState && rebaseState.partial !== undefined && canRebaseOnto(rebaseState.partial, view),
  }))
  const storageFault = remote.faults.find((fault) => faultCode(fault) === 'snapshot/storage')
  if (target === undefined && storageFault !== undefined) throw storageFault

  // Change nothing if the base snapshot has just been replaced, or while the store is in the middle of a
  // commit of several transactions or of a *sweep*. A sweep ends a rebase, and deletes the store's rows that
  // the new snapshot covers. Until then, a power cut could still take the store back to the previous
  // snapshot, whose chunks must therefore stay.
  if (!hasSameBase || isCatchingUp || isSweeping) return

  // Delete all but the base snapshot and the one that is being downloaded. Skip this if the base snapshot's
  // manifest is missing, because its chunks cannot then be told from unused ones.
  rebaseState.partial = target ?? (isPartialUsable ? rebaseState.partial : undefined)
  const baseManifests = local.found.filter((one) => one.id === id)
  const isBaseManifestMissing = id !== undefined && baseManifests.length === 0
  const kept = rebaseState.partial ? [...baseManifests, rebaseState.partial] : baseManifests
  if (!isBaseManifestMissing) await keepOnly(kept, base)

  // Download the target, unless it has a local manifest, which means that it is complete already.
  if (target === undefined || local.found.includes(target)) return
  deps.log.info('fetching a newer snapshot', { snapshot: target.id, block: describeBlock(target.block) })
  await fetchChunks(target, { ...deps, step: async () => signal.throwIfAborted() })

  // Publish the manifest, which triggers the rebase, unless state sync has finished first and its copy is to be kept.
  if (!rebaseState.keepsCopy || !hasFullState(store)) await base.publish(target)
}

/** Checks whether the store has completed state sync. */
function hasFullState(store: ChunkFetcherDeps['store']): boolean {
  const copied = withView(store, (view) => view.stateSyncMarker())
  return copied !== undefined && isEnd(copied.next)
}

/** Deletes all local manifests and chunks, except those of `kept`. */
async function keepOnly(kept: readonly Manifest[], base: Repository): Promise<void> {
  for (const { file } of await base.first.list('manifests'))
    if (!kept.some(({ id }) => id === file)) await base.first.remove(manifestName(file))
  await removeUnusedChunks(base, kept.flatMap(localBlobsOf))
}
