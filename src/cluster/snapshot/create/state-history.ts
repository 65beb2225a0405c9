/**
 * Adds the state history to a snapshot. The replica has sealed most of it, so only new chunks are uploaded. The blocks
 * from its last segment up to the snapshot's block are sealed here, so that the snapshot alone leaves no hole.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { SEALING_RECORD_VERSION } from '#cluster/net/versions.ts'
import { copySegment, putSealedSegment } from '#cluster/snapshot/repository/history.ts'
import type { Repository } from '#cluster/snapshot/repository/repository.ts'
import type { ProgressCallback } from '#cluster/snapshot/repository/verify.ts'
import type { Horizon } from '#base/lib/options.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { isOutsideLength, sizeLimitOf } from '#store/sealed/window.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import { bytesOf, type Manifest, type SealedSegment } from '#store/chunks/manifest.ts'
import { readSegment } from '#store/sealed/read-segment.ts'
import { chainBelow, topOf, uncovered } from '#store/sealed/segment.ts'
import { type Store, withView } from '#store/store.ts'
import { notReady, readForkChoiceState } from './pinned-block.ts'

/** The replica may merge or seal segments while they are read. Each new attempt keeps what was written before. */
const ATTEMPTS_MAX = 20
const RETRY_MS = 500
/** How long snapshots keep the window of a replica that takes no more of them. */
const WINDOW_MS = 30 * 86_400_000

export interface StateHistoryDeps {
  /** The replica's history. Without it, the snapshot has none. */
  readonly sealed?:
    | {
        /** Its store, opened with its base state. */
        readonly store: Pick<Store, 'view'>
        readonly repository: Repository
        readonly window: Horizon
      }
    | undefined
  readonly repository: Repository
  readonly isStored: (blob: Blob) => boolean
  readonly step: ProgressCallback
  readonly clock: Pick<Clock, 'sleep'>
  readonly log: Logger
}

/**
 * Writes the state history up to a finalized block, and returns its fields of the manifest. Returns undefined before the feed has
 * been upgraded, because release 0.4.0 would prune their chunks.
 *
 * @param previous the snapshot whose older segments are kept, because the replica may not have copied them yet
 * @throws Fault snapshot/*
 */
export async function writeStateHistory(
  { header, takenAtMs }: { readonly header: Header; readonly takenAtMs: number },
  previous: Manifest | undefined,
  deps: StateHistoryDeps,
): Promise<Pick<Manifest, 'stateHistory' | 'stateWindows'> | undefined> {
  const { sealed, clock } = deps
  if (sealed === undefined || withView(sealed.store, readForkChoiceState).schema < SEALING_RECORD_VERSION)
    return undefined

  const written = new Map<string, SealedSegment>()
  for (let attempt = 1; ; attempt++) {
    try {
      await writeOwn(header.number, written, { ...deps, sealed })
      break
    } catch (error) {
      if (faultCode(error) !== 'history/not-ready' && faultCode(error) !== 'snapshot/damaged') throw error
      if (attempt === ATTEMPTS_MAX) throw notReady(`its state history cannot be read: ${messageOf(error)}`)
      await clock.sleep(RETRY_MS)
    }
  }

  const all = uncovered([...written.values(), ...(previous?.stateHistory ?? [])])
  const isOther = (window: Horizon): boolean => JSON.stringify(window) !== JSON.stringify(sealed.window)
  const others = (previous?.stateWindows ?? []).filter(
    (one) => isOther(one.window) && takenAtMs - one.takenAtMs < WINDOW_MS,
  )
  const stateWindows = [...others, { window: sealed.window, takenAtMs }]

  const stateHistory = all.filter((segment, i) =>
    stateWindows.some(
      ({ window }) =>
        !isOutsideLength(segment, window, header) &&
        bytesOf(all.slice(i)) <= (sizeLimitOf(window) ?? Infinity),
    ),
  )
  return stateHistory.length > 0 ? { stateHistory, stateWindows } : undefined
}

/** Copies the replica's segments, and seals the blocks that they lack. Adds each to `written`, by its index's hash. */
async function writeOwn(
  number: number,
  written: Map<string, SealedSegment>,
  {
    sealed,
    repository,
    isStored,
    step,
    log,
  }: StateHistoryDeps & { sealed: NonNullable<StateHistoryDeps['sealed']> },
): Promise<void> {
  const { chain, ownFrom, generation, isVerified } = withView(sealed.store, (view) => ({
    chain: view.sealedChain().filter(({ first }) => first <= number),
    ownFrom: Math.max(view.prunedTo, view.repairedAt),
    generation: view.identity().generation,
    isVerified: view.isVerified(),
  }))

  for (const [i, segment] of chain.toReversed().entries()) {
    await step('writing state history', i / chain.length)
    if (!written.has(segment.index.hash))
      await copySegment(segment, { from: sealed.repository, to: repository, isStored })
    written.set(segment.index.hash, segment)
  }

  const next = (): number => {
    const reaching = chainBelow([...written.values()], ownFrom)
    return (reaching.length > 0 ? topOf(reaching) : ownFrom) + 1
  }
  if (!isVerified && next() <= number)
    return log.warn(
      'the snapshot lacks the newest state history, because the replica has not verified its state yet',
    )

  const slices = { isOver: () => true, pause: () => step('sealing state history', 0) }
  for (let first = next(); first <= number; first = next()) {
    const builder = await readSegment(sealed.store, { first, last: number }, slices)
    const segment = await putSealedSegment(builder.draft(generation), builder.rows(), { repository, slices })
    written.set(segment.index.hash, segment)
  }
}
