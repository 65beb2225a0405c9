/**
 * The event log: tracks when each member entered its state, its recent outages, and the events that the
 * dashboard lists. A state that lasts less than a second is shown but logs no event.
 */
import type { Absence, Happening, Level, MemberRole, MemberState } from '#dashboard/contract.ts'

const EVENTS_MAX = 40
const ABSENCES_MAX = 8
const WORTH_TELLING_MS = 1_000

interface Entered {
  readonly state: MemberState
  readonly since: number
}

interface Page {
  /** The member's role and name. */
  readonly of: string
  now: Entered
  /** The last state that was considered for an event. */
  told: Entered
  away: readonly Absence[]
}

export interface Seen {
  readonly id: string
  /** Distinguishes members that have the same id. */
  readonly address?: string | null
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

export interface Diary {
  /** Records a member's state at time `at`. Returns the start of that state and the member's outages. */
  see(member: Seen, at: number): { readonly since: number; readonly away: readonly Absence[] }
  forget(address: string): void
  tell(level: Level, text: string, at: number): void
  /** Newest first. */
  events(): readonly Happening[]
}

export function createDiary(): Diary {
  const pages = new Map<string, Page>()
  let events: readonly Happening[] = []

  const tell: Diary['tell'] = (level, text, at) => {
    events = [{ at, level, text }, ...events].slice(0, EVENTS_MAX)
  }
  /** Finds the history of a down member with the same role and id, so that it continues at a new address. */
  const leftBy = (member: Seen): Page | undefined => {
    const left = [...pages.values()].findLast(({ of, now }) => of === nameOf(member) && now.state === 'down')
    return left && { ...left }
  }
  return {
    see(member, at) {
      const key = member.address ?? member.id
      const page = pages.get(key) ?? leftBy(member) ?? begin(member, at)
      pages.set(key, page)
      if (page.now.state !== member.state) enter(page, member, at)
      const isLasting = member.state === 'at head' || at - page.now.since > WORTH_TELLING_MS
      if (isLasting && page.told.state !== member.state) {
        const news = sentence(member, page.told, at)
        if (news !== undefined) tell(news.level, news.text, at)
        page.told = page.now
      }
      return { since: page.now.since, away: page.away }
    },
    forget: (address) => void pages.delete(address),
    tell,
    events: () => events,
  }
}

function nameOf({ role, id }: Seen): string {
  return `${role} ${id}`
}

function begin(member: Seen, at: number): Page {
  const now = { state: member.state, since: member.began ?? member.knownSince ?? at }
  return { of: nameOf(member), now, told: now, away: absenceOf(now) }
}

function enter(page: Page, { state, began }: Seen, at: number): void {
  const before = page.away.map((absence) => (absence.to === null ? { ...absence, to: at } : absence))
  page.now = { state, since: began ?? at }
  page.away = [...before, ...absenceOf(page.now)].slice(-ABSENCES_MAX)
}

function absenceOf({ state, since }: Entered): readonly Absence[] {
  return isAway(state) ? [{ state, from: since, to: null }] : []
}

function isAway(state: MemberState): boolean {
  return state !== 'at head' && state !== 'starting'
}

function sentence(
  { id, role, state }: Seen,
  before: Entered,
  at: number,
): { readonly level: Level; readonly text: string } | undefined {
  const who =
    role === 'client'
      ? 'Execution client'
      : role === 'gateway'
        ? 'Gateway'
        : `${role === 'master' ? 'Master' : 'Replica'} ${id}`
  const grave: Level = role === 'client' || role === 'gateway' ? 'bad' : 'watch'
  const after = seconds(at - before.since)
  switch (state) {
    case 'at head':
      if (before.state === 'starting') return undefined
      if (before.state !== 'stalled') return { level: 'good', text: `${who} recovered after ${after}.` }
      return { level: 'good', text: `${role === 'client' ? 'Chain' : who} resumed after ${after}.` }
    case 'down':
      return { level: grave, text: `${who} is down.` }
    case 'catching up':
      return { level: 'watch', text: `${who} is catching up.` }
    case 'draining':
      return { level: 'watch', text: `${who} is draining.` }
    case 'maintaining':
      return { level: 'watch', text: `${who}: execution client is under maintenance.` }
    case 'stalled':
      return {
        level: 'bad',
        text: role === 'client' ? 'Chain stalled.' : `${who} stalled.`,
      }
    case 'starting':
      return undefined
  }
}

function seconds(ms: number): string {
  return `${(ms / 1_000).toFixed(ms < 10_000 ? 1 : 0)} s`
}
