/**
 * The status that a replica's applier shares with its RPC threads, and the messages between them. The status
 * lives in a SharedArrayBuffer that the main thread creates, and any thread may read it at any time.
 *
 * Correctness depends on the commit sequence, which the applier increments *before* it commits. A reader
 * whose view has an older sequence can therefore detect that a newer commit may exist.
 */
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import {
  type ConditionCode,
  conditionBits,
  conditionsIn,
  HALTING_CONDITIONS,
  PUBLIC_CONDITIONS,
  notReadyReason,
} from '#base/telemetry/condition-table.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { SHARED_SETTINGS_BYTES, SharedSettings } from './shared-settings.ts'
import type { Rollbacks } from '#ethereum/chain/block/decided-head.ts'

/**
 * The index of each 64-bit field in the buffer. Optional numbers are mostly stored plus one, so that 0 means
 * not set.
 */
const FIELDS = {
  sequence: 0,
  announced: 1,
  applied: 2,
  feedEnd: 3,
  ready: 4,
  conditions: 5,
  silentSeconds: 6,
  feedFirst: 7,
  retention: 8,
  headAt: 9,
  stateSyncConditions: 10,
  historyPermille: 11,
  historySeconds: 12,
  indexUs: 13,
  forks: 14,
  basePermille: 15,
  baseSeconds: 16,
  heldFrom: 17,
  aheadNumber: 18,
  aheadUntil: 19,
  idleComputeThreads: 20,
  computeThreads: 21,
  trieConditions: 22,
  trieSeconds: 23,
  syncedStateOpen: 24,
  backfillConditions: 25,
  headRollback: 26,
  safeRollback: 27,
  repairConditions: 28,
  headRollbackFrom: 29,
  safeRollbackFrom: 30,
  rejoinFeedHead: 31,
  rejoinCommon: 32,
  hasStatePeer: 33,
  awaitsState: 34,
  rethPermille: 35,
  rethSeconds: 36,
  stagedFrom: 37,
  badBlock: 38,
  badProducerBytes: 39,
  stagedPermille: 40,
  stagedSeconds: 41,
  checkedFrom: 42,
  historyConditions: 43,
  historyBlocksFrom: 44,
  copyPermille: 45,
  importPermille: 46,
  importSeconds: 47,
  copySeconds: 48,
} as const
const FIELDS_BYTES = 8 * Object.keys(FIELDS).length
/** The space for the id of the master that published a bad frame. A longer id is truncated. */
const PRODUCER_BYTES = 256

/** The size of the shared buffer. */
export const SHARED_STATUS_BYTES = FIELDS_BYTES + PRODUCER_BYTES + SHARED_SETTINGS_BYTES

/** Accessors for the status of a replica, which all of its threads share. */
export interface SharedStatus {
  /** What the masters have announced about their nodes. */
  readonly settings: SharedSettings

  /** The sequence number of the newest commit, or of the one that is about to be made. */
  sequence(): number
  setSequence(sequence: number): void

  /**
   * The highest block number that a master has *announced*, by reporting it on the feed as its node's head,
   * and has not retracted. A request for a block up to this number waits for it.
   */
  announcedNumber(): number
  /** Sets the announced number according to the records that the applier has processed. */
  announce(number: number): void
  /**
   * Announces a block from the record at `position`, which the applier has not processed yet.
   * `announcedNumber` includes the block until that record is applied.
   */
  announceAhead(number: number, position: number): void

  /**
   * One past the last feed position whose effects are all in the store. It does not pass a record whose head
   * change is not committed yet.
   */
  applied(): number
  setApplied(position: number): void
  /**
   * When the store got its head, as Unix time in milliseconds (threads share no other clock). 0 before the
   * first head.
   */
  headAtMs(): number
  setHeadAtMs(wallMs: number): void
  /**
   * The feed positions at which fork choice last lowered the head and the safe block, and the highest numbers
   * from which it has lowered them. They are set before the commit that lowers either block.
   */
  rollbacks(): Rollbacks
  setRollbacks(rollbacks: Rollbacks): void
  rejoinProgress(): RejoinProgress
  setRejoinProgress(progress: RejoinProgress): void

  /** The end of the feed at startup, which is the target of catch-up. */
  feedEnd(): number
  setFeedEnd(position: number): void
  /** True once the replica has reached the end that the feed had at startup. */
  isReady(): boolean
  setReady(): void
  /**
   * True if the replica is not ready yet, or is starting over. Its head may then be old, or on a removed
   * branch.
   */
  isCatchingUp(): boolean

  /** The condition under which the replica has stopped following the feed. Cheap enough to read on every request. */
  haltedBy(): ConditionCode | undefined
  /**
   * True if two masters have derived different changes for a block, so that the state may be wrong. Cheap
   * enough to read on every request.
   */
  hasSuspectState(): boolean
  /** The replica's active conditions, as reported by its applier and by each of its background tasks. */
  conditions(): readonly ConditionCode[]
  /**
   * The active condition that responses report to callers in a header, if any. Cheap enough to read on every
   * request.
   */
  shownCondition(): ConditionCode | undefined

  /**
   * A counter that is incremented after each commit that changes the store's schedule of the chain's forks.
   */
  forksRevision(): number
  incrementForksRevision(): void

  setConditions(codes: readonly ConditionCode[]): void
  setStateSyncConditions(codes: readonly ConditionCode[]): void
  setTrieConditions(codes: readonly ConditionCode[]): void
  setBackfillConditions(codes: readonly ConditionCode[]): void
  setRepairConditions(codes: readonly ConditionCode[]): void
  setHistoryConditions(codes: readonly ConditionCode[]): void
  /** The frame that has caused the condition `replica/bad-frame`, if any. */
  badFrame(): BadFrame | undefined
  setBadFrame(frame: BadFrame | undefined): void

  /** Whole seconds since the last feed record was received. */
  silentSeconds(): number
  setSilentSeconds(seconds: number): void
  /** The feed's retention as last observed, or undefined before the first observation. */
  feedRetention(): FeedRetention | undefined
  setFeedRetention(retention: FeedRetention): void

  /**
   * The progress of backfill, which fetches the blocks from before the store's start block, or undefined if
   * there is none.
   */
  backfillProgress(): DownloadProgress | undefined
  setBackfillProgress(progress: DownloadProgress): void
  /**
   * How much of the snapshot that is the store's base state has been downloaded, or undefined if there is
   * none.
   */
  baseProgress(): DownloadProgress | undefined
  setBaseProgress(progress: DownloadProgress | undefined): void
  /** The progress of a copy from reth's database, or undefined unless the replica needs one and can read that file. */
  rethProgress(): DownloadProgress | undefined
  setRethProgress(progress: DownloadProgress | undefined): void
  /** The progress of a copy from other replicas, including its check, or undefined if none is staged. */
  stagedProgress(): DownloadProgress | undefined
  setStagedProgress(progress: DownloadProgress | undefined): void

  /** The progress of this replica's import of old state history, or undefined if it runs none. */
  importProgress(): DownloadProgress | undefined
  setImportProgress(progress: DownloadProgress | undefined): void
  /** The oldest block that the sealed state history needs in the store, or Infinity if it needs none. */
  historyBlocksFrom(): number
  setHistoryBlocksFrom(number: number | undefined): void
  /** Defined from the start until the replica lacks no state history that only one other member or snapshot has. */
  copyProgress(): DownloadProgress | undefined
  setCopyProgress(progress: DownloadProgress | undefined): void

  /** True if the replica lacks the full state, but has a source from which to get it. */
  awaitsState(): boolean
  setAwaitsState(awaits: boolean): void
  /**
   * True once the state sync thread has opened the database into which it downloads the full state, so that
   * other threads may open it too.
   */
  isSyncedStateOpen(): boolean
  setSyncedStateOpen(): void
  /** True if this replica lacks state, and a complete replica can supply its keys. */
  hasStatePeer(): boolean
  setHasStatePeer(has: boolean): void

  /** The estimated time until the state trie is built. 0 if unknown. */
  trieSecondsLeft(): number
  setTrieSecondsLeft(seconds: number): void

  /**
   * The oldest block whose state must not be pruned, because a snapshot is being taken of it, or the staged
   * state or the store's own is being checked against its root. Infinity if there is none.
   */
  pinnedFrom(): number
  setPinnedFrom(number: number | undefined): void
  setStagedFrom(number: number | undefined): void
  setCheckedFrom(number: number | undefined): void

  /** Mean time to index the logs of one block, in microseconds. 0 if unknown. */
  indexUs(): number
  setIndexUs(us: number): void

  /**
   * True if a compute thread is probably idle. The compute queue sets the count of idle threads, and an RPC
   * thread lowers it with `takeIdleComputeThread` for each call that it is about to offload.
   */
  hasIdleComputeThread(): boolean
  takeIdleComputeThread(): void
  /** The number of compute threads that are running, busy or not. */
  computeThreads(): number
  setComputeThreads(idle: number, all: number): void
}

/** A frame that has failed verification. */
export interface BadFrame {
  readonly number: number
  /**
   * The id of the master that published the frame. It may be unknown, because fork choice keeps it only for
   * recent blocks.
   */
  readonly producer?: string | undefined
}

/**
 * How far a store has compared its chain with a feed that has lost its newest records
 * (replica/sync/follow/rejoin.ts).
 */
export interface RejoinProgress {
  /** The number of the feed's head, as far as the store has read. */
  readonly feedHead: number
  /** The number of the highest block after which the store and the feed have the same state. */
  readonly common: number
}

export const NO_REJOIN_PROGRESS: RejoinProgress = { feedHead: -1, common: -1 }

/** The downloads whose progress is shared. Each has two fields. */
type Download = 'history' | 'base' | 'reth' | 'staged' | 'import' | 'copy'

/** The completed share of a download in thousandths, and its estimated remaining time. */
interface DownloadProgress {
  readonly permille: number
  readonly secondsLeft: number
}

/**
 * Explains why the replica is not ready.
 *
 * @returns the body of the 503 response of `/ready`, or undefined if the replica is ready
 */
export function replicaNotReadyReason(
  sharedStatus: SharedStatus,
  { draining, opened }: { readonly draining: boolean; readonly opened: boolean },
): string | undefined {
  if (draining) return 'this replica is draining: it will exit after serving its pending requests'
  const isCaughtUp = opened && sharedStatus.isReady()
  return notReadyReason(
    isCaughtUp ? sharedStatus.conditions() : [...sharedStatus.conditions(), 'replica/catching-up'],
  )
}

/** Describes the replica's health for the cluster's status. */
export function describeReplica(sharedStatus: SharedStatus, { draining }: { readonly draining: boolean }) {
  const conditions = [...sharedStatus.conditions()]
  if (!sharedStatus.isReady()) conditions.push('replica/catching-up')

  return {
    conditions,
    notReadyReason: replicaNotReadyReason(sharedStatus, { draining, opened: true }),
    badFrame: sharedStatus.badFrame(),
  }
}

/**
 * Reports whether the replica's base snapshot may not be passed to other replicas, because the trie that was
 * built from its state does not match the state root.
 */
export function hasWrongBase(sharedStatus: SharedStatus): boolean {
  return sharedStatus.conditions().includes('trie/mismatch')
}

/** What the feed still retains, relative to the store's position. */
export interface FeedRetention {
  /** The feed's first retained position. */
  readonly first: number
  /**
   * How long the feed would keep the records that the store needs if the replica stopped now. Undefined if
   * unknown; Infinity if the feed has dropped nothing.
   */
  readonly seconds: number | undefined
}

const SHOWN_BITS = conditionBits(PUBLIC_CONDITIONS)
const HALTING_BITS = conditionBits(HALTING_CONDITIONS)
const CATCHING_UP_BIT = conditionBits(['replica/catching-up'])
const MASTERS_DIFFER_BIT = conditionBits(['feed/masters-differ'])

/**
 * The encoding of the `retention` field. 0 means not set, and a number of seconds is stored plus
 * `RETENTION_SECONDS`.
 */
const RETENTION_UNKNOWN = 1
const RETENTION_UNLIMITED = 2
const RETENTION_SECONDS = 3

function encodeRetention(seconds: number | undefined): number {
  if (seconds === undefined) return RETENTION_UNKNOWN
  if (seconds === Number.POSITIVE_INFINITY) return RETENTION_UNLIMITED
  return RETENTION_SECONDS + Math.floor(seconds)
}

function decodeRetention(retention: number): number | undefined {
  if (retention === RETENTION_UNKNOWN) return undefined
  if (retention === RETENTION_UNLIMITED) return Number.POSITIVE_INFINITY
  return retention - RETENTION_SECONDS
}

/** The highest estimate of a remaining time, because the link to a gateway encodes it in four bytes. */
const SECONDS_LEFT_MAX = 0xffff_ffff

/**
 * Creates a view of the shared status in `buffer`, which must have `SHARED_STATUS_BYTES` bytes. All fields
 * are read and written atomically.
 */
export function createSharedStatus(buffer: SharedArrayBuffer): SharedStatus {
  const numbers = new BigInt64Array(buffer)
  const producerBytes = new Uint8Array(buffer, FIELDS_BYTES, PRODUCER_BYTES)

  const load = (field: keyof typeof FIELDS): bigint => Atomics.load(numbers, FIELDS[field])
  const get = (field: keyof typeof FIELDS): number => Number(load(field))
  const set = (field: keyof typeof FIELDS, value: number | bigint): void => {
    Atomics.store(numbers, FIELDS[field], BigInt(value))
  }

  const conditions = (): readonly ConditionCode[] =>
    conditionsIn(
      load('conditions') |
        load('stateSyncConditions') |
        load('trieConditions') |
        load('backfillConditions') |
        load('repairConditions') |
        load('historyConditions'),
    )
  const firstCondition = (among: bigint): ConditionCode | undefined => {
    const bits = load('conditions') & among
    return bits === 0n ? undefined : conditionsIn(bits)[0]
  }

  /** Reads the progress of a download, whose share is stored plus one. */
  const getProgress = (download: Download): DownloadProgress | undefined => {
    const permille = get(`${download}Permille`) - 1
    return permille < 0 ? undefined : { permille, secondsLeft: get(`${download}Seconds`) }
  }
  const setProgress = (
    download: Download,
    { permille, secondsLeft } = { permille: -1, secondsLeft: 0 },
  ): void => {
    set(`${download}Seconds`, Math.min(secondsLeft, SECONDS_LEFT_MAX))
    set(`${download}Permille`, permille + 1)
  }

  /** Reads a block number that is stored plus one. Returns Infinity if it is not set. */
  const pinned = (field: keyof typeof FIELDS): number => (get(field) || Number.POSITIVE_INFINITY) - 1
  /** Returns the number from `announceAhead` while its record is not applied, and otherwise 0. */
  const ahead = (): number => (get('applied') < get('aheadUntil') ? get('aheadNumber') : 0)

  return {
    settings: new SharedSettings(buffer, FIELDS_BYTES + PRODUCER_BYTES),
    sequence: () => get('sequence'),
    setSequence: (sequence) => set('sequence', sequence),
    announcedNumber: () => Math.max(ahead(), get('announced')),
    announce: (number) => set('announced', number),
    announceAhead(number, position) {
      set('aheadNumber', Math.max(number, ahead()))
      set('aheadUntil', position + 1)
    },
    applied: () => get('applied'),
    setApplied: (position) => set('applied', position),
    rollbacks: () => ({
      head: get('headRollback'),
      safe: get('safeRollback'),
      headFrom: get('headRollbackFrom'),
      safeFrom: get('safeRollbackFrom'),
    }),
    setRollbacks({ head, safe, headFrom, safeFrom }) {
      set('headRollbackFrom', headFrom)
      set('safeRollbackFrom', safeFrom)
      set('headRollback', head)
      set('safeRollback', safe)
    },
    rejoinProgress: () => ({ feedHead: get('rejoinFeedHead') - 1, common: get('rejoinCommon') - 1 }),
    setRejoinProgress({ feedHead, common }) {
      // Write `common` first, so that it is never older than the feed head that is read with it.
      set('rejoinCommon', common + 1)
      set('rejoinFeedHead', feedHead + 1)
    },
    headAtMs: () => get('headAt'),
    setHeadAtMs: (wallMs) => set('headAt', Math.floor(wallMs)),
    feedEnd: () => get('feedEnd'),
    setFeedEnd: (position) => set('feedEnd', position),
    isReady: () => get('ready') === 1,
    setReady: () => set('ready', 1),
    isCatchingUp: () => get('ready') === 0 || (load('conditions') & CATCHING_UP_BIT) !== 0n,
    haltedBy: () => firstCondition(HALTING_BITS),
    hasSuspectState: () => (load('conditions') & MASTERS_DIFFER_BIT) !== 0n,
    conditions,
    shownCondition: () => firstCondition(SHOWN_BITS),
    forksRevision: () => get('forks'),
    incrementForksRevision: () => set('forks', get('forks') + 1),
    setConditions: (codes) => set('conditions', conditionBits(codes)),
    setStateSyncConditions: (codes) => set('stateSyncConditions', conditionBits(codes)),
    setTrieConditions: (codes) => set('trieConditions', conditionBits(codes)),
    setBackfillConditions: (codes) => set('backfillConditions', conditionBits(codes)),
    setRepairConditions: (codes) => set('repairConditions', conditionBits(codes)),
    setHistoryConditions: (codes) => set('historyConditions', conditionBits(codes)),
    badFrame() {
      const number = get('badBlock') - 1
      if (number < 0) return undefined

      const producer = decodeUtf8Lossy(producerBytes.slice(0, get('badProducerBytes')))
      return { number, producer: producer || undefined }
    },
    setBadFrame(frame) {
      if (frame === undefined) return set('badBlock', 0)

      const bytes = utf8(frame.producer ?? '').subarray(0, PRODUCER_BYTES)
      producerBytes.set(bytes)
      set('badProducerBytes', bytes.length)
      // Write the block last, so that a reader which sees it also finds the master's id complete.
      set('badBlock', frame.number + 1)
    },
    silentSeconds: () => get('silentSeconds'),
    setSilentSeconds: (seconds) => set('silentSeconds', Math.floor(seconds)),
    backfillProgress: () => getProgress('history'),
    setBackfillProgress: (progress) => setProgress('history', progress),
    baseProgress: () => getProgress('base'),
    setBaseProgress: (progress) => setProgress('base', progress),
    rethProgress: () => getProgress('reth'),
    setRethProgress: (progress) => setProgress('reth', progress),
    stagedProgress: () => getProgress('staged'),
    setStagedProgress: (progress) => setProgress('staged', progress),
    importProgress: () => getProgress('import'),
    setImportProgress: (progress) => setProgress('import', progress),
    historyBlocksFrom: () => pinned('historyBlocksFrom'),
    setHistoryBlocksFrom: (number = -1) => set('historyBlocksFrom', number + 1),
    copyProgress: () => getProgress('copy'),
    setCopyProgress: (progress) => setProgress('copy', progress),
    awaitsState: () => get('awaitsState') === 1,
    setAwaitsState: (awaits) => set('awaitsState', Number(awaits)),
    isSyncedStateOpen: () => get('syncedStateOpen') === 1,
    setSyncedStateOpen: () => set('syncedStateOpen', 1),
    hasStatePeer: () => get('hasStatePeer') === 1,
    setHasStatePeer: (has) => set('hasStatePeer', Number(has)),
    trieSecondsLeft: () => get('trieSeconds'),
    setTrieSecondsLeft: (seconds) => set('trieSeconds', Math.min(Math.ceil(seconds), SECONDS_LEFT_MAX)),
    pinnedFrom: () => Math.min(pinned('heldFrom'), pinned('stagedFrom'), pinned('checkedFrom')),
    setPinnedFrom: (number = -1) => set('heldFrom', number + 1),
    setStagedFrom: (number = -1) => set('stagedFrom', number + 1),
    setCheckedFrom: (number = -1) => set('checkedFrom', number + 1),
    indexUs: () => get('indexUs'),
    setIndexUs: (us) => set('indexUs', Math.round(us)),
    hasIdleComputeThread: () => get('idleComputeThreads') > 0,
    takeIdleComputeThread() {
      Atomics.sub(numbers, FIELDS.idleComputeThreads, 1n)
    },
    computeThreads: () => get('computeThreads'),
    setComputeThreads(idle, all) {
      set('idleComputeThreads', idle)
      set('computeThreads', all)
    },
    feedRetention() {
      const retention = get('retention')
      if (retention === 0) return undefined
      return { first: get('feedFirst'), seconds: decodeRetention(retention) }
    },
    setFeedRetention({ first, seconds }) {
      set('feedFirst', first)
      set('retention', encodeRetention(seconds))
    },
  }
}

/** Messages from the applier to the RPC threads. */
export type ApplierNotification =
  /** The store is open, and may have just been created. Views can be opened from now on. */
  | { readonly kind: 'opened' }
  /**
   * A commit, an announcement, readiness or a new position changed the shared status. `decided` has the
   * newest heads since the last notification, and `moves` has the blocks that they removed and added.
   */
  | {
      readonly kind: 'moved'
      readonly decided?: readonly HeadContext[]
      readonly moves?: readonly HeadMove[]
    }

/** The methods that the applier serves to the RPC threads. */
export interface ApplierMethods {
  /** Returns the position after the feed's last record, or undefined if the feed is not open. */
  feedEnd(): Promise<number | undefined>
}

/** The methods that an RPC thread serves to the applier. */
export interface RpcThreadMethods {
  update(notification: ApplierNotification): void
}

/** All RPC threads of a replica, as the applier sees them. */
export interface RpcThreads {
  post(notification: ApplierNotification): void
  serve(methods: ApplierMethods): void
}
