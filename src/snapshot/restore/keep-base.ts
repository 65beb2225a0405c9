/**
 * The chunk fetcher: maintains a replica's local directory of snapshot chunks. It completes and repairs the
 * store's base snapshot, downloads a newer one to rebase onto, and deletes the rest. The newer snapshot's
 * manifest is written last, which signals to the applier that it is complete (fold.ts).
 */
import { describeBlock } from '#chain/block/block-ref.ts'
import { Fault, faultCode } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import { removeOtherChunks } from '#snapshot/repository/prune.ts'
import { noting, type Repository } from '#snapshot/repository/repository.ts'
import { isEnd } from '#store/base-state/entries.ts'
import { blobsOf, chunkName, type Manifest, manifestName } from '#store/chunks/manifest.ts'
import type { Board } from '#store/progress/shared-status.ts'
import { inSnapshot, type Store } from '#store/store.ts'
import { fetchChunks } from './fetch.ts'
import { canFoldInto } from './fold.ts'

const LOOK_EVERY_MS = 250
const RETRY_MS = 5_000
/** This long after a rebase, no reader uses the old snapshot any more. */
const READERS_GONE_MS = 5_000

export interface BaseParts {
  readonly store: Pick<Store, 'snapshot'>
  readonly repository: Repository
  readonly base: Repository
  /**
   * Names of objects that readers found missing or damaged. The fetcher removes each name once it is handled.
   */
  readonly wanted: Set<string>
  readonly board: Pick<Board, 'setBase'>
  /** Called with the reason when chunks cannot be fetched, and with undefined when they can. */
  readonly onStalled: (reason: string | undefined) => void
  readonly clock: Clock
  readonly log: Logger
}

interface Folding {
  /** If set, a store that has completed state sync fetches no snapshot. */
  readonly keepsCopy: boolean
  /**
   * A partly downloaded snapshot. Its chunks are kept while no location offers it, because its server may
   * return.
   */
  begun?: Manifest | undefined
}

/**
 * Keeps the store's base snapshot complete and intact, and checks for a newer one every `rebaseIntervalMs`.
 * Reports Faults to `onStalled` and retries.
 * @throws the signal's reason when it is aborted
 */
export async function keepBase(
  { rebaseIntervalMs, keepsCopy }: { readonly rebaseIntervalMs: number; readonly keepsCopy: boolean },
  parts: BaseParts,
  signal: AbortSignal,
): Promise<never> {
  const { store, clock, wanted } = parts
  const folding: Folding = { keepsCopy }
  let [lastId, wholeId]: (string | undefined)[] = []
  for (let lookAtMs = clock.nowMs(); ; ) {
    const id = inSnapshot(store, (view) => view.baseMark()?.id)
    if (id !== lastId) lookAtMs = clock.nowMs() + READERS_GONE_MS
    lastId = id
    const faults: Fault[] = []
    if (id === undefined) parts.board.setBase(undefined)
    else if (id !== wholeId || wanted.size > 0) {
      await noting(faults, complete(id, parts, signal))
      if (faults.length === 0 && id !== wholeId)
        parts.log.info('downloaded all chunks of the snapshot', { snapshot: id })
      wholeId = faults.length === 0 ? id : undefined
    }
    if (clock.nowMs() >= lookAtMs) {
      await noting(faults, prepareFold({ id, folding }, parts, signal))
      if (faults.length === 0) lookAtMs = clock.nowMs() + rebaseIntervalMs
    }
    signal.throwIfAborted()
    parts.onStalled(faults.find(({ code }) => code !== 'snapshot/moved')?.message)
    await clock.sleep(faults.length === 0 ? LOOK_EVERY_MS : RETRY_MS, signal)
  }
}

async function complete(id: string, parts: BaseParts, signal: AbortSignal): Promise<void> {
  const { base, repository, board, clock } = parts
  const manifest =
    (await noting([], base.manifest('manifests', id))) ??
    (await base.publish('manifests', await repository.manifest('manifests', id)))
  const [unmended] = await mendDamaged(manifest, parts)
  let start: { readonly share: number; readonly atMs: number } | undefined
  const step = async (_: string, share: number): Promise<void> => {
    signal.throwIfAborted()
    if (inSnapshot(parts.store, (view) => view.baseMark()?.id) !== id)
      throw new Fault('snapshot/moved', 'store is no longer based on this snapshot')
    start ??= { share, atMs: clock.nowMs() }
    const leftMs =
      share > start.share ? ((clock.nowMs() - start.atMs) * (1 - share)) / (share - start.share) : 0
    board.setBase({ permille: Math.floor(1_000 * share), secondsLeft: Math.ceil(leftMs / 1_000) })
  }
  await fetchChunks(manifest, { ...parts, step })
  board.setBase({ permille: 1_000, secondsLeft: 0 })
  if (unmended !== undefined) throw unmended
}

/**
 * Fetches damaged chunks again. Afterwards `wanted` has only the snapshot's chunks that are missing or could
 * not be repaired.
 */
async function mendDamaged(
  manifest: Manifest,
  { base, repository, wanted, log }: BaseParts,
): Promise<Fault[]> {
  const faults: Fault[] = []
  const isThere = await base.stock()
  const blobs = new Map(blobsOf(manifest).map((blob) => [chunkName(blob.hash), blob]))
  for (const name of Array.from(wanted)) {
    const blob = blobs.get(name)
    if (blob !== undefined && !isThere(blob)) continue
    // Do not delete it first: until an intact copy arrives, its other pages can still be read.
    if (blob !== undefined && (await noting([], base.get(blob))) === undefined) {
      const good = await noting(faults, repository.get(blob))
      if (good === undefined) continue
      await base.first.put(name, good)
      log.warn('replaced a damaged chunk: check this disk', { chunk: blob.hash })
    }
    wanted.delete(name)
  }
  return faults
}

async function prepareFold(
  { id, folding }: { readonly id: string | undefined; readonly folding: Folding },
  parts: BaseParts,
  signal: AbortSignal,
): Promise<void> {
  const { store, base, repository } = parts
  const stays = folding.keepsCopy && hasWholeCopy(store)
  const own = await base.list('manifests')
  const offered = stays ? { found: [], faults: [] } : await repository.list('manifests')
  const now = inSnapshot(store, (view) => ({
    isSteady: view.baseMark()?.id === id && view.catchingUpTo === undefined,
    next: [...own.found, ...offered.found].find((one) => canFoldInto(one, view)),
    isBegunOfUse: !stays && folding.begun !== undefined && canFoldInto(folding.begun, view),
  }))
  const { next } = now
  const current = own.found.filter((one) => one.id === id)
  const away = offered.faults.find((fault) => faultCode(fault) === 'snapshot/storage')
  if (next === undefined && away !== undefined) throw away
  if (!now.isSteady) return
  const kept = (folding.begun = next ?? (now.isBegunOfUse ? folding.begun : undefined))
  // Without its manifest, the chunks of the base snapshot cannot be distinguished from the others.
  if (id === undefined || current.length > 0) await keepOnly([...current, ...(kept ? [kept] : [])], base)
  if (next === undefined || own.found.includes(next)) return
  parts.log.info('fetching a newer snapshot', { snapshot: next.id, block: describeBlock(next.block) })
  await fetchChunks(next, { ...parts, step: async () => signal.throwIfAborted() })
  if (!folding.keepsCopy || !hasWholeCopy(store)) await base.publish('manifests', next)
}

function hasWholeCopy(store: BaseParts['store']): boolean {
  const copied = inSnapshot(store, (view) => view.copied())
  return copied !== undefined && isEnd(copied.next)
}

async function keepOnly(kept: readonly Manifest[], base: Repository): Promise<void> {
  for (const { file } of await base.first.list('manifests'))
    if (!kept.some(({ id }) => id === file)) await base.first.remove(manifestName(file))
  await removeOtherChunks(base, kept.flatMap(blobsOf))
}
