/**
 * The numbers and messages that a replica's applier and answer threads share. Any thread may read the numbers
 * at any time; they are in a SharedArrayBuffer that the composition root creates. Correctness depends on the
 * sequence, which the applier raises *before* it commits. A reader whose snapshot has an older sequence
 * therefore knows that a newer commit may exist.
 */
import type { HeadMove } from '#chain/block/head-move.ts'
import {
  type ConditionCode,
  conditionBits,
  conditionsIn,
  SHOWN_CONDITIONS,
  whyAway,
} from '#telemetry/condition-table.ts'
import type { HeadContext } from '#chain/block/head-context.ts'

/** Bytes of the shared buffer. */
export const BOARD_BYTES = 20 * 8

const FIELDS = {
  sequence: 0,
  announced: 1,
  applied: 2,
  feedEnd: 3,
  ready: 4,
  conditions: 5,
  silentSeconds: 6,
  feedFirst: 7,
  cover: 8,
  headAt: 9,
  copyConditions: 10,
  historyPermille: 11,
  historySeconds: 12,
  indexUs: 13,
  forks: 14,
  basePermille: 15,
  baseSeconds: 16,
  heldFrom: 17,
  aheadNumber: 18,
  aheadUntil: 19,
} as const

export interface Board {
  /** Of the newest commit, or the one that is about to be made. */
  sequence(): number
  setSequence(sequence: number): void
  /** The highest block number that a master has announced and not taken back. */
  announcedNumber(): number
  /** The number according to the records that the applier has taken. */
  announce(number: number): void
  /** A record that the applier has not taken names this block. It counts until that record is applied. */
  announceAhead(number: number, position: number): void
  /** One past the last feed position whose consequences are all in the store; not past a head that is held back. */
  applied(): number
  setApplied(position: number): void
  /** When the store got its head, in milliseconds since 1970: threads share no other clock. 0 before that. */
  headAtMs(): number
  setHeadAtMs(wallMs: number): void
  /** The end of the feed as it was at the start: where catching up ends. */
  feedEnd(): number
  setFeedEnd(position: number): void
  /** The replica has reached the end that the feed had at startup. */
  isReady(): boolean
  setReady(): void
  /** What is wrong with this replica, as its applier and its copier see it. */
  conditions(): readonly ConditionCode[]
  /** The one that users see. Cheap enough for each request. */
  shownCondition(): ConditionCode | undefined
  /** Raised after each commit that changes the store's forks. */
  forksRevision(): number
  raiseForksRevision(): void
  setConditions(codes: readonly ConditionCode[]): void
  setCopyConditions(codes: readonly ConditionCode[]): void
  /** The feed has been silent for longer than is allowed: blocks here may be old, and gateways ask other replicas. */
  isStale(): boolean
  /** Whole seconds since a record of the feed was heard. */
  silentSeconds(): number
  setSilentSeconds(seconds: number): void
  /** What the feed has dropped, as it was seen last; undefined before that. */
  feedCover(): FeedCover | undefined
  setFeedCover(cover: FeedCover): void
  /** How far the copy of older blocks is; undefined without one. */
  history(): HistoryProgress | undefined
  setHistory(progress: HistoryProgress): void
  /** How much of the snapshot under the store is on this machine; undefined without one. */
  base(): HistoryProgress | undefined
  setBase(progress: HistoryProgress | undefined): void
  /** While a snapshot is taken, the state of this block must stay readable. Else Infinity. */
  heldFrom(): number
  setHeldFrom(number: number | undefined): void
  /** Mean time in which the logs of a block come into the index; 0 where it is not known. */
  indexUs(): number
  setIndexUs(us: number): void
}

interface HistoryProgress {
  readonly permille: number
  readonly secondsLeft: number
}

/** The text of `/ready` where it is 503; undefined where the replica is ready. */
export function whyNotReady(
  board: Board,
  { draining, opened }: { readonly draining: boolean; readonly opened: boolean },
): string | undefined {
  if (draining) return 'this replica is drained: it answers what it was asked, and ends'
  const isThere = opened && board.isReady()
  return whyAway(isThere ? board.conditions() : [...board.conditions(), 'replica/catching-up'])
}

export interface FeedCover {
  /** Its first position. */
  readonly first: number
  /**
   * How long the feed would keep the records that the store needs if the replica stopped now. Undefined if
   * unknown; Infinity if the feed has dropped nothing.
   */
  readonly seconds: number | undefined
}

const SHOWN_BITS = conditionBits(SHOWN_CONDITIONS)

/** 0 means not set. */
const COVER_UNKNOWN = 1
const COVER_WHOLE = 2
const COVER_SECONDS = 3

export function createBoard(buffer: SharedArrayBuffer): Board {
  const numbers = new BigInt64Array(buffer)
  const get = (field: keyof typeof FIELDS): number => Number(Atomics.load(numbers, FIELDS[field]))
  const set = (field: keyof typeof FIELDS, value: number): void =>
    void Atomics.store(numbers, FIELDS[field], BigInt(value))
  const conditions = (): readonly ConditionCode[] => conditionsIn(get('conditions') | get('copyConditions'))
  const ahead = (): number => (get('applied') < get('aheadUntil') ? get('aheadNumber') : 0)
  return {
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
    headAtMs: () => get('headAt'),
    setHeadAtMs: (wallMs) => set('headAt', Math.floor(wallMs)),
    feedEnd: () => get('feedEnd'),
    setFeedEnd: (position) => set('feedEnd', position),
    isReady: () => get('ready') === 1,
    setReady: () => set('ready', 1),
    conditions,
    shownCondition() {
      const bits = get('conditions') & SHOWN_BITS
      return bits === 0 ? undefined : conditionsIn(bits)[0]
    },
    forksRevision: () => get('forks'),
    raiseForksRevision: () => set('forks', get('forks') + 1),
    setConditions: (codes) => set('conditions', conditionBits(codes)),
    setCopyConditions: (codes) => set('copyConditions', conditionBits(codes)),
    isStale: () => conditions().includes('feed/stale'),
    silentSeconds: () => get('silentSeconds'),
    setSilentSeconds: (seconds) => set('silentSeconds', Math.floor(seconds)),
    history() {
      const permille = get('historyPermille') - 1
      return permille < 0 ? undefined : { permille, secondsLeft: get('historySeconds') }
    },
    setHistory({ permille, secondsLeft }) {
      set('historySeconds', Math.min(secondsLeft, 0xffff_ffff)) // the link has four bytes for it
      set('historyPermille', permille + 1)
    },
    base() {
      const permille = get('basePermille') - 1
      return permille < 0 ? undefined : { permille, secondsLeft: get('baseSeconds') }
    },
    setBase({ permille, secondsLeft } = { permille: -1, secondsLeft: 0 }) {
      set('baseSeconds', Math.min(secondsLeft, 0xffff_ffff))
      set('basePermille', permille + 1)
    },
    heldFrom: () => (get('heldFrom') || Number.POSITIVE_INFINITY) - 1,
    setHeldFrom: (number = -1) => set('heldFrom', number + 1),
    indexUs: () => get('indexUs'),
    setIndexUs: (us) => set('indexUs', Math.round(us)),
    feedCover() {
      const cover = get('cover')
      if (cover === 0) return undefined
      const seconds =
        cover === COVER_UNKNOWN
          ? undefined
          : cover === COVER_WHOLE
            ? Number.POSITIVE_INFINITY
            : cover - COVER_SECONDS
      return { first: get('feedFirst'), seconds }
    },
    setFeedCover({ first, seconds }) {
      set('feedFirst', first)
      const isWhole = seconds === Number.POSITIVE_INFINITY
      set(
        'cover',
        seconds === undefined ? COVER_UNKNOWN : isWhole ? COVER_WHOLE : COVER_SECONDS + Math.floor(seconds),
      )
    },
  }
}

/** From the applier to answer threads. */
export type ApplierNews =
  /** The store is there (it may have been made just now): snapshots can be bound. */
  | { readonly kind: 'opened' }
  /**
   * A commit, an announcement, readiness or a position changed the board. `decided`: the newest heads since the
   * last news. `moves`: the blocks that went and came with them.
   */
  | {
      readonly kind: 'moved'
      readonly decided?: readonly HeadContext[]
      readonly moves?: readonly HeadMove[]
    }
  /** Answer to askFeedEnd; undefined where the feed could not be asked. */
  | { readonly kind: 'feedEnd'; readonly nonce: number; readonly next: number | undefined }

/** From answer threads to the applier. */
export type AnswererAsks = { readonly kind: 'askFeedEnd'; readonly nonce: number }
