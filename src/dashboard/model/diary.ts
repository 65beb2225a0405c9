/**
 * Records when each member entered its state, when it was away, and the list of events. A state that lasts
 * less than a second is shown, but makes no event.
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
  /** The last state that the list of events knows. */
  told: Entered
  away: readonly Absence[]
}

export interface Seen {
  readonly id: string
  /** It tells members with the same name apart. */
  readonly address?: string | null
  readonly role: MemberRole
  readonly state: MemberState
  /** Set if the state began before it was detected. A silent member counts as gone since its last message. */
  readonly began?: number | undefined
  /** Since when others have seen this state. Used for a member that the diary does not know yet. */
  readonly knownSince?: number | null
}

export interface Diary {
  /** Notes the state of a member at a time, and gives its history. */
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
  /** A member that comes back at another address continues its page. */
  const leftBy = (member: Seen): Page | undefined => {
    const left = [...pages.values()].findLast(({ of, now }) => of === nameOf(member) && now.state === 'gone')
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
  const who = role === 'client' ? 'The execution client' : role === 'gateway' ? 'The gateway' : id
  const grave: Level = role === 'client' || role === 'gateway' ? 'bad' : 'watch'
  const after = seconds(at - before.since)
  switch (state) {
    case 'at head':
      if (before.state === 'starting') return undefined
      if (before.state !== 'standing still') return { level: 'good', text: `${who} is back after ${after}.` }
      return { level: 'good', text: `${role === 'client' ? 'The chain' : who} goes on after ${after}.` }
    case 'gone':
      return { level: grave, text: `${who} is gone.` }
    case 'catching up':
      return { level: 'watch', text: `${who} catches up.` }
    case 'draining':
      return { level: 'watch', text: `${who} finishes its requests and stops.` }
    case 'maintaining':
      return { level: 'watch', text: `The client of ${who} is under maintenance.` }
    case 'standing still':
      return {
        level: 'bad',
        text: role === 'client' ? 'The chain stands still.' : `${who} takes no new block.`,
      }
    case 'starting':
      return undefined
  }
}

function seconds(ms: number): string {
  return `${(ms / 1_000).toFixed(ms < 10_000 ? 1 : 0)} s`
}
