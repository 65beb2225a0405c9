/**
 * The coordinator of one term (rules C1 to C7 and T1 to T3 in README.md). It gives read grants on one head. It
 * moves that head only when each grant has come back or has run out. Inputs are always noted, but nothing is sent
 * or decided without authority. All times are readings of the coordinator's monotonic clock.
 */
import { sameHead } from '#chain/block/decided-head.ts'
import {
  compareRounds,
  type FrontHead,
  isLater,
  latest,
  type Report,
  type Round,
  switchesOf,
  type ToCoordinator,
  type ToHolder,
} from './messages.ts'

/** Safety needs that no clock runs faster than another by more than this factor. */
export const CLOCK_RATIO_MAX = 1.05
export const GATEWAYS_MAX = 128
/** Ticks and not a time, so that a pause of the coordinator is not blamed on others. */
const PATIENCE_TICKS = 2
/** C7: a gateway that is late twice within this time gets zero-length grants for the same duration. */
const PROBATION_MS = 60_000

/** The wait on this clock after which `ms` have passed on every clock. */
export function outlast(ms: number): number {
  return ms * CLOCK_RATIO_MAX
}

/** What a coordinator leaves to its successors in the control store. */
export interface Ledger {
  /** Gateways that may have been granted a head above the floor. */
  readonly members: readonly string[]
  /** It also names the feed that is served. */
  readonly floor: FrontHead
}

/** What the coordinator knows of one life of a gateway. */
interface Seat {
  /** It may hold a grant until then. */
  untilMs: number
  heardMs: number
  /** Of its newest ask without an answer, or 0. */
  nonce: number
  report: Report | undefined
  /** It would not answer a `close`, so no flip begins while it may hold a grant. */
  isSuspect: boolean
  lateMs: number
  shortUntilMs: number
}

export interface Coordinator {
  readonly leaseDurationMs: number
  /** All grants of earlier terms are over by then. */
  readonly inheritedUntilMs: number
  readonly seats: Map<string, Seat>
  round: Round
  authorityUntilMs: number
  phase:
    | { readonly kind: 'taking' }
    | { readonly kind: 'open'; readonly served: FrontHead }
    | {
        readonly kind: 'closing'
        readonly served: FrontHead
        readonly target: FrontHead
        readonly ticks: number
      }
  ledger: Ledger
  /** The driver writes this to the control store, and then says `recorded`. */
  writing: Ledger | undefined
  ready: FrontHead | undefined
  end: FrontHead | undefined
}

export type CoordinatorInput =
  | { readonly kind: 'message'; readonly from: string; readonly message: ToCoordinator }
  /** A lost connection does not end a grant. */
  | { readonly kind: 'lost'; readonly from: string }
  /** No later term begins before this time. */
  | { readonly kind: 'authority'; readonly untilMs: number }
  /** Enough replicas hold this head. `isEnd`: it has reached an end of the feed that was read in this term. */
  | { readonly kind: 'ready'; readonly head: FrontHead; readonly isEnd: boolean }
  /** To a head of another feed, which was compared with `from`. Ignored unless `from` is still `lastKnown`. */
  | { readonly kind: 'switch'; readonly from: FrontHead | 'any'; readonly to: FrontHead }
  | { readonly kind: 'recorded' | 'tick' }

export interface Send {
  readonly to: string
  readonly message: ToHolder
}

export interface Term extends Ledger {
  readonly term: number
  /** The longest grant that an earlier term may have left. */
  readonly grantMsMax: number
}

/** @param nowMs after the authority of all earlier terms has ended */
export function createCoordinator(
  { term, members, floor, grantMsMax }: Term,
  leaseDurationMs: number,
  nowMs: number,
): Coordinator {
  const inheritedUntilMs = nowMs + outlast(grantMsMax)
  return {
    leaseDurationMs,
    inheritedUntilMs,
    seats: new Map(members.map((id) => [id, createSeat(inheritedUntilMs, nowMs)])),
    round: { term, step: 0 },
    authorityUntilMs: -Infinity,
    phase: { kind: 'taking' },
    ledger: { members, floor },
    writing: undefined,
    ready: undefined,
    end: undefined,
  }
}

function createSeat(untilMs: number, heardMs: number): Seat {
  return {
    untilMs,
    heardMs,
    nonce: 0,
    report: undefined,
    isSuspect: true,
    lateMs: -Infinity,
    shortUntilMs: -Infinity,
  }
}

/** @param nowMs read after the input came */
export function stepCoordinator(view: Coordinator, input: CoordinatorInput, nowMs: number): readonly Send[] {
  note(view, input, nowMs)
  if (nowMs >= view.authorityUntilMs) return []
  takeOver(view, nowMs)
  // Each of these may change the phase for the next. Waiting asks are answered between two flips.
  const sends = [
    ...finishFlip(view, nowMs),
    ...(input.kind === 'message' ? remind(view, input.from, input.message) : []),
    ...answerAsks(view, nowMs),
    ...beginFlip(view, nowMs),
    ...finishFlip(view, nowMs),
  ]
  view.writing ??= nextLedger(view, nowMs)
  return sends
}

function note(view: Coordinator, input: CoordinatorInput, nowMs: number): void {
  const { phase } = view
  switch (input.kind) {
    case 'message':
      return hear(view, input, nowMs)
    case 'lost': {
      const seat = view.seats.get(input.from)
      if (seat !== undefined) seat.isSuspect = true
      return
    }
    case 'authority':
      view.authorityUntilMs = input.untilMs
      return
    case 'ready':
      view.ready = input.head
      if (input.isEnd) view.end = input.head
      return
    case 'switch':
      if (input.from === 'any' || (phase.kind !== 'closing' && sameHead(lastKnown(view), input.from)))
        view.writing ??= { ...view.ledger, floor: input.to }
      return
    case 'recorded':
      view.ledger = view.writing ?? view.ledger
      view.writing = undefined
      return
    case 'tick':
      if (phase.kind === 'closing') view.phase = { ...phase, ticks: phase.ticks + 1 }
  }
}

function hear(
  view: Coordinator,
  { from, message }: CoordinatorInput & { kind: 'message' },
  nowMs: number,
): void {
  if (!view.seats.has(from) && view.seats.size >= GATEWAYS_MAX) return
  const seat = view.seats.get(from) ?? createSeat(-Infinity, nowMs)
  view.seats.set(from, seat)
  if (message.kind === 'leave') {
    Object.assign(seat, { untilMs: -Infinity, heardMs: -Infinity, nonce: 0 })
    return
  }
  Object.assign(seat, { heardMs: nowMs, isSuspect: false, nonce: Math.max(seat.nonce, message.nonce) })
  const isOfRound = compareRounds(message.round, view.round) === 0
  if (isOfRound && message.kind === 'report') seat.report = message
  if (isOfRound && view.phase.kind === 'closing') seat.untilMs = -Infinity
}

/** T1 to T3: finds a head that is not before any that was served. */
function takeOver(view: Coordinator, nowMs: number): void {
  if (view.phase.kind !== 'taking') return
  const { seats, ledger, ready, end } = view
  const known = lastKnown(view)
  const valid = [...seats.values()].find(({ report }) => report?.valid !== undefined)?.report?.valid
  if (valid !== undefined) view.phase = { kind: 'open', served: valid }
  else if (ledger.members.every((id) => seats.get(id)?.report !== undefined)) {
    for (const seat of seats.values()) seat.untilMs = -Infinity
    view.phase = { kind: 'open', served: nextAfter(known, ready) }
  } else if (nowMs >= view.inheritedUntilMs && end !== undefined && switchesOf(end) === switchesOf(known))
    view.phase = { kind: 'open', served: nextAfter(known, end) }
}

/** The served head. During a takeover, a gateway that has not reported may have served a later one. */
export function lastKnown({ phase, ledger, seats }: Coordinator): FrontHead {
  if (phase.kind !== 'taking') return phase.served
  return latest(ledger.floor, ...Array.from(seats.values(), ({ report }) => report?.high))
}

/** As in ../machine/flip.ts: the finalized block never goes down, and replicas may correct the head of the served position. */
export function nextAfter(served: FrontHead, proposed: FrontHead | undefined): FrontHead {
  const mayFollow =
    proposed !== undefined &&
    !isLater(served, proposed) &&
    proposed.finalized.number >= served.finalized.number
  return mayFollow ? proposed : served
}

/** C2: a gateway that asks may have missed the `take` or the `close`. */
function remind({ phase, round }: Coordinator, to: string, message: ToCoordinator): Send[] {
  if (phase.kind === 'open' || message.kind === 'leave') return []
  if (phase.kind === 'taking') return message.kind === 'ask' ? [{ to, message: { kind: 'take', round } }] : []
  return compareRounds(message.round, round) < 0 ? [{ to, message: { kind: 'close', round } }] : []
}

function answerAsks(view: Coordinator, nowMs: number): Send[] {
  return [...view.seats].flatMap((entry) => (entry[1].nonce === 0 ? [] : grant(view, entry, nowMs)))
}

function grant(view: Coordinator, [to, seat]: readonly [string, Seat], nowMs: number): Send[] {
  const { phase, round } = view
  const { nonce } = seat
  const forMs = nonce === 0 || nowMs < seat.shortUntilMs ? 0 : view.leaseDurationMs
  if (phase.kind !== 'open' || !isRecorded(view, to)) return []
  if (forMs > 0) seat.untilMs = Math.max(seat.untilMs, nowMs + outlast(forMs))
  seat.nonce = 0
  return [{ to, message: { kind: 'grant', round, head: phase.served, nonce, forMs } }]
}

/** C1. A write that is under way may have taken effect, or not. */
function isRecorded({ ledger, writing = ledger }: Coordinator, id: string): boolean {
  return ledger.members.includes(id) && writing.members.includes(id)
}

/** C3. */
function beginFlip(view: Coordinator, nowMs: number): Send[] {
  const { phase, ledger, writing = ledger } = view
  const isSwitching = switchesOf(writing.floor) > switchesOf(ledger.floor)
  if (phase.kind !== 'open' || isSwitching) return []
  const target = nextAfter(latest(phase.served, ledger.floor), view.ready)
  if (sameHead(target, phase.served)) return []
  const holders = holdersAt(view, nowMs)
  if (holders.some(([, { isSuspect }]) => isSuspect)) return []
  enter(view, { kind: 'closing', served: phase.served, target, ticks: 0 })
  return holders.map(([to]) => ({ to, message: { kind: 'close', round: view.round } }))
}

/** C4 commits. C5 opens the old head again, so that the others do not wait for a silent gateway's grant to end. */
function finishFlip(view: Coordinator, nowMs: number): Send[] {
  const { phase } = view
  if (phase.kind !== 'closing') return []
  const silent = holdersAt(view, nowMs)
  if (silent.length === 0) {
    enter(view, { kind: 'open', served: phase.target })
    return [...view.seats].flatMap((entry) => grant(view, entry, nowMs))
  }
  if (phase.ticks < PATIENCE_TICKS) return []
  for (const [, seat] of silent) {
    if (nowMs < seat.lateMs + PROBATION_MS) seat.shortUntilMs = nowMs + PROBATION_MS
    Object.assign(seat, { isSuspect: true, lateMs: nowMs })
  }
  enter(view, { kind: 'open', served: phase.served })
  return []
}

function holdersAt({ seats }: Coordinator, nowMs: number): [string, Seat][] {
  return [...seats].filter(([, { untilMs }]) => nowMs < untilMs)
}

function enter(view: Coordinator, phase: Coordinator['phase']): void {
  view.phase = phase
  view.round = { term: view.round.term, step: view.round.step + 1 }
}

/** C1 and C6: adds the gateways that ask, and removes those that are gone. Undefined if nothing changes. */
function nextLedger(view: Coordinator, nowMs: number): Ledger | undefined {
  const { phase, seats, ledger, leaseDurationMs } = view
  // A record that was lost or restored may be from before a switch.
  if (switchesOf(lastKnown(view)) > switchesOf(ledger.floor)) return { ...ledger, floor: lastKnown(view) }
  if (phase.kind === 'taking') return undefined
  for (const [id, { untilMs, heardMs }] of seats)
    if (nowMs >= Math.max(untilMs, heardMs + leaseDurationMs)) seats.delete(id)
  if (seats.size === ledger.members.length && ledger.members.every((id) => seats.has(id))) return undefined
  return { members: [...seats.keys()], floor: latest(ledger.floor, phase.served) }
}
