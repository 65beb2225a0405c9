/**
 * Computes the cluster's verdict: the most severe problem, its effect on users, and the action to take.
 *
 * The verdict is a pure function of the members' reports, so the dashboard and `drover status` show the same
 * text (problems.ts).
 */
import { type Condition, conditionOf } from '#telemetry/condition-table.ts'
import type { DisputeReport } from '#link/codec/master-status.ts'
import type { MemberRole, Standing, Verdict } from './contract.ts'
import { fadingState, refusedWithoutClient, type Trouble, TROUBLES } from './troubles.ts'

export interface Judged {
  readonly chain: { readonly hasHoles: boolean }
  readonly members: readonly Standing[]
  readonly served: { readonly number: number } | null
  readonly traffic: { readonly failed: number | null }
  /** A dev cluster restarts processes that exit. */
  readonly dev: object | null
  readonly dispute?: DisputeReport | undefined
}

/** Detects one problem. Returns the affected members, or undefined if the problem is absent. */
type Rule = (facts: Facts) => readonly (Standing | undefined)[] | undefined

interface Facts extends Judged {
  readonly client: Standing | undefined
  readonly masters: readonly Standing[]
  readonly replicas: readonly Standing[]
  readonly gateway: Standing | undefined
  readonly answering: readonly Standing[]
}

/** Returns the verdict for the most severe problem that applies, or a healthy verdict if none does. */
export function judge(judged: Judged): Verdict {
  const of = (role: MemberRole): Standing[] => judged.members.filter((member) => member.role === role)
  const replicas = of('replica')
  const facts: Facts = {
    ...judged,
    ...{ client: of('client')[0], gateway: of('gateway')[0], masters: of('master'), replicas },
    answering: replicas.filter(({ active }) => active),
  }
  for (const trouble of Object.keys(TROUBLES) as Trouble[]) {
    const found = RULES[trouble](facts)
    if (found !== undefined)
      return verdictOn(
        trouble,
        found.flatMap((member) => member ?? []),
        facts,
      )
  }
  return allIsWell(facts)
}

const RULES = {
  gatewayDown: ({ gateway }) => (gateway?.state === 'down' ? [gateway] : undefined),
  noBlockYet: ({ served, gateway, replicas }) =>
    served === null && !replicas.every(isGone) ? [gateway] : undefined,
  noReplica: ({ answering, replicas }) => (answering.length === 0 ? replicas : undefined),
  mastersDiffer: ({ members }) =>
    present(members.filter(({ conditions }) => conditions.includes('feed/disputed'))),
  clientDown: ({ client }) => (client?.state === 'down' ? [client] : undefined),
  chainStalled: ({ client }) => (client?.state === 'stalled' ? [client] : undefined),
  feedStalled: ({ masters, replicas }) =>
    [masters, replicas].map(present).find((role) => role?.every(hearsNoFeed)),
  noMaster: ({ masters }) => (masters.every(isGone) ? some(masters) : undefined),
  allImpaired: ({ masters, replicas, gateway }) =>
    [masters, replicas, gateway === undefined ? [] : [gateway]]
      .map(present)
      .find((role) => role?.every((member) => worstOf(member)?.level === 'error')),
  mastersStalled: ({ masters }) =>
    masters.some(({ state }) => state === 'stalled') &&
    masters.every(({ state }) => state === 'down' || state === 'stalled')
      ? masters
      : undefined,
  mastersCatchUp: ({ masters }) =>
    some(masters.filter(({ active, state }) => active && state === 'catching up').slice(0, 1)),
  impaired({ members }) {
    const there = present(members)
    const worst =
      there?.find((member) => worstOf(member)?.level === 'error') ?? there?.find((member) => worstOf(member))
    return worst && there?.filter((member) => worstOf(member) === worstOf(worst))
  },
  replicaDown: ({ replicas }) => some(replicas.filter(isGone)),
  replicaCatchesUp: ({ replicas }) => some(replicas.filter(({ state }) => state === 'catching up')),
  oneMasterDown: ({ masters }) => some(masters.filter(isGone)),
} as const satisfies Readonly<Record<Trouble, Rule>>

function isGone({ state }: Standing): boolean {
  return state === 'down'
}

/** Returns the members that are not down, or undefined if there are none. */
function present(members: readonly Standing[]): readonly Standing[] | undefined {
  return some(members.filter((member) => !isGone(member)))
}

function hearsNoFeed({ conditions }: Standing): boolean {
  return conditions.includes('feed/unreachable') || conditions.includes('feed/silent')
}

/** Problems that are detected from conditions, so member states do not show when they started. */
const BY_CONDITION: readonly Trouble[] = ['mastersDiffer', 'feedStalled', 'allImpaired', 'impaired']

/** Conditions that a dedicated problem describes better. */
const TOLD = ['replica/catching-up', 'replica/behind', 'chain/stalled']

/** Returns the member's most severe condition that an operator should see. */
function worstOf({ conditions }: Standing): Condition | undefined {
  const known = conditions.flatMap((code) => (TOLD.includes(code) ? [] : (conditionOf(code) ?? [])))
  return known.find(({ level }) => level === 'error') ?? known.find(({ level }) => level === 'warn')
}

function some(members: readonly Standing[]): readonly Standing[] | undefined {
  return members.length === 0 ? undefined : members
}

function verdictOn(trouble: Trouble, about: readonly Standing[], facts: Facts): Verdict {
  const { served, answering, replicas, dev, chain } = facts
  const condition = about[0] && worstOf(about[0])
  const [says = '', more = ''] = condition?.says.split(': ') ?? []
  const times = about.map(({ levelInMs }) => levelInMs)
  const words = TROUBLES[trouble]({
    ...{ who: names(about), isOne: about.length === 1, isDev: dev !== null },
    head: served === null ? 'no block' : `block ${count(served.number)}`,
    ahead: blocks(about[0]?.behind ?? 0),
    left: times.includes(null) ? null : timeLeft(Math.max(...times.map((ms) => ms ?? 0))),
    refused: refusedWithoutClient(chain.hasHoles),
    fading: fadingState(chain.hasHoles, about[0]?.behind ?? 0),
    condition: { says, more, remedy: condition?.remedy ?? '' },
    dispute: facts.dispute,
    unharmed: unharmed(facts),
    answering: `${answering.length} of ${replicas.length} replicas ${answering.length === 1 ? 'is' : 'are'} serving.`,
  })
  return { ...words, since: BY_CONDITION.includes(trouble) ? null : latest(about) }
}

function allIsWell({ members, replicas, answering }: Facts): Verdict {
  const resting = replicas.filter(({ active }) => !active)
  const [only] = replicas
  return {
    level: 'good',
    title: 'Healthy',
    effect:
      resting.length > 0
        ? `${answering.length} of ${replicas.length} replicas are serving. The gateway is not routing to ${names(resting)}.`
        : replicas.length === 1
          ? `${only?.id} is serving the latest block.`
          : `${replicas.length === 2 ? 'Both' : `All ${replicas.length}`} replicas are serving the latest block.`,
    since: latest(members),
    advice: null,
  }
}

/** Describes recent request failures, which only the gateway counts. Returns an empty string if unknown. */
function unharmed({ traffic: { failed } }: Facts): string {
  if (failed === null) return ''
  if (failed === 0) return 'No request failed in the last minute.'
  return `${count(failed)} ${failed === 1 ? 'request' : 'requests'} failed in the last minute.`
}

function latest(members: readonly Standing[]): number | null {
  const times = members.flatMap(({ since }) => since ?? [])
  return times.length === 0 ? null : Math.max(...times)
}

const count = (value: number): string => value.toLocaleString('en')
const blocks = (n: number): string => `${count(n)} ${n === 1 ? 'block' : 'blocks'}`

function timeLeft(ms: number): string {
  return ms < 90_000 ? `${Math.max(1, Math.round(ms / 1_000))} s` : `${Math.round(ms / 60_000)} min`
}

function names(members: readonly Standing[]): string {
  const ids = members.map(({ id }) => id)
  return ids.length < 3 ? ids.join(' and ') : `${ids.slice(0, -1).join(', ')} and ${ids.at(-1)}`
}
