/**
 * Fans events out to their consumers, a limited number per event loop turn. A socket write takes about 10 µs,
 * so one event for thousands of subscribers would otherwise delay every request.
 *
 * Each owner, such as a connection, has a queue from which its consumers receive events in order. Queues are
 * served round-robin, so an owner with thousands of subscriptions does not delay the others.
 */
import type { Clock } from '#io/clock.ts'
import { subscriptionLimits } from './limits.ts'

const PER_TURN_MAX = 1_000
/**
 * The budget per turn starts small and doubles, because a block's logs follow just after its header and
 * should share its writes.
 */
const FIRST_TURN_MAX = 100
/** Limit of notifications added to their owners' queues in one turn. */
const SORTED_PER_TURN_MAX = 20_000
/** Notifications delivered to one owner before the next is served. A connection sends them in one write. */
const SHARE_MAX = 25
const WAITING_MAX = subscriptionLimits.queuedNotificationsMax.value
/** Events waiting for fan-out; above it the WebSockets with the longest queues are closed. */
const DEFERRED_EVENTS_MAX = 8_192
/**
 * When the total limit is reached, a queue longer than this is dropped. Ten thousand callers may each
 * legitimately await 1,000 logs.
 */
const LONG_LINE = 2_048
/** Notifications queued for all WebSockets. Above it, events wait before they are fanned out. */
export const ALL_WAITING_MAX = 2 ** 21

export interface Broadcast<Id, At> {
  /**
   * Returns an owner's queue. Its consumers should retain it, because a lookup per notification would miss
   * the CPU cache.
   */
  readonly lineOf: (owner: object) => Line<Id, At>
  readonly tell: (ids: readonly Id[], result: Uint8Array, at: At) => void
}

export interface BroadcastEvents<Id, At> {
  /** Returns the queue of a consumer, or undefined if the consumer is closed. */
  readonly lineOf: (id: Id) => Line<Id, At> | undefined
  /** Delivers one event: synchronously for the first consumers, and in later turns for the rest. */
  readonly tell: (id: Id, result: Uint8Array, at: At) => void
  /** Called when the queue of this consumer's owner has overflowed and its events were dropped. */
  readonly behind: (id: Id) => void
}

interface Waiting<Id, At> {
  readonly ids: readonly Id[]
  readonly result: Uint8Array
  readonly at: At
  /** The number of `ids` that are already queued. */
  sorted: number
}

/** The notifications of one owner, as a linked list. */
export interface Line<Id, At> {
  first: Notification<Id, At> | undefined
  last: Notification<Id, At> | undefined
  length: number
  /** Whether the queue is in the round-robin list. It may have been emptied since it was added. */
  isDue: boolean
}

interface Notification<Id, At> {
  readonly id: Id
  readonly event: Waiting<Id, At>
  next: Notification<Id, At> | undefined
}

/**
 * Creates a broadcast that delivers published events through `deliver`, fairly among owners and within a
 * budget per turn.
 */
export function createBroadcast<Id, At>(
  clock: Clock,
  { lineOf, tell, behind }: BroadcastEvents<Id, At>,
): Broadcast<Id, At> {
  /** Events that are not yet in the queues of all their consumers. */
  const fresh: Waiting<Id, At>[] = []
  const lines = new WeakMap<object, Line<Id, At>>()
  /** Round-robin list of queues. The one that has waited longest is first. */
  const due: Line<Id, At>[] = []
  /**
   * Number of queues in `due` that the running `send` has served. A consumer may re-enter `send` during
   * delivery.
   */
  let served = 0
  let perTurn = FIRST_TURN_MAX
  let room = perTurn
  let sortRoom = SORTED_PER_TURN_MAX
  let isPlanned = false
  let allWaiting = 0

  const queue = (id: Id, event: Waiting<Id, At>): void => {
    const line = lineOf(id)
    if (line === undefined) return
    const last = { id, event, next: undefined }
    if (line.last === undefined) line.first = last
    else line.last.next = last
    line.last = last
    if (!line.isDue) due.push(line)
    line.isDue = true
    allWaiting++
    if (++line.length > WAITING_MAX) giveUp(line)
  }
  /**
   * Drops the longest queue if the total limit is reached. Runs once per turn, because it scans all queues.
   */
  const makeRoom = (): void => {
    if (allWaiting < ALL_WAITING_MAX - PER_TURN_MAX) return
    const longest = due.reduce((a, b) => (b.length > a.length ? b : a))
    if (longest.length > LONG_LINE || fresh.length > DEFERRED_EVENTS_MAX) giveUp(longest)
  }
  const giveUp = (line: Line<Id, At>): void => {
    const { first } = line
    allWaiting -= line.length
    line.first = line.last = undefined
    line.length = 0
    // Find a consumer that is still open: some may be closed while others are waiting.
    for (let one = first; one !== undefined; one = one.next)
      if (lineOf(one.id) !== undefined) return behind(one.id)
  }
  const sort = (): void => {
    for (
      let event = fresh[0];
      event && sortRoom > 0 && allWaiting < ALL_WAITING_MAX;
      event = fresh[0], sortRoom--
    )
      if (event.sorted < event.ids.length) queue(event.ids[event.sorted++] as Id, event)
      else fresh.shift()
  }
  const tellShare = (line: Line<Id, At>): void => {
    for (let told = 0; line.first !== undefined && told < SHARE_MAX && room > 0; told++, room--) {
      const { id, event, next } = line.first
      line.first = next
      if (--line.length === 0) line.last = undefined
      allWaiting--
      if (lineOf(id) !== undefined) tell(id, event.result, event.at)
    }
    if (line.length > 0) due.push(line)
    else line.isDue = false
  }
  const send = (): void => {
    sort()
    // Not `shift`, which moves the whole of a long array each time.
    while (room > 0 && served < due.length) tellShare(due[served++] as Line<Id, At>)
    if (served > 0) due.splice(0, served)
    served = 0
    if (isPlanned) return
    isPlanned = true
    clock.after(0, () => {
      isPlanned = false
      makeRoom()
      const isDone = fresh.length === 0 && due.length === 0
      room = perTurn = isDone ? FIRST_TURN_MAX : Math.min(2 * perTurn, PER_TURN_MAX)
      sortRoom = SORTED_PER_TURN_MAX
      if (!isDone) send()
    })
  }
  return {
    lineOf(owner) {
      const line = lines.get(owner) ?? { first: undefined, last: undefined, length: 0, isDue: false }
      lines.set(owner, line)
      return line
    },
    tell(ids, result, at) {
      fresh.push({ ids, result, at, sorted: 0 })
      send()
    },
  }
}
