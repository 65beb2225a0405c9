/**
 * State machine of the coordinator for one *term*, its time in that role (rules C1 to C10 and T0 to T3 in
 * README.md). All times are readings of the coordinator's monotonic clock.
 *
 * A term begins with a *takeover*, in which the gateways' *reports* on their leases help to find a head that
 * is no older than any served so far. That head is then *open*: the coordinator issues read leases on it. In
 * a *head switch* it sends `close`, and opens the next head only after every lease was returned or has
 * expired. Each opening and each closing begins a new *round*.
 *
 * A gateway's *ceiling* is the latest head that a lease or a `close` has announced to it. No later head is
 * leased before every voter with a ceiling knows of it, so a voter that takes over has an upper bound for the
 * old leases. The *head record* in the control store has the *ledger*: the group's members and the *floor*, a
 * lower bound for the served head. A gateway that it lists is *recorded*.
 *
 * A *feed switch* moves the group to another feed. Each head includes the number of such switches so far
 * (`switchesOf`), which thus identifies its feed.
 *
 * Inputs are always recorded, but nothing is sent or decided without *authority*, which lasts as long as no
 * other gateway can start a term.
 */
import {
  fallsShortOf,
  isNodeHead,
  mayFollowNodeHead,
  type Rollbacks,
  sameHead,
} from '#ethereum/chain/block/decided-head.ts'
import {
  compareRounds,
  continues,
  type GroupHead,
  isLater,
  latest,
  mergeHeads,
  raiseTo,
  type Report,
  type Round,
  switchesOf,
  type ToCoordinator,
  type ToHolder,
  withinFeed,
} from './messages.ts'

/** Clock drift bound. Safety requires that no clock runs faster than another by more than this factor. */
export const CLOCK_RATIO_MAX = 1.05
export const GATEWAYS_MAX = 128
/**
 * A placeholder for members that are not known. It never reports, so the coordinator waits until their leases
 * expire.
 */
export const UNKNOWN_MEMBER = '?'
/**
 * C7: a gateway that is late to reply to `close` twice within this window is put on *probation*. It then gets
 * zero-length leases, which cover only the requests that are already waiting, so no head switch has to wait
 * for them.
 */
const LATE_WINDOW_MS = 60_000
/**
 * The length of a probation. It is shorter than the window, so a gateway is back to normal soon after a network fault,
 * whereas one that is still slow is put on probation again at its next delay.
 */
const PROBATION_MS = 25_000

/** Returns how long to wait on this clock until `ms` have passed on every clock. */
export function withClockDrift(ms: number): number {
  return ms * CLOCK_RATIO_MAX
}

/** The state that a coordinator persists in the control store for its successors. */
export interface Ledger {
  /** Gateways that may have held a lease on a head above the floor. */
  readonly members: readonly string[]
  /** Lower bound for the served head. It also identifies the served feed. */
  readonly floor: GroupHead
}

/** The coordinator's state for one *incarnation* of a gateway: one run of its process. */
interface MemberState {
  /** The gateway may hold a lease until this time. */
  untilMs: number
  lastMessageMs: number
  /** Nonce of its newest open lease request, or 0. */
  nonce: number
  report: Report | undefined
  /** True if it is not expected to reply to `close`. No head switch starts that would have to wait for it. */
  isSuspect: boolean
  /** When it last failed to reply to `close` in time. */
  lateMs: number
  /** The end of its probation (C7). */
  shortUntilMs: number
  /** True once it has replied to the `close` of the current round. */
  hasConfirmed: boolean
  /** False if it is known to have no ceiling (G6), so that a head switch need not inform it. */
  mayHaveCeiling: boolean
}

export interface Coordinator {
  readonly leaseDurationMs: number
  /** All leases of earlier terms have expired by this time. */
  readonly inheritedUntilMs: number
  readonly gateways: Map<string, MemberState>
  round: Round
  authorityUntilMs: number
  /** The other gateways that may start the next term. */
  voters: readonly string[]
  phase:
    | { readonly kind: 'takeover' }
    | { readonly kind: 'open'; readonly served: GroupHead }
    | {
        readonly kind: 'closing'
        readonly served: GroupHead
        readonly target: GroupHead
        readonly ticks: number
        readonly isOverdue: boolean
      }
  ledger: Ledger
  /** A pending write. The user of this machine stores it in the control store and then sends `recorded`. */
  writing: Ledger | undefined
  /** The newest proposed head. */
  ready: GroupHead | undefined
  /** The newest proposed head that no earlier term can have passed (T3). */
  end: GroupHead | undefined
  /** The summary of the reorgs that have lowered the feed's head, as of `ready`. */
  rollbacks?: Rollbacks | undefined
  /** The same summary as of `end`. */
  endRollbacks?: Rollbacks | undefined
}

export type CoordinatorInput =
  | { readonly kind: 'message'; readonly from: string; readonly message: ToCoordinator }
  /** The connection to a gateway was lost. This does not end its lease. */
  | { readonly kind: 'lost'; readonly from: string }
  /** No later term can start before `untilMs`. `voters` includes those of a pending write. */
  | { readonly kind: 'authority'; readonly untilMs: number; readonly voters: readonly string[] }
  /**
   * Enough replicas or nodes have this head. `isEnd` means that no earlier term has leased a later one: it has reached
   * this gateway's ceiling, or the end of the feed and the nodes' heads as they were read in this term.
   * `rollbacks` accompanies a head of the replicas.
   */
  | {
      readonly kind: 'ready'
      readonly head: GroupHead
      readonly isEnd: boolean
      readonly rollbacks?: Rollbacks | undefined
    }
  /**
   * A *feed switch*: moves the group to the head `to` of another feed, whose chain was compared with `from`.
   * It is ignored unless `from` is still `lastKnown`.
   */
  | { readonly kind: 'switch'; readonly from: GroupHead | 'any'; readonly to: GroupHead }
  /**
   * `timeoutTicks` is the timeout for a reply to `close`. It is counted in ticks, so that a pause of the coordinator is
   * not blamed on other gateways.
   */
  | { readonly kind: 'tick'; readonly timeoutTicks: number }
  /**
   * The control store has answered a read. With `isFloorDue`, the record is written even if only the served
   * head has moved (C10).
   */
  | { readonly kind: 'read'; readonly isFloorDue?: boolean }
  /** The control store has confirmed the pending write. */
  | { readonly kind: 'recorded' }

export interface Send {
  readonly to: string
  readonly message: ToHolder
}

export interface Term extends Ledger {
  readonly term: number
  /** The longest lease duration that an earlier term may have left outstanding. */
  readonly leaseMsMax: number
}

/** What a new coordinator knows about the end of the earlier terms. */
export interface Handover {
  /** A time by which their authority had ended. */
  readonly endedMs: number
  /** The head of its own lease, if that was still valid at `endedMs`. No head switch can have followed it (T0). */
  readonly held: GroupHead | undefined
  /**
   * The gateways that may still hold a lease, if the previous coordinator has named them. Otherwise all
   * members may.
   */
  readonly holders?: readonly string[] | undefined
}

/**
 * Creates the coordinator state for a new term. It assumes that every recorded member still holds a
 * full-length lease.
 */
export function createCoordinator(
  { term, members, floor, leaseMsMax }: Term,
  leaseDurationMs: number,
  { endedMs, held, holders = members, nowMs }: Handover & { readonly nowMs: number },
): Coordinator {
  const inheritedUntilMs = endedMs + withClockDrift(leaseMsMax)
  return {
    leaseDurationMs,
    inheritedUntilMs,
    gateways: new Map(
      [...members, ...holders].map((id) => [
        id,
        createMemberState(holders.includes(id) ? inheritedUntilMs : -Infinity, nowMs),
      ]),
    ),
    round: { term, step: 0 },
    authorityUntilMs: -Infinity,
    voters: [],
    phase: held === undefined ? { kind: 'takeover' } : { kind: 'open', served: held },
    ledger: { members, floor },
    writing: undefined,
    ready: undefined,
    end: undefined,
  }
}

function createMemberState(untilMs: number, lastMessageMs: number): MemberState {
  return {
    untilMs,
    lastMessageMs,
    nonce: 0,
    report: undefined,
    isSuspect: true,
    lateMs: -Infinity,
    shortUntilMs: -Infinity,
    hasConfirmed: false,
    mayHaveCeiling: true,
  }
}

/**
 * Applies one input to the coordinator state, in place, and returns the messages to send.
 *
 * @param nowMs a clock reading taken after the input arrived
 */
export function stepCoordinator(view: Coordinator, input: CoordinatorInput, nowMs: number): readonly Send[] {
  recordInput(view, input, nowMs)
  if (nowMs >= view.authorityUntilMs) return []

  takeOver(view, nowMs)

  // Each step may change the phase for the next. Open lease requests are served between two head switches.
  const sends = [
    ...finishHeadSwitch(view, nowMs),
    ...(input.kind === 'message' ? remind(view, input.from, input.message) : []),
    ...serveLeaseRequests(view, nowMs),
    ...beginHeadSwitch(view, nowMs),
    ...finishHeadSwitch(view, nowMs),
  ]

  // Start a write only when the control store has just answered a read. A gateway gets no lease while its
  // removal is pending, which would last as long as an outage of the store.
  if (input.kind === 'read') view.writing ??= nextLedger(view, nowMs, input.isFloorDue)
  return sends
}

/** Stores an input in the state, without deciding or sending anything. */
function recordInput(view: Coordinator, input: CoordinatorInput, nowMs: number): void {
  const { phase } = view
  switch (input.kind) {
    case 'message':
      return receive(view, input, nowMs)
    case 'lost': {
      const gateway = view.gateways.get(input.from)
      if (gateway !== undefined) gateway.isSuspect = true
      return
    }
    case 'authority':
      view.authorityUntilMs = input.untilMs
      view.voters = input.voters
      return
    case 'ready':
      view.ready = input.head
      view.rollbacks = input.rollbacks
      if (input.isEnd) {
        view.end = input.head
        view.endRollbacks = input.rollbacks
      }
      return
    case 'switch':
      if (isFeedSwitchCurrent(view, input.from)) view.writing ??= { ...view.ledger, floor: input.to }
      return
    case 'recorded':
      view.ledger = view.writing ?? view.ledger
      view.writing = undefined
      return
    case 'read':
      return
    case 'tick':
      if (phase.kind === 'closing')
        view.phase = { ...phase, ticks: phase.ticks + 1, isOverdue: phase.ticks + 1 >= input.timeoutTicks }
  }
}

/** Returns true if the head with which a new feed was compared is still served, and is not about to move. */
function isFeedSwitchCurrent(view: Coordinator, comparedWith: GroupHead | 'any'): boolean {
  if (comparedWith === 'any') return true

  return view.phase.kind !== 'closing' && sameHead(lastKnown(view), comparedWith)
}

/** Records a gateway's message: its departure, its lease request or its report. */
function receive(
  view: Coordinator,
  { from, message }: CoordinatorInput & { kind: 'message' },
  nowMs: number,
): void {
  // Ignore a new gateway if the group is full, unless it is a voter, whose reply a head switch needs.
  if (!view.gateways.has(from) && view.gateways.size >= GATEWAYS_MAX && !view.voters.includes(from)) return

  const gateway = view.gateways.get(from) ?? createMemberState(-Infinity, nowMs)
  view.gateways.set(from, gateway)
  if (message.kind === 'leave') return recordDeparture(view, gateway)

  gateway.lastMessageMs = nowMs
  gateway.isSuspect = false
  gateway.nonce = Math.max(gateway.nonce, message.nonce)

  const isOfRound = compareRounds(message.round, view.round) === 0
  if (isOfRound && message.kind === 'report') gateway.report = message

  // C2: a gateway learns of a closing round only from `close`, which ends its lease. So a request from that
  // round returns the lease.
  if (isOfRound && view.phase.kind === 'closing') {
    gateway.untilMs = -Infinity
    gateway.hasConfirmed = true
  }

  const isOnProbation = nowMs < gateway.shortUntilMs
  if (!isOnProbation) return

  // C7: a gateway drops its ceiling when it receives a zero-length lease (G6). A message from the current open
  // round shows that it has received one: it can have learnt of that round only from a lease, and its probation
  // began no later than that round.
  if (isOfRound && view.phase.kind === 'open') gateway.mayHaveCeiling = false

  // A head switch waits for every voter that may have a ceiling. Start none until this slow voter has dropped
  // its ceiling, or it would miss one `close` after another. It can do so only if it is recorded, because it
  // gets no lease otherwise.
  gateway.isSuspect = gateway.mayHaveCeiling && view.voters.includes(from) && isRecorded(view, from)
}

/** Records that a gateway has left, so that head switches need not wait for it. */
function recordDeparture(view: Coordinator, gateway: MemberState): void {
  // Keep waiting for a lease of an earlier term, unless the gateway has reported in this one. The `leave` may be
  // a delayed message, after which the gateway restarted. An earlier coordinator may then have given the new
  // incarnation a lease while the head record listed only the old id (C1).
  const hasReported = gateway.report !== undefined
  gateway.untilMs = hasReported ? -Infinity : Math.min(gateway.untilMs, view.inheritedUntilMs)

  gateway.lastMessageMs = -Infinity
  gateway.nonce = 0
  gateway.mayHaveCeiling = false
}

/**
 * Ends a takeover by opening a head that is not older than any head served so far. It tries three rules in
 * order (T1 to T3), and does nothing if none applies yet.
 */
function takeOver(view: Coordinator, nowMs: number): void {
  if (view.phase.kind !== 'takeover') return
  const { gateways, ledger, ready: proposed, end: upperBound } = view
  const known = lastKnown(view)

  // T1: a gateway has reported a valid lease, so its head is still the leased one.
  const valid = [...gateways.values()].find(({ report }) => report?.valid !== undefined)?.report?.valid
  if (valid !== undefined) {
    view.phase = { kind: 'open', served: valid }
    return
  }

  // T2: all members have reported, and none has a valid lease.
  if (ledger.members.every((id) => gateways.get(id)?.report !== undefined)) {
    for (const gateway of gateways.values()) gateway.untilMs = -Infinity

    // Keep a reported node head as it is. A node head may be followed only by its own block or a higher one, and
    // the proposal may have been chosen before the report arrived, without that check.
    const served = isNodeHead(known) ? known : nextAfter(known, proposed, view.rollbacks)
    view.phase = { kind: 'open', served }
    return
  }

  // T3: some member has not reported. Wait until all leases of earlier terms have expired, and until a head of
  // the served feed is proposed that none of those leases can have passed.
  if (nowMs < view.inheritedUntilMs) return
  if (upperBound === undefined || switchesOf(upperBound) !== switchesOf(known)) return

  // A node head bounds only the block number, and not the feed position. So if either head is a node head,
  // `nextAfter` may keep `known` for its later position although its block is too low. Keep waiting in that case.
  const served = nextAfter(known, upperBound, view.endRollbacks)
  const involvesNodeHead = isNodeHead(upperBound) || isNodeHead(known)
  if (involvesNodeHead && served.head.number < upperBound.head.number) return

  view.phase = { kind: 'open', served }
}

/**
 * Returns the served head. During a takeover, it returns the latest of the floor and the heads on which the
 * gateways report to have held a lease (`high`). A gateway that has not reported yet may have served a later
 * one.
 */
export function lastKnown({ phase, ledger, gateways, rollbacks }: Coordinator): GroupHead {
  if (phase.kind !== 'takeover') return phase.served
  const reported = Array.from(gateways.values(), ({ report }) => report?.high)
  return mergeHeads(ledger.floor, reported, rollbacks)
}

/**
 * Returns `proposed` if it may follow `served`, otherwise `served`. It may if it is not earlier, its
 * finalized block is not lower, and a reorg in `rollbacks` explains any lower head or safe block. If either
 * is a node head, `mayFollowNodeHead` decides in place of that last test. The same feed position is allowed,
 * because replicas may correct the head there.
 */
export function nextAfter(
  served: GroupHead,
  proposed: GroupHead | undefined,
  rollbacks?: Rollbacks,
): GroupHead {
  if (proposed === undefined || isLater(served, proposed)) return served

  const mayFollow =
    isNodeHead(served) || isNodeHead(proposed)
      ? mayFollowNodeHead(served, proposed)
      : !fallsShortOf(withinFeed(served), proposed, rollbacks)
  return mayFollow && proposed.finalized.number >= served.finalized.number ? proposed : served
}

/** C2: resends `requestReport` or `close` to a gateway whose lease request shows that it may have missed it. */
function remind({ phase, round }: Coordinator, to: string, message: ToCoordinator): Send[] {
  if (phase.kind === 'open' || message.kind === 'leave') return []

  if (phase.kind === 'takeover')
    return message.kind === 'request' ? [{ to, message: { kind: 'requestReport', round } }] : []

  const { target } = phase
  return compareRounds(message.round, round) < 0 ? [{ to, message: { kind: 'close', round, target } }] : []
}

/** C2: issues a lease to each gateway that has an open request. */
function serveLeaseRequests(view: Coordinator, nowMs: number): Send[] {
  return [...view.gateways]
    .filter(([, { nonce }]) => nonce !== 0)
    .flatMap((entry) => issueLease(view, entry, nowMs))
}

/**
 * Issues a lease on the open head, if the gateway is recorded. The lease has zero length if the gateway has not
 * requested it, or is on probation.
 */
function issueLease(view: Coordinator, [to, gateway]: readonly [string, MemberState], nowMs: number): Send[] {
  const { phase, round } = view
  if (phase.kind !== 'open' || !isRecorded(view, to)) return []

  const { nonce } = gateway
  const forMs = nonce === 0 || nowMs < gateway.shortUntilMs ? 0 : view.leaseDurationMs
  if (forMs > 0) {
    gateway.untilMs = Math.max(gateway.untilMs, nowMs + withClockDrift(forMs))
    gateway.mayHaveCeiling = true
  }

  gateway.nonce = 0
  return [{ to, message: { kind: 'lease', round, head: phase.served, nonce, forMs } }]
}

/**
 * C1: checks that the head record lists a gateway, or an earlier incarnation whose state on disk it has,
 * whether or not a pending write has taken effect.
 */
export function isRecorded({ ledger, writing = ledger }: Coordinator, id: string): boolean {
  return [ledger, writing].every(({ members }) => members.some((member) => continues(id, member)))
}

/**
 * Returns the ledger for a coordinator that takes over without the control store (A9). The result must be
 * valid whether or not a pending write takes effect, so it is undefined while a feed switch is being written.
 */
export function ledgerToTransfer(view: Coordinator): Ledger | undefined {
  const { ledger, writing = ledger } = view
  if (switchesOf(writing.floor) !== switchesOf(ledger.floor)) return undefined

  const certain = [...ledger.members, ...writing.members].filter((id) => isRecorded(view, id))
  return { members: [...new Set([...certain, UNKNOWN_MEMBER])], floor: writing.floor }
}

/** C3: starts a head switch by sending `close` to all lease holders and voters. */
function beginHeadSwitch(view: Coordinator, nowMs: number): Send[] {
  const { phase, ledger, writing = ledger } = view
  const isWritingFeedSwitch = switchesOf(writing.floor) > switchesOf(ledger.floor)
  if (phase.kind !== 'open' || isWritingFeedSwitch) return []

  // Aim for the proposed head if it may follow the served one. Start from the floor if that is later than the
  // served head, as it is after a feed switch.
  const target = nextAfter(raiseTo(phase.served, ledger.floor), view.ready, view.rollbacks)
  if (sameHead(target, phase.served)) return []

  // Do not close the head if a gateway is unlikely to reply, because all others would be without a lease
  // meanwhile.
  const awaited = awaitedAt(view, nowMs)
  if (awaited.some((id) => view.gateways.get(id)?.isSuspect ?? true)) return []

  enter(view, { kind: 'closing', served: phase.served, target, ticks: 0, isOverdue: false })
  return awaited.map((to) => ({ to, message: { kind: 'close', round: view.round, target } }))
}

/**
 * Commits the head switch once no gateway is awaited (C4). After the timeout it reopens the old head instead
 * (C5), so that the others need not wait for an unresponsive gateway's lease to expire.
 */
function finishHeadSwitch(view: Coordinator, nowMs: number): Send[] {
  const { phase } = view
  if (phase.kind !== 'closing') return []
  const silent = awaitedAt(view, nowMs)

  if (silent.length === 0) {
    enter(view, { kind: 'open', served: phase.target })
    return [...view.gateways].flatMap((entry) => issueLease(view, entry, nowMs))
  }

  if (!phase.isOverdue) return []

  // Mark the gateways that have not replied as suspect, and put those that were also late recently on
  // probation.
  for (const gateway of silent.flatMap((id) => view.gateways.get(id) ?? [])) {
    if (nowMs < gateway.lateMs + LATE_WINDOW_MS) gateway.shortUntilMs = nowMs + PROBATION_MS
    gateway.isSuspect = true
    gateway.lateMs = nowMs
  }
  enter(view, { kind: 'open', served: phase.served })
  return []
}

/** Returns the gateways that must still reply before the head may move: lease holders (C4) and voters (C8). */
function awaitedAt({ gateways, voters }: Coordinator, nowMs: number): string[] {
  const holders = [...gateways].filter(([, { untilMs }]) => nowMs < untilMs).map(([id]) => id)
  const uninformed = voters.filter((id) => {
    const voter = gateways.get(id)
    return voter === undefined || (voter.mayHaveCeiling && !voter.hasConfirmed)
  })
  return [...new Set([...holders, ...uninformed])]
}

/** Changes the phase, and starts the next round. */
function enter(view: Coordinator, phase: Coordinator['phase']): void {
  view.phase = phase
  view.round = { term: view.round.term, step: view.round.step + 1 }
  for (const gateway of view.gateways.values()) gateway.hasConfirmed = false
}

/**
 * Returns the ledger to write next, or undefined if nothing has changed. It adds the gateways that request
 * leases, removes those that have left, and raises the floor (C1 and C6).
 */
function nextLedger(view: Coordinator, nowMs: number, isFloorDue = false): Ledger | undefined {
  const { phase, gateways, ledger, leaseDurationMs } = view

  // Record the current feed again if the record predates a feed switch, because it was lost or restored.
  if (switchesOf(lastKnown(view)) > switchesOf(ledger.floor)) return { ...ledger, floor: lastKnown(view) }
  if (phase.kind === 'takeover') return undefined

  // Forget the gateways that hold no lease and have been silent for a lease duration.
  for (const [id, { untilMs, lastMessageMs }] of gateways)
    if (nowMs >= Math.max(untilMs, lastMessageMs + leaseDurationMs)) gateways.delete(id)

  const floor = latest(ledger.floor, raiseTo(phase.served, ledger.floor))
  const hasSameMembers =
    gateways.size === ledger.members.length && ledger.members.every((id) => gateways.has(id))

  // Write the floor if it is due (C10), and always when the head moves between the feed and a node (C9). A
  // successor normally takes the end of the feed as an upper bound for the old leases, so it must learn that
  // a node head, which may be beyond that end, was served.
  const isFloorStale = isFloorDue ? floor !== ledger.floor : isNodeHead(floor) !== isNodeHead(ledger.floor)
  if (hasSameMembers && !isFloorStale) return undefined

  return { members: [...gateways.keys()], floor }
}
