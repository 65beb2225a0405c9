/**
 * Computes the cluster's verdict: the most severe problem, its effect on users, and the action to take.
 *
 * The verdict is a pure function of the members' reports, so the dashboard and `drover status` show the same
 * text (problems.ts). The problems only name the cause. The level follows from what callers get at the gateways, so a lost
 * feed or replica is no outage by itself, and a report that did not arrive is neither good nor bad news. The verdict is
 * healthy only if every member has reported that it is ready, and no path is cut.
 */
import { type Condition, type ConditionCode, conditionOf } from '#base/telemetry/condition-table.ts'
import type { StopReport } from '#cluster/link/codec/master-status.ts'
import type {
  DevCapabilities,
  Gateway,
  Level,
  MemberRole,
  MemberSummary,
  Network,
  Reads,
  Verdict,
} from './contract.ts'
import type { RulesReport } from './gateway-report.ts'
import { type Impact, worstCondition } from './impact.ts'
import type { MemberReport } from './reports/member-report.ts'
import {
  describeMissingState,
  describeRejectedRequests,
  listNames,
  type Problem,
  PROBLEMS,
  sentence,
  sentences,
} from './problems.ts'
import type { SelfCheckReport } from '#cluster/link/self-check-report.ts'

export interface VerdictInput {
  readonly chain: { readonly hasPartialState: boolean }
  readonly members: readonly MemberSummary[]
  readonly gateways: readonly Gateway[]
  readonly network: NetworkFacts
  readonly served: { readonly number: number } | null
  /** True if the cluster is known never to have served. */
  readonly isNew?: boolean
  readonly traffic: { readonly failed: number | null }
  readonly reads?: Pick<Reads, 'withoutNode'> | null
  /** A dev cluster restarts processes that exit, unless its dashboard has stopped them. */
  readonly dev: Pick<DevCapabilities, 'stopped'> | null
  readonly mismatch?: string | undefined
  readonly stopped?: StopReport | undefined
  readonly selfCheck?: SelfCheckReport | undefined
  readonly rules?: RulesReport | undefined
}

/** What is unreachable. The lists hold sentences without full stops. */
export interface NetworkFacts extends Pick<Network, 'lostHosts' | 'feed' | 'control'> {
  readonly hosts: readonly string[]
  readonly idleHosts?: readonly string[]
  readonly isolatedHost?: string | undefined
  readonly failingJobs?: readonly string[]
  /** Peers whose names cannot be resolved, because DNS fails. */
  readonly unresolved?: readonly string[]
  /** Paths that are cut although both ends are up. */
  readonly cuts: readonly string[]
  /** Those of `cuts` that are between a master and its node. */
  readonly clients: readonly string[]
  /** Feed hosts, brokers and control members that nobody reaches. */
  readonly services: readonly string[]
  /** Sentences about damaged files of the feed or the control store. */
  readonly damage: readonly string[]
  /** Sentences that name the masters whose frames were rejected. */
  readonly badFrames?: readonly string[]
  readonly lowDisks: readonly (NonNullable<MemberReport['lowDisk']> & {
    readonly role: string
    readonly owner: string
  })[]
}

const ORDER = Object.keys(PROBLEMS) as readonly Problem[]

/** Detects one problem. Returns the affected members, or undefined if the problem is absent. */
type Rule = (facts: Facts) => readonly (MemberSummary | undefined)[] | undefined

interface Facts extends VerdictInput {
  readonly client: MemberSummary | undefined
  readonly masters: readonly MemberSummary[]
  readonly replicas: readonly MemberSummary[]
  readonly gatewayMembers: readonly MemberSummary[]
  readonly serving: readonly MemberSummary[]
}

/**
 * Returns the verdict for the most severe problem that applies, or a healthy verdict if none does.
 *
 * @param preferred a problem to report instead, if it applies and no gateway refuses
 */
export function computeVerdict(
  input: VerdictInput,
  preferred?: Problem,
): Verdict & { readonly problem?: Problem } {
  const of = (role: MemberRole): MemberSummary[] => input.members.filter((member) => member.role === role)
  const replicas = of('replica')
  const facts: Facts = {
    ...input,
    client: of('client')[0],
    gatewayMembers: of('gateway'),
    masters: of('master'),
    replicas,
    serving: replicas.filter(({ active }) => active),
  }
  const order = [...ORDER]
  if (preferred !== undefined) order.splice(order.indexOf('gatewayRefuses') + 1, 0, preferred)
  for (const problem of order) {
    const found = RULES[problem](facts)
    if (found !== undefined)
      return {
        ...verdictOn(
          problem,
          found.flatMap((member) => member ?? []),
          facts,
        ),
        problem,
      }
  }
  return healthyVerdict(facts)
}

const RULES = {
  isolated: ({ network }) => (network.isolatedHost === undefined ? undefined : []),
  gatewaysUnheard: ({ gatewayMembers }) =>
    gatewayMembers.every(isUnheard) && !nonEmpty(gatewayMembers)?.every(isDown) ? gatewayMembers : undefined,
  gatewayDown: ({ gatewayMembers }) => (gatewayMembers.every(isDown) ? nonEmpty(gatewayMembers) : undefined),
  dnsFails: ({ network }) => (network.unresolved?.length ? [] : undefined),
  noBlockYet: ({ served, isNew, gatewayMembers }) => (served === null && isNew ? gatewayMembers : undefined),
  replicasCatchUp: (facts) =>
    facts.serving.length === 0 && facts.replicas.every(isOnlyBehind) && !waitsForMasters(facts)
      ? nonEmpty(facts.replicas)
      : undefined,
  noReplica(facts) {
    const { serving, replicas, gatewayMembers, gateways, network } = facts
    if (waitsForMasters(facts)) return undefined
    // The replicas' own condition names the cause.
    if (!gateways.some(refuses) && nonEmpty(replicas)?.every((one) => !isDown(one) && isFaulty(one)))
      return undefined
    // Without the feed, replicas fall behind a head that follows the node.
    const lacksFeed = ({ conditions }: MemberSummary) =>
      conditions.includes('feed/unreachable') || conditions.includes('feed/silent')
    if (gatewayMembers.some(followsNode) && notDown(replicas)?.every(lacksFeed)) return undefined
    // Working replicas are not the cause if a path is cut, if the feed has stalled, or if the gateways cannot use them.
    const hasOtherCause =
      network.cuts.length + network.services.length > 0 ||
      gateways.some(({ service }) => service === 'finalized blocks only') ||
      gatewayMembers.some(followsNode) ||
      notDown(gatewayMembers)?.every(({ conditions }) => conditions.includes('gateway/feed-missing'))
    return serving.length === 0 && !(hasOtherCause && replicas.some(({ state }) => state === 'at head'))
      ? replicas
      : undefined
  },
  gatewayRefuses: (facts) => gatewaysWhere(facts, refuses),
  mastersDiffer: ({ members }) =>
    notDown(members.filter(({ conditions }) => conditions.includes('feed/masters-differ'))),
  clientDown: ({ client }) => (client?.state === 'down' ? [client] : undefined),
  chainStalled: ({ client, masters }) =>
    client?.state === 'stalled' && !notDown(masters)?.every(hasLostChain) ? [client] : undefined,
  feedStalled({ masters, replicas, network: { feed } }) {
    if (feed?.members.every(({ isReachable }) => !isReachable)) return []
    // Without a master, a working feed is silent too.
    const codes: readonly ConditionCode[] =
      masters.length > 0 && masters.every(isOffFeed)
        ? ['feed/unreachable']
        : ['feed/unreachable', 'feed/silent']
    return [masters, replicas]
      .map(notDown)
      .find((role) => role?.every(({ conditions }) => codes.some((code) => conditions.includes(code))))
  },
  noMaster({ masters }) {
    // A condition that keeps a master from starting says more.
    const hasOtherCause = notDown(masters)?.some(({ conditions }) =>
      conditions.some((code) => code !== 'feed/silent'),
    )
    return masters.every(isOffFeed) && !hasOtherCause ? nonEmpty(masters) : undefined
  },
  allImpaired: ({ masters, replicas, gatewayMembers }) =>
    [masters, replicas, gatewayMembers]
      .map(notDown)
      .find((role) => role?.every((member) => isFaulty(member) || hasLostChain(member))),
  mastersStalled: ({ masters }) =>
    masters.some(({ state }) => state === 'stalled') &&
    masters.every((master) => isOffFeed(master) || master.state === 'stalled')
      ? masters
      : undefined,
  mastersCatchUp: ({ masters }) =>
    // Right after a start, no master has published the head yet.
    nonEmpty(
      masters
        .filter(({ active }) => active || !masters.some((other) => other.active || other.state === 'at head'))
        .filter(({ state, behind }) => state === 'catching up' && behind !== null)
        .slice(0, 1),
    ),
  headBehind({ gatewayMembers }) {
    const heard = gatewayMembers.filter((member) => !isUnheard(member))
    return heard.every(isBehind) ? nonEmpty(heard) : undefined
  },
  gatewayLags: ({ gatewayMembers }) => nonEmpty(gatewayMembers.filter(isBehind)),
  headStale: ({ serving, gatewayMembers }) =>
    !gatewayMembers.some(followsNode) && serving.every(({ conditions }) => conditions.includes('head/stale'))
      ? nonEmpty(serving)
      : undefined,
  noMasterReachable: (facts) => gatewaysWhere(facts, ({ reachesMaster }) => reachesMaster === false),
  replicaDiffers: ({ selfCheck }) => (selfCheck?.differences[0]?.replicas.length ? [] : undefined),
  hostLost: ({ network }) => (network.lostHosts.length > 0 ? [] : undefined),
  hostIdle: ({ network }) => (network.idleHosts?.length ? [] : undefined),
  noFullState({ gatewayMembers, replicas }) {
    const heard = nonEmpty(gatewayMembers.filter((member) => !isUnheard(member)))
    const isLost = heard?.every(({ conditions }) => conditions.includes('gateway/no-full-state'))
    // If none is down, a cut path or a replica's own condition names the cause.
    return isLost ? nonEmpty(replicas.filter(({ state }) => state === 'down')) : undefined
  },
  noQuorum: ({ network }) => (network.control?.hasQuorum === false ? [] : undefined),
  oneGatewayDown: ({ gatewayMembers }) =>
    nonEmpty(gatewayMembers.filter(({ state }) => state === 'down' || state === 'unknown')),
  maintenance({ masters, network: { cuts, clients, services } }) {
    const planned = masters.filter(
      ({ state, conditions }) => state === 'maintaining' && !conditions.includes('maintenance/overdue'),
    )
    // Planned work must not hide another failure.
    const isOnlyFailure = cuts.length + services.length === clients.length
    return isOnlyFailure && clients.length === planned.length ? nonEmpty(planned) : undefined
  },
  oneClientDown: ({ network: { cuts, clients } }) =>
    clients.length > 0 && clients.length === cuts.length ? [] : undefined,
  unreachable: ({ network }) => (network.cuts.length + network.services.length > 0 ? [] : undefined),
  impaired: (facts) => mostAffected(facts, ['callers', 'member']),
  replicaDown: ({ replicas }) => nonEmpty(replicas.filter(({ state }) => state === 'down')),
  oneMasterDown: ({ masters }) => nonEmpty(masters.filter(({ state }) => state === 'down')),
  missing: ({ members }) => nonEmpty(members.filter(({ state }) => state === 'missing')),
  degraded: (facts) => mostAffected(facts, ['waiting', 'node']),
  replicaCatchesUp: ({ replicas }) => nonEmpty(replicas.filter(({ state }) => state === 'catching up')),
  masterStarts: ({ masters }) => nonEmpty(masters.filter(isJoining)),
  gatewayDegraded: (facts) => gatewaysWhere(facts, isDegraded),
  notReady: ({ members }) =>
    nonEmpty(
      members.filter(({ state, notReadyReason }) => state === 'stalled' || notReadyReason !== undefined),
    ),
  atRisk: (facts) => mostAffected(facts, ['latent']),
  damagedFiles: ({ network }) => (network.damage.length > 0 ? [] : undefined),
  diskLow: ({ network }) => (network.lowDisks.length > 0 ? [] : undefined),
  jobFailing: ({ network }) => (network.failingJobs?.length ? [] : undefined),
  // These can last for months, so they must not hide another problem.
  differsFromNode: ({ selfCheck }) => (selfCheck?.differences.length ? [] : undefined),
  noRules: ({ members, rules }) =>
    rules?.remedy === ''
      ? undefined
      : notDown(members.filter(({ conditions }) => conditions.includes('fork/no-rules'))),
  noStateSource: ({ replicas }) =>
    notDown(replicas.filter(({ conditions }) => conditions.includes('state-sync/no-source'))),
} as const satisfies Readonly<Record<Problem, Rule>>

function isDown({ state }: MemberSummary): boolean {
  return state === 'down' || state === 'missing'
}

/** Returns true for a master that is running, but has not read the feed yet. */
function isJoining({ state, behind }: MemberSummary): boolean {
  return state === 'catching up' && behind === null
}

function isOffFeed(master: MemberSummary): boolean {
  return isDown(master) || isJoining(master)
}

function isUnheard(member: MemberSummary): boolean {
  return isDown(member) || member.state === 'unknown'
}

function isBehind({ conditions }: MemberSummary): boolean {
  return conditions.includes('gateway/head-behind')
}

/** Returns true for a master whose node is far behind the served chain, or has left it for good. */
function hasLostChain({ conditions }: MemberSummary): boolean {
  return conditions.includes('master/client-behind') || conditions.includes('master/reorg-too-deep')
}

function followsNode({ conditions }: MemberSummary): boolean {
  return conditions.includes('gateway/following-node')
}

function refuses({ service }: Gateway): boolean {
  return service === 'refusing' || service === 'finalized blocks only'
}

function isDegraded({ service, isFailingRequests, failures }: Gateway): boolean {
  return service !== 'serving' || isFailingRequests || failures.length > 0
}

function gatewaysWhere(
  { gateways, gatewayMembers }: Facts,
  test: (gateway: Gateway) => boolean,
): readonly MemberSummary[] | undefined {
  const ids = new Set(gateways.filter(test).map(({ id }) => id))
  return nonEmpty(gatewayMembers.filter(({ id }) => ids.has(id)))
}

/** Returns the members that are not down, or undefined if there are none. */
function notDown(members: readonly MemberSummary[]): readonly MemberSummary[] | undefined {
  return nonEmpty(members.filter((member) => !isDown(member)))
}

/** Problems that are detected from conditions, so member states do not show when they started. */
const BY_CONDITION: readonly Problem[] = [
  'mastersDiffer',
  'feedStalled',
  'allImpaired',
  'headBehind',
  'gatewayLags',
  'headStale',
  'noMasterReachable',
  'impaired',
  'degraded',
  'atRisk',
  'gatewayDegraded',
  'notReady',
  'noRules',
  'noStateSource',
]

/** Returns the member's condition with the largest effect. */
function worstOf({ conditions }: MemberSummary): Condition | undefined {
  const worst = worstCondition(conditions)
  return worst === undefined ? undefined : conditionOf(worst)
}

/** Returns the running members that have the cluster's worst condition of these ranks. */
function mostAffected({ members }: Facts, impacts: readonly Impact[]): readonly MemberSummary[] | undefined {
  const running = notDown(members) ?? []
  const codes = running.flatMap(({ conditions }) => conditions)
  const worst = worstCondition(codes, impacts)
  return worst && running.filter(({ conditions }) => conditions.includes(worst))
}

function isFaulty(member: MemberSummary): boolean {
  return worstOf(member)?.level === 'error'
}

/** Returns true for a member that is catching up, and that nothing keeps from it. */
function isOnlyBehind({ state, conditions }: MemberSummary): boolean {
  return state === 'catching up' && worstCondition(conditions, ['callers', 'member', 'waiting']) === undefined
}

/** Returns true if the replicas are behind a head that follows the node because no master has published its block. */
function waitsForMasters({ masters, replicas, gatewayMembers }: Facts): boolean {
  if (!gatewayMembers.some(followsNode) || masters.some(({ state }) => state === 'at head')) return false
  return masters.length > 0 && replicas.length > 0 && replicas.every(isOnlyBehind)
}

function nonEmpty(members: readonly MemberSummary[]): readonly MemberSummary[] | undefined {
  return members.length === 0 ? undefined : members
}

function verdictOn(problem: Problem, about: readonly MemberSummary[], facts: Facts): Verdict {
  const { served, serving, replicas, dev, chain } = facts
  const condition = about[0] && worstOf(about[0])
  const [message = '', detail = ''] = condition?.message.split(': ') ?? []
  const stop = condition === conditionOf('fork/stopped') ? facts.stopped : undefined
  const times = about.map(({ catchUpMs }) => catchUpMs)
  const [finding, cause] = hostFindingOf(problem, facts.network) ?? findingOf(problem, about, facts)
  const callers = describeCallers(facts.gateways, finding)
  const level = levelOf(problem, facts)
  const harm = describeHarm(facts)
  const text = PROBLEMS[problem]({
    outcome: sentences(...harm) || callers,
    isAnyReady: facts.gateways.some(({ isReady }) => isReady),
    isServedByNode: harm.length === 0 && facts.gatewayMembers.some(followsNode),
    finding,
    cause,
    callers,
    who: names(about),
    isOne: about.length === 1,
    isDev: dev !== null && !about.some(({ id }) => dev.stopped.includes(id)),
    head: served === null ? 'no block' : `block ${count(served.number)}`,
    ahead: blocks(about[0]?.behind ?? 0),
    left: times.includes(null) ? null : timeLeft(Math.max(...times.map((ms) => ms ?? 0))),
    rejected: describeRejectedRequests(chain.hasPartialState),
    condition: { message, detail, remedy: stop?.text ?? condition?.remedy ?? '' },
    mismatch: facts.mismatch,
    rules: facts.rules,
    difference: facts.selfCheck?.differences[0],
    failures: describeFailures(facts),
    nodeShare: describeNodeShare(facts),
    down: names(replicas.filter(isDown)),
    isAnyReplicaUp: replicas.some(({ state }) => state === 'at head'),
    serving: `${serving.length} of ${replicas.length} replicas ${serving.length === 1 ? 'is' : 'are'} serving.`,
  })
  // A problem of the head or of one member says nothing about the network, or about gateways that differ.
  const isUneven = facts.gateways.some(
    ({ service }, _, [first]) => service !== first?.service || service === 'through the node',
  )
  const more = [
    ...(isUneven ? [callers] : []),
    ...(NAMES_CAUSE.includes(problem) ? [cause] : []),
    ...(DESCRIBES_HARM.includes(problem) ? [] : harm),
    ...facts.network.damage.slice(0, CAUSES_MAX),
    ...(facts.network.badFrames ?? []).slice(0, CAUSES_MAX),
    ...describeLowDisks(facts.network),
    ...(facts.network.failingJobs ?? []).slice(0, CAUSES_MAX).map((jobs) => `Failing on ${jobs}.`),
  ]
  return {
    ...text,
    level,
    effect: sentences(text.effect, ...more.filter((one) => !text.effect.includes(one))),
    since: BY_CONDITION.includes(problem) ? null : latest(about),
  }
}

/** Problems that affect callers although every gateway answers at its node's head. */
const UNSEEN_BY_GATEWAYS: readonly Problem[] = [
  'mastersDiffer',
  'replicaDiffers',
  'chainStalled',
  'headStale',
]
const DESCRIBES_HARM: readonly Problem[] = ['clientDown', 'noMaster', 'noMasterReachable']
/** The problems that can stop reads or the head, apart from those whose cause is known. */
const NAMES_CAUSE = ORDER.slice(0, ORDER.indexOf('hostLost')).filter(
  (problem) => !['noBlockYet', 'replicasCatchUp', 'clientDown', 'mastersCatchUp'].includes(problem),
)

/** Judges what callers get behind a load balancer, which uses the gateways that are ready. */
function levelOf(problem: Problem, facts: Facts): Level {
  const { gateways, gatewayMembers } = facts
  if (problem === 'isolated' || problem === 'gatewaysUnheard') return 'unknown'
  if (problem === 'noBlockYet') return 'warning'
  if (!gateways.some(({ isReady }) => isReady))
    return gatewayMembers.some(({ state }) => state === 'unknown') ? 'unknown' : 'critical'
  const isFailing = gateways.some(({ failures }) => failures.length > 0)
  return isFailing || UNSEEN_BY_GATEWAYS.some((one) => RULES[one](facts)) ? 'critical' : 'warning'
}

/** Describes how the gateways that are ready fail their callers. */
function describeHarm({ gateways, chain: { hasPartialState } }: Facts): string[] {
  const stale = gateways.find(({ failures }) => failures.includes('stale reads'))
  const methods = [
    ...new Set(gateways.flatMap(({ isReady, failingMethods }) => (isReady ? failingMethods : []))),
  ]
  return [
    stale &&
      `Reads are served at block ${count(stale.head ?? 0)}, which is falling behind, and receipts do not arrive.`,
    stale && describeMissingState(hasPartialState),
    gateways.some(({ failures }) => failures.includes('transactions')) &&
      describeRejectedRequests(hasPartialState),
    methods.length > 0 && `Calls of ${listNames(methods)} fail.`,
  ].flatMap((text) => text || [])
}

/**
 * Names the feed's disk and those with the least space. They may be the cause of any problem, even of a node's exit.
 */
function describeLowDisks({ lowDisks }: NetworkFacts): string[] {
  return lowDisks
    .toSorted((a, b) => Number(b.role === 'feed') - Number(a.role === 'feed') || a.freeBytes - b.freeBytes)
    .slice(0, CAUSES_MAX)
    .map(
      ({ owner, path, freeBytes, isFull }) =>
        `The disk of ${owner} is ${isFull ? 'full' : 'low'}: ${path} has ${count(Math.floor(freeBytes / 2 ** 20))} MiB free.`,
    )
}

/** Returns the title of a problem that is named after what was found, and the sentences that explain it. */
function findingOf(
  problem: Problem,
  about: readonly MemberSummary[],
  facts: Facts,
): [finding: string, cause: string] {
  const { hosts, cuts, services, control } = facts.network
  const isOne = about.length === 1
  const who = `${isOne ? 'Gateway' : 'Gateways'} ${names(about)}`
  const affected = facts.gateways.filter(({ id }) => about.some((member) => member.id === id))
  const isAbout = (cut: string): boolean =>
    affected.some(({ id }) => cut.split(' cannot ')[0]?.split(/,? /).includes(id))
  const causes = [...hosts, ...cuts.filter(isAbout), ...services, ...cuts.filter((cut) => !isAbout(cut))]
  const explain = (all: readonly string[]): string =>
    sentences(...all.slice(0, CAUSES_MAX).map((one) => `${one}.`))
  if (problem === 'notReady')
    return ['', sentence(about[0]?.notReadyReason ?? 'a new block is waiting there')]
  if (problem === 'unreachable' || problem === 'oneClientDown') return [[...cuts, ...services][0] ?? '', '']
  if (
    problem === 'feedStalled' &&
    facts.network.lowDisks.some(({ role, isFull }) => role === 'feed' && isFull)
  )
    return ['Feed stalled: the disk is full', '']
  if (problem === 'noMaster' && about.some(isJoining))
    return ['No master has finished starting', explain(causes)]
  if (problem === 'gatewayLags')
    return [`${who} ${SERVICE_TEXTS['stale head'][Number(!isOne)]}`, explain(causes)]
  if (problem === 'oneGatewayDown') {
    const state = about.every(isDown)
      ? `${isOne ? 'is' : 'are'} down`
      : `${isOne ? 'does' : 'do'} not respond`
    return [`${who} ${state}`, explain(causes)]
  }
  if (problem !== 'gatewayRefuses' && problem !== 'gatewayDegraded') return ['', explain(causes)]
  const service =
    SERVICES_WORST_FIRST.find((one) => affected.some((gateway) => gateway.service === one)) ?? 'serving'
  const worst = affected.filter((gateway) => gateway.service === service)
  const verb = (service === 'serving' ? FAILS_REQUESTS : SERVICE_TEXTS[service])[Number(worst.length > 1)]
  const subject =
    worst.length > 1 && worst.length === facts.gateways.length
      ? 'All gateways'
      : `${worst.length > 1 ? 'Gateways' : 'Gateway'} ${listNames(worst.map(({ id }) => id))}`
  const all = [...(control?.hasQuorum === false ? [NO_QUORUM] : []), ...causes]
  return [`${subject} ${verb}`, all.length > 0 ? explain(all) : sentence(worst[0]?.reason ?? '')]
}

function hostFindingOf(
  problem: Problem,
  network: NetworkFacts,
): [finding: string, cause: string] | undefined {
  const { lostHosts, idleHosts = [], isolatedHost, control } = network
  if (problem === 'dnsFails') return [network.unresolved?.[0] ?? '', '']
  if (problem === 'isolated') return [`Host ${isolatedHost} reaches no other host`, '']
  if (problem === 'hostIdle') return [`Drover is starting or stopped on ${listNames(idleHosts)}`, '']
  if (problem !== 'hostLost') return undefined
  return [
    lostHosts.length === 1
      ? `Host ${lostHosts[0]} is unreachable`
      : `Hosts ${listNames(lostHosts)} are unreachable`,
    control?.hasQuorum === false ? sentence(NO_QUORUM) : '',
  ]
}

const CAUSES_MAX = 2
const NO_QUORUM = 'The control store has no quorum'
const FAILS_REQUESTS = ['is failing requests', 'are failing requests']
/** What callers get at one gateway, and at several. */
const SERVICE_TEXTS = {
  refusing: ['refuses reads', 'refuse reads'],
  'finalized blocks only': ['serves finalized blocks only', 'serve finalized blocks only'],
  'through the node': ['sends reads to a node', 'send reads to a node'],
  'stale head': ['serves an old head', 'serve an old head'],
  unknown: ['does not respond', 'do not respond'],
  serving: ['is serving', 'are serving'],
} as const satisfies Record<Gateway['service'], readonly [string, string]>
const SERVICES_WORST_FIRST = Object.keys(SERVICE_TEXTS) as readonly Gateway['service'][]

/** Describes what callers get at each gateway, the worst first, unless the title says so already. */
function describeCallers(gateways: readonly Gateway[], title = ''): string {
  const parts = SERVICES_WORST_FIRST.flatMap((service) => {
    const ids = gateways.flatMap((gateway) => (gateway.service === service ? gateway.id : []))
    const text = SERVICE_TEXTS[service][Number(ids.length > 1)]
    if (ids.length === 0 || title.endsWith(` ${text}`)) return []
    const all =
      ids.length === 1 ? 'The gateway' : ids.length === 2 ? 'Both gateways' : `All ${ids.length} gateways`
    return `${ids.length === gateways.length ? all : listNames(ids)} ${text}.`
  })
  return sentences(...parts)
}

function healthyVerdict({ members, replicas, serving, gateways }: Facts): Verdict {
  const idle = replicas.filter(({ active }) => !active)
  const [only] = replicas
  return {
    level: 'ok',
    title: 'Healthy',
    effect: sentences(
      gateways.length > 1 ? describeCallers(gateways) : '',
      idle.length > 0
        ? `${serving.length} of ${replicas.length} replicas are serving. ${gateways.length > 1 ? 'No gateway is' : 'The gateway is not'} routing to ${names(idle)}.`
        : replicas.length === 1
          ? `${only?.id} is serving the latest block.`
          : `${replicas.length === 2 ? 'Both' : `All ${replicas.length}`} replicas are serving the latest block.`,
    ),
    since: latest(members),
    advice: null,
  }
}

/** Describes recent request failures, which only gateways count. Returns an empty string if unknown. */
function describeFailures({ traffic: { failed } }: Facts): string {
  if (failed === null) return ''
  if (failed === 0) return 'No request failed in the last minute.'
  return `${count(failed)} ${failed === 1 ? 'request' : 'requests'} failed in the last minute.`
}

/** Describes how many of the recent reads have needed the node. Returns an empty string if none has. */
function describeNodeShare({ reads }: Facts): string {
  const percent = Math.round(100 * (1 - (reads?.withoutNode ?? 1)))
  return percent === 0 ? '' : `The node served ${percent} % of the reads in the last minute.`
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
  return listNames(members.map(({ id }) => id))
}
