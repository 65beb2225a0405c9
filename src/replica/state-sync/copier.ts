/**
 * The state syncer: downloads the state that predates the feed, in the background while the replica serves
 * requests. It is the only writer of the synced state (store/base-state/copy.ts).
 *
 * It fetches ranges in key order from one source. After any Fault it resumes at the stored cursor with the
 * next source, so a kill or a lost connection costs one range.
 *
 * Invariant: a range is stored only after its bytecode, and only if the block at which it was read is
 * canonical in this store.
 */
import { describeBlock } from '#chain/block/block-ref.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { type Hex, toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { firstOf } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Meter } from '#io/meter.ts'
import { type KeyValue, reading } from '#io/storage/key-value.ts'
import { addCodes, addRange, beginCopy, hasCode } from '#store/base-state/copy.ts'
import { type CopyMark, readMark } from '#store/base-state/copy-mark.ts'
import { FIRST_KEY, isEnd, type Range } from '#store/base-state/entries.ts'
import { OVERLAY } from '#store/base-state/overlay.ts'
import { codeHashIn } from '#store/rows/rows.ts'
import { inSnapshot, type Store } from '#store/store.ts'
import { keepJoinPoints } from './serve/join-points.ts'
import { CODES_MAX, SYNC_BACKOFF_MAX_MS } from './limits.ts'
import type { CopyOptions } from './options.ts'
import { createProgress, type Progress } from './progress.ts'
import type { OpenSource, Source } from './source.ts'
import { notNow, requireApplied } from './steady.ts'
import type { Board } from '#store/progress/shared-status.ts'

const RETRY_MS_MIN = 250
/** Members start in any order, so failures are reported only after they have lasted this long. */
const QUIET_MS = 15_000
const LOOK_EVERY_MS = 1_000

export interface CopierParts {
  /** Must have caught up with its feed. It reads the synced state from `copy`. */
  readonly store: Pick<Store, 'snapshot'>
  /** The database of the synced state. */
  readonly copy: KeyValue
  readonly sources: readonly OpenSource[]
  /** Download progress of a snapshot's chunks. A store that is based on a snapshot needs no state sync. */
  readonly fetched?: Board['base']
  /** @throws Fault if the disk of the synced state has too little free space for a range */
  readonly requireRoom: () => void
  /** Called with the reason when the sources keep failing, and with undefined when one works again. */
  readonly onStalled: (reason: string | undefined) => void
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
}

/** Runs state sync, and then keeps a join point up to date. Throws the signal's reason when it is aborted. */
export async function runCopier(
  { joinEveryMs }: Pick<CopyOptions, 'joinEveryMs'>,
  parts: CopierParts,
  signal: AbortSignal,
): Promise<never> {
  const { sources, clock, log } = parts
  const progress = createProgress(parts)
  const keepJoinPoint = keepJoinPoints(joinEveryMs, parts)
  let failures = 0
  let failingSinceMs = 0
  const succeeded = (): void => {
    failures = 0
    parts.onStalled(undefined)
  }
  for (let turn = 0; ; turn++) {
    while (sources.length === 0 || inSnapshot(parts.store, (snapshot) => snapshot.baseMark())) {
      progress.showChunks(parts.fetched?.())
      succeeded()
      await clock.sleep(RETRY_MS_MIN, signal)
    }
    const attempt = new AbortController()
    try {
      const mark = fittingMark(parts)
      progress.show(mark)
      if (isEnd(mark.next)) {
        dropOverlay(parts.copy)
        keepJoinPoint()
        succeeded()
      } else {
        const open = sources[turn % sources.length] as OpenSource
        await copyFrom(await open(firstOf(signal, attempt.signal)), mark, { ...parts, progress, succeeded })
      }
    } catch (thrown) {
      if (signal.aborted || !(thrown instanceof Fault)) throw thrown
      log.debug('state sync attempt failed', { code: thrown.code, reason: thrown.message })
      if (++failures === 1) failingSinceMs = clock.nowMs()
      if (clock.nowMs() - failingSinceMs >= QUIET_MS) parts.onStalled(thrown.message)
      progress.interrupted()
    } finally {
      attempt.abort()
    }
    const retryMs = Math.min(
      SYNC_BACKOFF_MAX_MS,
      RETRY_MS_MIN * 2 ** Math.floor((failures - 1) / sources.length),
    )
    await clock.sleep(failures === 0 ? LOOK_EVERY_MS : retryMs, signal)
  }
}

/**
 * Returns the sync cursor that is valid for the store. Discards synced state that can never become valid.
 * @throws Fault state-sync/not-ready
 */
function fittingMark({ store, copy, log }: CopierParts): CopyMark {
  const { fitting, first, head } = inSnapshot(store, (snapshot) => {
    if (snapshot.catchingUpTo !== undefined)
      throw notNow('store is in the middle of a multi-transaction commit')
    if (snapshot.baseMark() !== undefined) throw notNow('store is based on a snapshot')
    return { fitting: snapshot.copied(), first: snapshot.first(), head: snapshot.heads.head }
  })
  if (fitting !== undefined) return fitting
  const old = reading(copy, readMark)
  if (old === undefined) log.info('starting state sync')
  else if (first.number > old.since.number)
    log.warn('store was reset to a newer block: restarting state sync', {
      block: describeBlock(first),
    })
  else if (head.number >= old.readAt.number)
    log.warn('state was synced at a block that is no longer canonical: restarting state sync', {
      block: describeBlock(old.readAt),
    })
  else
    throw notNow(
      `state was synced at block ${old.readAt.number}, but the store is only at block ${head.number}`,
    )
  return beginCopy(copy, first)
}

/** Downloads ranges from one source until the state is complete or the source has nothing new. */
async function copyFrom(
  source: Source,
  mark: CopyMark,
  parts: CopierParts & { readonly progress: Progress; readonly succeeded: () => void },
): Promise<void> {
  const { store, copy, progress } = parts
  const preparing = (): void => {
    parts.requireRoom()
    parts.succeeded()
    progress.preparing()
  }
  progress.resume()
  for (let { next } = mark; !isEnd(next); ) {
    const from = next
    await progress.survey(source, from)
    for await (const { readAt, ...range } of source.ranges(from, preparing)) {
      parts.requireRoom()
      await fetchCodes(range, source, copy)
      requireApplied(store, readAt)
      const secondsLeft = progress.estimate(range)
      addRange(copy, range, { readAt, secondsLeft })
      progress.added(range, { source: source.name, secondsLeft })
      parts.succeeded()
      next = range.to
    }
    if (next === from) return
  }
}

/** Clears the overlay. Once state sync is complete, all its rows have been merged. */
function dropOverlay(copy: KeyValue): void {
  if (reading(copy, (tx) => tx.seek(OVERLAY, FIRST_KEY) !== undefined)) copy.clear(OVERLAY)
}

async function fetchCodes({ entries }: Range, source: Source, copy: KeyValue): Promise<void> {
  const wanted = new Map<Hex, Uint8Array>()
  reading(copy, (tx) => {
    for (const { slot, value } of entries) {
      const hash = slot.length === 0 ? codeHashIn(value) : undefined
      if (hash !== undefined && !hasCode(tx, hash)) wanted.set(toHex(hash), hash)
    }
  })
  while (wanted.size > 0) {
    const given = await source.codes([...wanted.values()].slice(0, CODES_MAX))
    const codes = given.filter((code) => wanted.delete(toHex(keccak256(code))))
    if (codes.length === 0)
      throw new Fault(
        'state-sync/no-code',
        `${source.name} did not return the bytecode with hash ${wanted.keys().next().value}`,
      )
    addCodes(copy, codes)
  }
}
