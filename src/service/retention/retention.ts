/**
 * Remembers what a replica was told to keep: its state history, its block history and its trie. Pruned history
 * may exist nowhere else, so only an explicit option narrows it. An absent option keeps the recorded value, and
 * only a new store gets the default.
 *
 * The record is a file beside the store, so that it also holds for the store that replaces a damaged one. A store
 * without a record, such as one of an earlier release, keeps whatever it has beyond the defaults, and the disk does not
 * limit its history.
 */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { Logger } from '#base/io/logger.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { readCheckedFile } from '#base/io/node/disk/small-file.ts'
import { encodeChecked } from '#base/io/storage/checked-file.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import type { Horizon } from '#base/lib/options.ts'
import { parseHorizon } from '#base/lib/units.ts'
import { type BackfillOptions, defaultBlockWindow } from '#replica/backfill/options.ts'
import { type ReplicaOptions, replicaOptions } from '#replica/rpc/options.ts'
import { blocksToPrune } from '#replica/sync/follow/block-history.ts'
import type { Shortage } from '#replica/sync/follow/disk-share.ts'
import { oldestRetained } from '#replica/sync/follow/state-history.ts'
import { sizeLimitOf } from '#store/sealed/window.ts'
import { bytesOf } from '#store/chunks/manifest.ts'
import { formatValue } from '#service/options/format.ts'
import { isGiven, type Origin } from '#service/options/parse.ts'
import { allowImport, forbidImport, proposeImport } from '#service/snapshot/sealed-history.ts'
import { type Store, withView } from '#store/store.ts'

const RETENTION_FILE = 'retention'
/** The share by which a store may exceed its window merely because pruning lags. */
const PRUNING_LAG_SHARE = 0.02
const ALL: Horizon = { kind: 'all' }
const DEFAULT_STATE_WINDOW = parseHorizon(replicaOptions.horizon.default) as Horizon
const HISTORY_OPTIONS = [
  ['stateHistory', '--state-history'],
  ['blockHistory', '--block-history'],
] as const

/** What a replica keeps. This is also the content of the record. */
export interface Retention {
  readonly stateHistory: Horizon
  readonly blockHistory: Horizon
  /** True if `blockHistory` was set, and is therefore also backfilled. */
  readonly backfills: boolean
  /** Set if `blockHistory` is a default that yields to the disk (disk-share.ts). The records of older stores lack it. */
  readonly fitsDisk?: true
  /** For how long such a history has been larger than the free space. */
  readonly shortageMs?: number
  readonly trie: boolean
}

/** The part of the retention that options have set. */
export interface GivenRetention {
  readonly givenRetention: Partial<Retention>
}

type History = (typeof HISTORY_OPTIONS)[number][0]
type RetentionOptions = Pick<ReplicaOptions, 'horizon' | 'trie'> & BackfillOptions

/** A data directory, and the kind of replica that runs in it. */
interface Directory {
  readonly dataPath: string
  readonly serve: string
  readonly isOnDemand?: true
  readonly isLocalStore?: true
}

/**
 * Fills the absent options from the record. `givenRetention` is what the operator has set, which `settleRetention`
 * needs once the store is open.
 */
export function recallRetention(
  options: RetentionOptions & Directory,
  origins: Readonly<Record<'horizon' | 'trie', Origin>>,
  log: Logger,
): RetentionOptions & GivenRetention {
  const given: Partial<Retention> = {
    ...(isGiven(origins.horizon) && { stateHistory: options.horizon }),
    ...(options.history && { blockHistory: options.history, backfills: true }),
    ...(isGiven(origins.trie) && { trie: options.trie }),
  }

  const known = { ...readRetention(options, log), ...given }
  return {
    horizon: known.stateHistory ?? options.horizon,
    history: known.backfills ? known.blockHistory : undefined,
    trie: known.trie ?? options.trie,
    givenRetention: given,
  }
}

/**
 * Decides what the open store keeps, records that, and logs every narrowing. Call it before anything is pruned.
 *
 * @throws Fault disk/not-writable, disk/full, disk/failed
 */
export async function settleRetention(
  { givenRetention: given, ...directory }: Directory & GivenRetention,
  { store, log }: { readonly store: Store; readonly log: Logger },
): Promise<Retention> {
  const recorded = readRetention(directory, log)
  const isNew = store.identity() === undefined
  const retention = { ...(recorded ?? inferRetention(directory, store, { isNew })), ...given }
  if (given.blockHistory !== undefined) delete retention.fitsDisk

  for (const [history, option] of HISTORY_OPTIONS) {
    const from = recorded?.[history]
    const to = retention[history]
    const isNarrowed = from ? mayPruneMore(from, to) : wouldShorten(store, history, to)
    const fields = { option, from: from && describe(from), to: describe(to) }

    if (isNarrowed) log.warn('narrowing the history: what lies outside it is deleted', fields)
    if (to.kind === 'all' && given[history] === undefined)
      log.info('this store keeps all of its history: set the option to limit its size', { option })
  }

  // A window that the operator has just chosen or widened may start an import. One that an older store had may not.
  const window = given.stateHistory
  if (window !== undefined && !directory.isLocalStore && kindOf(directory) === 'all') {
    if (isDefaultStateWindow(window)) {
      if (recorded && !isDefaultStateWindow(recorded.stateHistory)) await forbidImport(directory)
    } else if (recorded && mayPruneMore(window, recorded.stateHistory)) {
      await allowImport(directory)
    } else if (isNew && !recorded) {
      await proposeImport(directory)
    }
  }

  if (!isDeepStrictEqual(retention, recorded)) await writeRetention(directory, retention)
  return retention
}

/**
 * Records the retention of a store that has just been restored, unless its directory has a record. It keeps what the
 * snapshot had beyond the defaults, and otherwise counts as new.
 *
 * @throws Fault disk/not-writable, disk/full, disk/failed
 */
export async function recordRestoredRetention(dataPath: string, store: Store, log: Logger): Promise<void> {
  const directory = { dataPath, serve: 'all' }
  if (readCheckedFile(join(dataPath, RETENTION_FILE), log) === undefined)
    return writeRetention(directory, inferRetention(directory, store, { isNew: true }))

  // Begin the wait for space again, because the old store may take some of it until the operator deletes it.
  const recorded = readRetention(directory, log)
  if (recorded?.shortageMs) await writeRetention(directory, { ...recorded, shortageMs: 0 })
}

/** Reads the record. Returns undefined if it is missing, damaged, or was written for another kind of replica. */
export function readRetention(directory: Directory, log: Logger): Retention | undefined {
  const text = readCheckedFile(join(directory.dataPath, RETENTION_FILE), log)
  if (text === undefined) return undefined

  const { kind, ...retention } = JSON.parse(text) as Retention & { readonly kind: string }
  return kind === kindOf(directory) ? retention : undefined
}

/** Replaces the record. @throws Fault disk/not-writable, disk/full, disk/failed */
export function writeRetention(directory: Directory, retention: Retention): Promise<void> {
  const text = JSON.stringify({ kind: kindOf(directory), ...retention })
  return createDisk(directory.dataPath, floorOf('metadata')).replace(RETENTION_FILE, encodeChecked(text))
}

/** Keeps the duration of a shortage of disk space in the record. */
export function recordedShortage(directory: Directory, retention: Retention, log: Logger): Shortage {
  let written = Promise.resolve()

  return {
    lastedMs: retention.shortageMs ?? 0,
    record(shortageMs) {
      written = written
        .then(() => writeRetention(directory, { ...retention, shortageMs }))
        .catch((error) => log.warn('cannot record for how long the disk has been short of space', { error }))
      return written
    },
  }
}

function kindOf({ serve, isOnDemand }: Directory): string {
  return isOnDemand ? 'on-demand' : serve
}

/** Returns the defaults, except that a history which they would shorten is kept whole, and so is a trie. */
function inferRetention(
  { serve }: Directory,
  store: Store,
  { isNew }: { readonly isNew: boolean },
): Retention {
  const orAll = (history: History, window: Horizon): Horizon =>
    wouldShorten(store, history, window) ? ALL : window
  const blockHistory = orAll('blockHistory', defaultBlockWindow(serve, store))

  return {
    stateHistory: orAll('stateHistory', DEFAULT_STATE_WINDOW),
    blockHistory,
    ...(isNew && blockHistory.kind !== 'all' && { fitsDisk: true }),
    backfills: false,
    trie: store.trieStatus().kind !== 'none',
  }
}

/** Checks whether the store has more of a history than `window` allows, and than lagging pruning explains. */
function wouldShorten(store: Store, history: History, window: Horizon): boolean {
  if (store.identity() === undefined) return false

  return withView(store, (stored) => {
    // Leave the oldest sealed segment out, because it is kept until all of it has left the window.
    const [oldestSegment, ...segments] = stored.sealedChain()
    const sealedFrom = Math.max(stored.sealed?.from ?? Infinity, oldestSegment?.last.number ?? Infinity)
    const view = { ...stored, historyFrom: Math.min(stored.historyFrom, sealedFrom) }
    const head = view.heads.head.number
    // A store that is starting over has no blocks to measure.
    if (view.chainFrom > head) return false

    const isState = history === 'stateHistory'
    const oldest = isState ? view.historyFrom : view.chainFrom
    const kept = isState
      ? oldestRetained(window, view, store.historyBytes)
      : (blocksToPrune(window, view, store) ?? oldest)
    const bytes = isState ? store.historyBytes() + bytesOf(segments) : store.blockBytes()
    const bytesMax = sizeLimitOf(window) ?? Number.POSITIVE_INFINITY

    return kept - oldest > PRUNING_LAG_SHARE * (head - oldest) || bytes > (1 + PRUNING_LAG_SHARE) * bytesMax
  })
}

export function isDefaultStateWindow(window: Horizon): boolean {
  return isDeepStrictEqual(window, DEFAULT_STATE_WINDOW)
}

/** Checks whether `to` has a bound that `from` lacks, or a tighter one. */
function mayPruneMore(from: Horizon, to: Horizon): boolean {
  const bounds = (horizon: Horizon): readonly (number | undefined)[] => [
    horizon.kind === 'blocks' ? horizon.blocks : undefined,
    horizon.kind === 'time' ? horizon.seconds : undefined,
    sizeLimitOf(horizon),
  ]
  const earlier = bounds(from)
  return bounds(to).some(
    (bound, i) => bound !== undefined && bound < (earlier[i] ?? Number.POSITIVE_INFINITY),
  )
}

function describe(horizon: Horizon): string {
  return formatValue(replicaOptions.horizon, horizon)
}
