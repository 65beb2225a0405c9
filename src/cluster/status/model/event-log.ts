/**
 * The event log: tracks when each member entered its state, its recent outages, and the events that the
 * dashboard lists. A state that lasts less than a second is shown but logs no event.
 */
import type { Outage, ClusterEvent, Level, MemberRole, MemberState } from '#cluster/status/contract.ts'
import { LRUCache } from 'lru-cache'
import { MEMBERS_MAX } from '#cluster/status/reports/member-report.ts'

const EVENTS_MAX = 40
const OUTAGES_MAX = 8
const EVENT_THRESHOLD_MS = 1_000

interface StateEntry {
  readonly state: MemberState
  readonly since: number
}

interface MemberHistory {
  /** The member's role and id, as `nameOf` returns them. */
  readonly name: string
  now: StateEntry
  /** The last state that lasted long enough for an event, whether or not it needed one. */
  logged: StateEntry
  /** When the member was last at the head. An outage may pass through several states. */
  leftHeadAt: number
  outages: readonly Outage[]
  /** True from the member's first appearance until it first reaches the head. */
  isJoining: boolean
}

export interface MemberObservation {
  readonly id: string
  /** Distinguishes members that have the same id. */
  readonly address?: string | null
  /** The role `client` stands for a node. */
  readonly role: MemberRole
  readonly state: MemberState
  /**
   * Set if the state started before it was detected. An unresponsive member counts as down since its last
   * message.
   */
  readonly began?: number | undefined
  /**
   * When other processes first saw this state. Used only for a member that the event log has not seen yet.
   */
  readonly knownSince?: number | null
}

export interface EventLog {
  /** Records a member's state at time `at`. Returns the start of that state and the member's outages. */
  observe(
    member: MemberObservation,
    at: number,
  ): { readonly since: number; readonly outages: readonly Outage[] }
  /**
   * Ends one round of observations, which must have covered the whole cluster. Logs that a member has left,
   * and drops its history, if it has not been observed for more than a second.
   */
  endCollection(at: number): void
  addEvent(level: Level, text: string, at: number): void
  /** Returns the recent events, newest first. */
  events(): readonly ClusterEvent[]
}

export function createEventLog(): EventLog {
  // The histories by `historyKey`. The cache is bounded, because a member may get a new address or id at each
  // start.
  const histories = new LRUCache<string, MemberHistory>({ max: MEMBERS_MAX })
  /** The title of each member and when it was last observed, by role and id. */
  const listed = new LRUCache<string, { readonly who: string; readonly at: number }>({ max: MEMBERS_MAX })
  let events: readonly ClusterEvent[] = []
  let hasCollected = false

  const addEvent: EventLog['addEvent'] = (level, text, at) => {
    events = [{ at, level, text }, ...events].slice(0, EVENTS_MAX)
  }

  /** Finds the history of a down member with the same role and id, so that it continues at a new address. */
  const previousHistory = (member: MemberObservation): MemberHistory | undefined => {
    const found = [...histories.values()].find(
      ({ name, now }) => name === nameOf(member) && now.state === 'down',
    )
    return found && { ...found }
  }

  return {
    observe(member, at) {
      const key = historyKey(member)
      const history = histories.get(key) ?? previousHistory(member) ?? begin(member, at)
      histories.set(key, history)
      if (hasCollected && !listed.has(nameOf(member))) history.isJoining = true
      listed.set(nameOf(member), { who: titleOf(member), at })

      if (history.now.state !== member.state) enter(history, member, at)

      if (history.isJoining && member.state === 'at head') {
        addEvent('ok', `${titleOf(member)} has joined.`, at)
        history.isJoining = false
        history.logged = history.now
      }

      // Log a change of state, unless it is too brief or a new member is catching up, which is expected.
      const isLasting = member.state === 'at head' || at - history.now.since > EVENT_THRESHOLD_MS
      const isExpected = history.isJoining && member.state === 'catching up'
      if (isLasting && !isExpected && history.logged.state !== member.state) {
        const event = describeTransition(member, { ...history.logged, since: history.leftHeadAt }, at)
        if (event !== undefined) addEvent(event.level, event.text, at)
        history.logged = history.now
      }

      return { since: history.now.since, outages: history.outages }
    },

    endCollection(at) {
      hasCollected = true
      for (const [name, last] of [...listed]) {
        if (at - last.at <= EVENT_THRESHOLD_MS) continue

        addEvent('ok', `${last.who} has left.`, at)
        listed.delete(name)
        for (const [key, history] of [...histories]) if (history.name === name) histories.delete(key)
      }
    },

    addEvent,
    events: () => events,
  }
}

/** Returns the key of a member's history: its address, or the name of a gateway, whose address may be unknown at first. */
export function historyKey(member: Pick<MemberObservation, 'role' | 'id' | 'address'>): string {
  return member.role === 'gateway' ? nameOf(member) : (member.address ?? member.id)
}

function nameOf({ role, id }: Pick<MemberObservation, 'role' | 'id'>): string {
  return `${role} ${id}`
}

/** Creates the history of a member that is observed for the first time. */
function begin(member: MemberObservation, at: number): MemberHistory {
  const now = { state: member.state, since: member.began ?? member.knownSince ?? at }
  const isJoining = member.state === 'missing'
  return { name: nameOf(member), now, logged: now, leftHeadAt: now.since, outages: outageOf(now), isJoining }
}

/** Returns how events name a member, such as `Replica r1`. */
function titleOf({ id, role }: MemberObservation): string {
  if (role === 'client') return 'Node'
  return `${role.charAt(0).toUpperCase()}${role.slice(1)}${id === role ? '' : ` ${id}`}`
}

/** Moves a member to a new state: ends its ongoing outage, and begins another if the new state is one. */
function enter(history: MemberHistory, { state, began }: MemberObservation, at: number): void {
  const before = history.outages.map((outage) => (outage.to === null ? { ...outage, to: at } : outage))
  if (!isOutage(history.now.state)) history.leftHeadAt = began ?? at
  history.now = { state, since: began ?? at }
  history.outages = [...before, ...outageOf(history.now)].slice(-OUTAGES_MAX)
}

function outageOf({ state, since }: StateEntry): readonly Outage[] {
  return isOutage(state) ? [{ state, from: since, to: null }] : []
}

function isOutage(state: MemberState): boolean {
  return state !== 'at head' && state !== 'starting'
}

/** Returns the event for a change from `before` to the member's present state, or undefined if it needs none. */
function describeTransition(
  member: MemberObservation,
  before: StateEntry,
  at: number,
): { readonly level: Level; readonly text: string } | undefined {
  const { role, state } = member
  const who = titleOf(member)
  const severity: Level = role === 'client' || role === 'gateway' ? 'critical' : 'warning'
  const after = seconds(at - before.since)

  switch (state) {
    case 'at head':
      if (before.state === 'starting') return undefined
      if (before.state !== 'stalled') return { level: 'ok', text: `${who} recovered after ${after}.` }
      return { level: 'ok', text: `${role === 'client' ? 'Chain' : who} resumed after ${after}.` }
    case 'down':
      return { level: severity, text: `${who} is down.` }
    case 'catching up':
      return { level: 'warning', text: `${who} is catching up.` }
    case 'draining':
      return { level: 'warning', text: `${who} is draining.` }
    case 'maintaining':
      return { level: 'warning', text: `${who}: node is under maintenance.` }
    case 'stalled':
      return {
        level: 'critical',
        text: role === 'client' ? 'Chain stalled.' : `${who} stalled.`,
      }
    case 'refusing':
      return { level: 'critical', text: `${who} refuses reads at the head.` }
    case 'unknown':
      return { level: 'warning', text: `${who} does not respond.` }
    case 'missing':
    case 'starting':
      return undefined
  }
}

function seconds(ms: number): string {
  return `${(ms / 1_000).toFixed(ms < 10_000 ? 1 : 0)} s`
}
