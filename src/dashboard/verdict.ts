/**
 * Computes the cluster's verdict: the most severe problem, its effect on users, and the action to take.
 *
 * The verdict is a pure function of the members' reports, so the dashboard and `drover status` show the same
 * text (problems.ts).
 */
import { type Condition, conditionOf } from '#telemetry/condition-table.ts'
import type { DisputeReport, StopReport } from '#link/codec/master-status.ts'
import type { MemberRole, MemberSummary, Verdict } from './contract.ts'
import type { RulesReport } from './gateway-report.ts'
import { describeMissingState, describeRejectedRequests, type Problem, PROBLEMS } from './problems.ts'

export interface VerdictInput {
  readonly chain: { readonly hasPartialState: boolean }
  readonly members: readonly MemberSummary[]
  readonly served: { readonly number: number } | null
  readonly traffic: { readonly failed: number | null }
  /** A dev cluster restarts processes that exit. */
  readonly dev: object | null
  readonly dispute?: DisputeReport | undefined
  readonly stopped?: StopReport | undefined
  readonly rules?: RulesReport | undefined
}

/** Detects one problem. Returns the affected members, or undefined if the problem is absent. */
type Rule = (facts: Facts) => readonly (MemberSummary | undefined)[] | undefined

interface Facts extends VerdictInput {
  readonly client: MemberSummary | undefined
  readonly masters: readonly MemberSummary[]
  readonly replicas: readonly MemberSummary[]
  readonly gateway: MemberSummary | undefined
  readonly serving: readonly MemberSummary[]
}

/** Returns the verdict for the most severe problem that applies, or a healthy verdict if none does. */
export function computeVerdict(input: VerdictInput): Verdict {
  const of = (role: MemberRole): MemberSummary[] => input.members.filter((member) => member.role === role)
  const replicas = of('replica')
  const facts: Facts = {
    ...input,
    client: of('client')[0],
    gateway: of('gateway')[0],
    masters: of('master'),
    replicas,
    serving: replicas.filter(({ active }) => active),
  }
  for (const problem of Object.keys(PROBLEMS) as Problem[]) {
    const found = RULES[problem](facts)
    if (found !== undefined)
      return verdictOn(
        problem,
        found.flatMap((member) => member ?? []),
        facts,
      )
  }
  return healthyVerdict(facts)
}

const RULES = {
  gatewayDown: ({ gateway }) => (gateway?.state === 'down' ? [gateway] : undefined),
  noBlockYet: ({ served, gateway, replicas }) =>
    served === null && !replicas.every(isDown) ? [gateway] : undefined,
  noReplica: ({ serving, replicas }) => (serving.length === 0 ? replicas : undefined),
  mastersDiffer: ({ members }) =>
    notDown(members.filter(({ conditions }) => conditions.includes('feed/disputed'))),
  clientDown: ({ client }) => (client?.state === 'down' ? [client] : undefined),
  chainStalled: ({ client }) => (client?.state === 'stalled' ? [client] : undefined),
  feedStalled: ({ masters, replicas }) =>
    [masters, replicas].map(notDown).find((role) => role?.every(hasFeedProblem)),
  noMaster: ({ masters }) => (masters.every(isDown) ? nonEmpty(masters) : undefined),
  allImpaired: ({ masters, replicas, gateway }) =>
    [masters, replicas, gateway === undefined ? [] : [gateway]]
      .map(notDown)
      .find((role) => role?.every((member) => worstOf(member)?.level === 'error')),
  mastersStalled: ({ masters }) =>
    masters.some(({ state }) => state === 'stalled') &&
    masters.every(({ state }) => state === 'down' || state === 'stalled')
      ? masters
      : undefined,
  mastersCatchUp: ({ masters }) =>
    nonEmpty(masters.filter(({ active, state }) => active && state === 'catching up').slice(0, 1)),
  headBehind: ({ gateway }) => (gateway?.conditions.includes('gateway/head-behind') ? [gateway] : undefined),
  headStale: ({ serving }) =>
    serving.every(({ conditions }) => conditions.includes('head/stale')) ? serving : undefined,
  impaired({ members }) {
    const running = notDown(members)
    const worst =
      running?.find((member) => worstOf(member)?.level === 'error') ??
      running?.find((member) => worstOf(member))
    return worst && running?.filter((member) => worstOf(member) === worstOf(worst))
  },
  replicaDown: ({ replicas }) => nonEmpty(replicas.filter(isDown)),
  replicaCatchesUp: ({ replicas }) => nonEmpty(replicas.filter(({ state }) => state === 'catching up')),
  oneMasterDown: ({ masters }) => nonEmpty(masters.filter(isDown)),
  // These can last for months, so they must not hide another problem.
  noRules: ({ members }) => notDown(members.filter(({ conditions }) => conditions.includes('fork/no-rules'))),
  noStateSource: ({ replicas }) =>
    notDown(replicas.filter(({ conditions }) => conditions.includes('state-sync/no-source'))),
} as const satisfies Readonly<Record<Problem, Rule>>

function isDown({ state }: MemberSummary): boolean {
  return state === 'down'
}

/** Returns the members that are not down, or undefined if there are none. */
function notDown(members: readonly MemberSummary[]): readonly MemberSummary[] | undefined {
  return nonEmpty(members.filter((member) => !isDown(member)))
}

function hasFeedProblem({ conditions }: MemberSummary): boolean {
  return conditions.includes('feed/unreachable') || conditions.includes('feed/silent')
}

/** Problems that are detected from conditions, so member states do not show when they started. */
const BY_CONDITION: readonly Problem[] = [
  'mastersDiffer',
  'feedStalled',
  'allImpaired',
  'headBehind',
  'headStale',
  'impaired',
  'noRules',
  'noStateSource',
]

/** Conditions that a dedicated problem describes better. */
const COVERED_CONDITIONS = [
  'replica/catching-up',
  'replica/behind',
  'chain/stalled',
  'head/stale',
  'gateway/head-behind',
  'fork/no-rules',
  'state-sync/no-source',
]

/** Returns the member's most severe condition that an operator should see. */
function worstOf({ conditions }: MemberSummary): Condition | undefined {
  const known = conditions.flatMap((code) =>
    COVERED_CONDITIONS.includes(code) ? [] : (conditionOf(code) ?? []),
  )
  return known.find(({ level }) => level === 'error') ?? known.find(({ level }) => level === 'warn')
}

function nonEmpty(members: readonly MemberSummary[]): readonly MemberSummary[] | undefined {
  return members.length === 0 ? undefined : members
}

function verdictOn(problem: Problem, about: readonly MemberSummary[], facts: Facts): Verdict {
  const { served, serving, replicas, dev, chain } = facts
  const condition = about[0] && worstOf(about[0])
  const [message = '', more = ''] = condition?.message.split(': ') ?? []
  const stop = condition === conditionOf('fork/stopped') ? facts.stopped : undefined
  const times = about.map(({ catchUpMs }) => catchUpMs)
  const text = PROBLEMS[problem]({
    who: names(about),
    isOne: about.length === 1,
    isDev: dev !== null,
    head: served === null ? 'no block' : `block ${count(served.number)}`,
    ahead: blocks(about[0]?.behind ?? 0),
    left: times.includes(null) ? null : timeLeft(Math.max(...times.map((ms) => ms ?? 0))),
    rejected: describeRejectedRequests(chain.hasPartialState),
    missingState: describeMissingState(chain.hasPartialState),
    condition: { message, detail: more, remedy: stop?.text ?? condition?.remedy ?? '' },
    dispute: facts.dispute,
    rules: facts.rules,
    failures: describeFailures(facts),
    serving: `${serving.length} of ${replicas.length} replicas ${serving.length === 1 ? 'is' : 'are'} serving.`,
  })
  return { ...text, since: BY_CONDITION.includes(problem) ? null : latest(about) }
}

function healthyVerdict({ members, replicas, serving }: Facts): Verdict {
  const idle = replicas.filter(({ active }) => !active)
  const [only] = replicas
  return {
    level: 'ok',
    title: 'Healthy',
    effect:
      idle.length > 0
        ? `${serving.length} of ${replicas.length} replicas are serving. The gateway is not routing to ${names(idle)}.`
        : replicas.length === 1
          ? `${only?.id} is serving the latest block.`
          : `${replicas.length === 2 ? 'Both' : `All ${replicas.length}`} replicas are serving the latest block.`,
    since: latest(members),
    advice: null,
  }
}

/** Describes recent request failures, which only the gateway counts. Returns an empty string if unknown. */
function describeFailures({ traffic: { failed } }: Facts): string {
  if (failed === null) return ''
  if (failed === 0) return 'No request failed in the last minute.'
  return `${count(failed)} ${failed === 1 ? 'request' : 'requests'} failed in the last minute.`
}

function latest(members: readonly MemberSummary[]): number | null {
  const times = members.flatMap(({ since }) => since ?? [])
  return times.length === 0 ? null : Math.max(...times)
}

const count = (value: number): string => value.toLocaleString('en')
const blocks = (n: number): string => `${count(n)} ${n === 1 ? 'block' : 'blocks'}`

function timeLeft(ms: number): string {
  return ms < 90_000 ? `${Math.max(1, Math.round(ms / 1_000))} s` : `${Math.round(ms / 60_000)} min`
}

function names(members: readonly MemberSummary[]): string {
  const ids = members.map(({ id }) => id)
  return ids.length < 3 ? ids.join(' and ') : `${ids.slice(0, -1).join(', ')} and ${ids.at(-1)}`
}
