/**
 * Computes the cluster's `Verdict`, the summary of its health: the most severe problem, its effect on users,
 * and the action to take.
 *
 * The result is a pure function of the reports that the members send about themselves, so the dashboard and
 * `drover status` show the same text (problems.ts). The problem only names the cause, whereas the `Level` of
 * severity depends on what callers get at the gateways. A lost feed or replica is therefore not critical by
 * itself, and a missing report counts as unknown rather than as healthy or failed.
 *
 * A *path* is a connection that one process needs to another, and it is *cut* if it fails although both are
 * up. The cluster is healthy only if every member has reported that it is ready, and no path is cut.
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
  describeLaggingNode,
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
  /** Null outside of a dev cluster. A dev cluster restarts processes that exit, except those in `stopped`. */
  readonly dev: Pick<DevCapabilities, 'stopped'> | null
  readonly mismatch?: string | undefined
  readonly stopped?: StopReport | undefined
  /** The error of a replica that is down in a gateway's process. */
  readonly replicaError?: string | undefined
  readonly selfCheck?: SelfCheckReport | undefined
  readonly rules?: RulesReport | undefined
}

/** What is unreachable. The lists hold sentences without full stops. */
export interface NetworkFacts extends Pick<Network, 'lostHosts' | 'feed' | 'control'> {
  /** One sentence for each lost host, on which none of several processes is reachable. */
  readonly hosts: readonly string[]
  /** The names of the hosts that are up, but whose processes are all down. */
  readonly idleHosts?: readonly string[]
  /** The name of the only host that responds, if several others do not. */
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

/** The problems in the order in which they are checked, the most severe first. */
const ORDER = Object.keys(PROBLEMS) as readonly Problem[]

/**
 * Detects one problem. Returns undefined if the problem is absent, and otherwise the affected members. The
 * list is empty for a problem that concerns no particular member.
 */
type Rule = (facts: Facts) => readonly (MemberSummary | undefined)[] | undefined

/** The input, with the members split by role. */
interface Facts extends VerdictInput {
  /** The nodes of all masters, as one member. */
  readonly client: MemberSummary | undefined
  readonly masters: readonly MemberSummary[]
  readonly replicas: readonly MemberSummary[]
  readonly gatewayMembers: readonly MemberSummary[]
  /** The replicas to which a gateway routes requests. */
  readonly serving: readonly MemberSummary[]
}

/**
 * Returns the `Verdict` for the most severe problem that applies, or a healthy one if none does.
 *
 * @param preferred a problem to report if it applies, unless `gatewayRefuses` or a more severe problem does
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
    if (found === undefined) continue

    const affected = found.filter((member) => member !== undefined)
    return { ...verdictOn(problem, affected, facts), problem }
  }
  return healthyVerdict(facts)
}

/**
 * The rule that detects each problem. A rule returns undefined if its problem is absent, and `[]` if it is
 * present but concerns no particular member. `nonEmpty` and `notDown` return undefined for an empty list, so
 * `notDown(members)?.every(…)` is true only if at least one member is running.
 *
 * A rule runs only if no earlier problem applies, so it need not exclude those.
 */
const RULES = {
  isolated: ({ network }) => (network.isolatedHost === undefined ? undefined : []),

  noGatewayResponds({ gatewayMembers }) {
    const areAllDown = gatewayMembers.length > 0 && gatewayMembers.every(isDown)
    return gatewayMembers.every(lacksReport) && !areAllDown ? gatewayMembers : undefined
  },

  gatewayDown: ({ gatewayMembers }) => (gatewayMembers.every(isDown) ? nonEmpty(gatewayMembers) : undefined),
  dnsFails: ({ network }) => (network.unresolved?.length ? [] : undefined),
  noBlockYet: ({ served, isNew, gatewayMembers }) => (served === null && isNew ? gatewayMembers : undefined),

  replicasCatchUp(facts) {
    if (facts.serving.length > 0 || waitsForMasters(facts)) return undefined
    return facts.replicas.every(isOnlyBehind) ? nonEmpty(facts.replicas) : undefined
  },

  noReplica(facts) {
    const { serving, replicas, gatewayMembers, gateways, network } = facts
    if (serving.length > 0 || waitsForMasters(facts)) return undefined

    // No replica serves. Report that, except in three cases in which a later rule names the cause.
    // First, every replica is running but has an error, and no gateway refuses reads.
    const areAllFaulty = nonEmpty(replicas)?.every((one) => !isDown(one) && isFaulty(one))
    if (areAllFaulty && !gateways.some(refuses)) return undefined

    // Second, the replicas have lost the feed, and have therefore fallen behind a gateway that now takes its
    // head from the node.
    const lacksFeed = ({ conditions }: MemberSummary) =>
      conditions.includes('feed/unreachable') || conditions.includes('feed/silent')
    if (gatewayMembers.some(followsNode) && notDown(replicas)?.every(lacksFeed)) return undefined

    // Third, a replica is at the head, and something else explains why it is not used: a failed path, or a
    // gateway that has no read lease (and so serves finalized blocks only), follows the node or is missing
    // its feed.
    const hasOtherCause =
      network.cuts.length + network.services.length > 0 ||
      gateways.some(({ service }) => service === 'finalized blocks only') ||
      gatewayMembers.some(followsNode) ||
      notDown(gatewayMembers)?.every(({ conditions }) => conditions.includes('gateway/feed-missing'))
    if (hasOtherCause && replicas.some(({ state }) => state === 'at head')) return undefined

    return replicas
  },

  gatewayRefuses: (facts) => gatewaysWhere(facts, refuses),
  mastersDiffer: ({ members }) =>
    notDown(members.filter(({ conditions }) => conditions.includes('feed/masters-differ'))),
  clientDown: ({ client }) => (client?.state === 'down' ? [client] : undefined),
  chainStalled: ({ client, masters }) =>
    client?.state === 'stalled' && !notDown(masters)?.every(hasLostChain) ? [client] : undefined,

  feedStalled({ masters, replicas, network: { feed } }) {
    if (feed?.members.every(({ isReachable }) => !isReachable)) return []

    // Ignore `feed/silent` while no master publishes, because a working feed is silent then too.
    const hasNoMaster = masters.length > 0 && masters.every(isOffFeed)
    const codes: readonly ConditionCode[] = hasNoMaster
      ? ['feed/unreachable']
      : ['feed/unreachable', 'feed/silent']
    return findRoleWhereAll([masters, replicas], ({ conditions }) =>
      codes.some((code) => conditions.includes(code)),
    )
  },

  noMaster({ masters }) {
    // Report "no master" only if no condition of a starting master gives a more specific cause.
    const hasOtherCause = notDown(masters)?.some(({ conditions }) =>
      conditions.some((code) => code !== 'feed/silent'),
    )
    return masters.every(isOffFeed) && !hasOtherCause ? nonEmpty(masters) : undefined
  },

  allImpaired: ({ masters, replicas, gatewayMembers }) =>
    findRoleWhereAll(
      [masters, replicas, gatewayMembers],
      (member) => isFaulty(member) || hasLostChain(member),
    ),

  mastersStalled({ masters }) {
    const isStalled = ({ state }: MemberSummary): boolean => state === 'stalled'
    const canNonePublish = masters.every((master) => isOffFeed(master) || isStalled(master))
    return masters.some(isStalled) && canNonePublish ? masters : undefined
  },

  mastersCatchUp({ masters }) {
    // Check only the leader, which is the `active` master. Right after a start there is none, so check all
    // masters unless one is at the head.
    const hasCurrentMaster = masters.some(({ active, state }) => active || state === 'at head')
    const candidates = hasCurrentMaster ? masters.filter(({ active }) => active) : masters
    const lagging = candidates.find(({ state, behind }) => state === 'catching up' && behind !== null)
    return lagging && [lagging]
  },

  headBehind({ gatewayMembers }) {
    const reporting = gatewayMembers.filter((member) => !lacksReport(member))
    return reporting.every(isBehind) ? nonEmpty(reporting) : undefined
  },

  gatewayLags: ({ gatewayMembers }) => nonEmpty(gatewayMembers.filter(isBehind)),

  headStale({ serving, gatewayMembers }) {
    if (gatewayMembers.some(followsNode)) return undefined
    return serving.every(({ conditions }) => conditions.includes('head/stale'))
      ? nonEmpty(serving)
      : undefined
  },

  noMasterReachable: (facts) => gatewaysWhere(facts, ({ reachesMaster }) => reachesMaster === false),
  replicaDiffers: ({ selfCheck }) => (selfCheck?.differences[0]?.replicas.length ? [] : undefined),
  hostLost: ({ network }) => (network.lostHosts.length > 0 ? [] : undefined),
  hostIdle: ({ network }) => (network.idleHosts?.length ? [] : undefined),

  noFullState({ gatewayMembers, replicas }) {
    const reporting = nonEmpty(gatewayMembers.filter((member) => !lacksReport(member)))
    const isLost = reporting?.every(({ conditions }) => conditions.includes('gateway/no-full-state'))

    // Report this only if a replica is down. Otherwise a cut path or a replica's own condition is the cause.
    return isLost ? nonEmpty(replicas.filter(({ state }) => state === 'down')) : undefined
  },

  noQuorum: ({ network }) => (network.control?.hasQuorum === false ? [] : undefined),
  oneGatewayDown: ({ gatewayMembers }) =>
    nonEmpty(gatewayMembers.filter(({ state }) => state === 'down' || state === 'unknown')),

  maintenance({ masters, network: { cuts, clients, services } }) {
    const planned = masters.filter(
      ({ state, conditions }) => state === 'maintaining' && !conditions.includes('maintenance/overdue'),
    )

    // Report maintenance only if it explains every failed path, so that planned work hides no other failure.
    // Each node under maintenance cuts one path, that from its master, and `clients` lists such paths.
    const areOnlyNodesCut = cuts.length + services.length === clients.length
    const areAllCutsPlanned = areOnlyNodesCut && clients.length === planned.length
    return areAllCutsPlanned ? nonEmpty(planned) : undefined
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

  // The remaining problems rank last because they can last for months, and must not hide any other problem meanwhile.
  differsFromNode: ({ selfCheck }) => (selfCheck?.differences.length ? [] : undefined),

  noRules({ members, rules }) {
    // An empty remedy means that the chain is meant to run without rules, which is no problem.
    if (rules?.remedy === '') return undefined
    return notDown(members.filter(({ conditions }) => conditions.includes('fork/no-rules')))
  },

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

/** Returns true for a master that cannot publish, because it is down or has not read the feed yet. */
function isOffFeed(master: MemberSummary): boolean {
  return isDown(master) || isJoining(master)
}

/** Returns true for a member whose report did not arrive, whether or not it is known to be down. */
function lacksReport(member: MemberSummary): boolean {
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

/** Returns the member rows of the gateways that pass a test, or undefined if there are none. */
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

/** Returns the running members of the first role in which all of them pass a test, or undefined if there is none. */
function findRoleWhereAll(
  roles: readonly (readonly MemberSummary[])[],
  test: (member: MemberSummary) => boolean,
): readonly MemberSummary[] | undefined {
  return roles.map(notDown).find((running) => running?.every(test))
}

/**
 * The problems that are detected from conditions. Their start time is unknown, because a member's `since` is
 * only that of its state.
 */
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

/**
 * Finds the most severe condition that any running member has, among those whose impact is one of `impacts`,
 * and returns the members that have it.
 *
 * An impact says what a condition does: `callers` see failures or delays, the `member` does not do its work,
 * it is `waiting` for another, the `node` does more work, or the harm is still `latent`.
 */
function mostAffected({ members }: Facts, impacts: readonly Impact[]): readonly MemberSummary[] | undefined {
  const running = notDown(members) ?? []
  const codes = running.flatMap(({ conditions }) => conditions)
  const worst = worstCondition(codes, impacts)
  return worst && running.filter(({ conditions }) => conditions.includes(worst))
}

/** Returns true if the member's worst condition is an error. */
function isFaulty(member: MemberSummary): boolean {
  return worstOf(member)?.level === 'error'
}

/**
 * Returns true for a member that is catching up, and has no condition that affects callers, stops its work or
 * makes it wait for another member.
 */
function isOnlyBehind({ state, conditions }: MemberSummary): boolean {
  return state === 'catching up' && worstCondition(conditions, ['callers', 'member', 'waiting']) === undefined
}

/**
 * Returns true if the replicas lag only because the masters do: a gateway takes its head from the node, no
 * master is at the head, and nothing keeps any replica from catching up.
 */
function waitsForMasters({ masters, replicas, gatewayMembers }: Facts): boolean {
  if (!gatewayMembers.some(followsNode) || masters.some(({ state }) => state === 'at head')) return false
  return masters.length > 0 && replicas.length > 0 && replicas.every(isOnlyBehind)
}

function nonEmpty(members: readonly MemberSummary[]): readonly MemberSummary[] | undefined {
  return members.length === 0 ? undefined : members
}

/** Builds the `Verdict` for a problem and the members that it affects. */
function verdictOn(problem: Problem, affected: readonly MemberSummary[], facts: Facts): Verdict {
  const { served, serving, replicas, dev, chain } = facts
  const [finding, cause] = hostFindingOf(problem, facts.network) ?? findingOf(problem, affected, facts)
  const callers = describeCallers(facts.gateways, finding)
  const harm = describeHarm(facts)
  const catchUpTimes = affected.map(({ catchUpMs }) => catchUpMs)

  const text = PROBLEMS[problem]({
    outcome: sentences(...harm) || callers,
    isAnyReady: facts.gateways.some(({ isReady }) => isReady),
    isServedByNode: harm.length === 0 && facts.gatewayMembers.some(followsNode),
    finding,
    cause,
    callers,
    who: names(affected),
    isOne: affected.length === 1,
    isDev: dev !== null && !affected.some(({ id }) => dev.stopped.includes(id)),
    head: served === null ? 'no block' : `block ${count(served.number)}`,
    ahead: blocks(affected[0]?.behind ?? 0),
    left: catchUpTimes.includes(null) ? null : timeLeft(Math.max(...catchUpTimes.map((ms) => ms ?? 0))),
    rejected: describeRejectedRequests(chain.hasPartialState),
    condition: conditionTextsOf(affected[0], facts),
    mismatch: facts.mismatch,
    rules: facts.rules,
    difference: facts.selfCheck?.differences[0],
    failures: describeFailures(facts),
    nodeShare: describeNodeShare(facts),
    down: names(replicas.filter(isDown)),
    isAnyReplicaUp: replicas.some(({ state }) => state === 'at head'),
    serving: `${serving.length} of ${replicas.length} replicas ${serving.length === 1 ? 'is' : 'are'} serving.`,
  })

  // Append what the problem's own text may leave out: what callers get at each gateway if that differs, the
  // network failures, and the harm to callers.
  const more: string[] = []
  if (areGatewaysUneven(facts.gateways)) more.push(callers)
  if (APPENDS_CAUSE.includes(problem)) more.push(cause)
  if (!DESCRIBES_HARM.includes(problem)) more.push(...harm)
  more.push(...describeLocalFaults(facts.network))

  return {
    ...text,
    level: levelOf(problem, facts),
    effect: sentences(text.effect, ...more.filter((one) => !text.effect.includes(one))),
    since: BY_CONDITION.includes(problem) ? null : latest(affected),
  }
}

/** Returns the texts of a member's worst condition. They are empty if there is no member or no condition. */
function conditionTextsOf(
  member: MemberSummary | undefined,
  { stopped, replicaError }: Facts,
): Record<'message' | 'detail' | 'remedy', string> {
  const condition = member && worstOf(member)
  const [message = '', detail = ''] = condition?.message.split(': ') ?? []

  // A master that has stopped at a block reports a remedy that is more specific than the condition's.
  const stop = condition === conditionOf('fork/stopped') ? stopped : undefined
  const error = condition === conditionOf('gateway/replica-down') ? replicaError : undefined
  return { message, detail: error ?? detail, remedy: stop?.text ?? condition?.remedy ?? '' }
}

/** Returns true if callers get different service at different gateways, or if any gateway sends its reads to a node. */
function areGatewaysUneven(gateways: readonly Gateway[]): boolean {
  return gateways.some(({ service }) => service !== gateways[0]?.service || service === 'through the node')
}

/** Describes the first few damaged files, bad frames, low disks and failing jobs. Every problem's text includes them. */
function describeLocalFaults(network: NetworkFacts): string[] {
  const { damage, badFrames = [], failingJobs = [] } = network
  return [
    ...damage.slice(0, CAUSES_MAX),
    ...badFrames.slice(0, CAUSES_MAX),
    ...describeLowDisks(network),
    ...failingJobs.slice(0, CAUSES_MAX).map((jobs) => `Failing on ${jobs}.`),
    ...(failingJobs.some((jobs) => jobs.includes('api-keys')) ? ['A revoked API key may still work.'] : []),
  ]
}

/**
 * The problems that harm callers although no gateway reports a failure, because its head is as new as its
 * node's.
 */
const UNSEEN_BY_GATEWAYS: readonly Problem[] = [
  'mastersDiffer',
  'replicaDiffers',
  'chainStalled',
  'headStale',
]

/** The problems whose own text already describes how callers are affected. */
const DESCRIBES_HARM: readonly Problem[] = ['clientDown', 'noMaster', 'noMasterReachable']

/**
 * The problems to whose text the unreachable hosts and paths are appended. These are the problems that can
 * stop reads or the head, apart from the four below, whose cause is already known.
 */
const APPENDS_CAUSE = ORDER.slice(0, ORDER.indexOf('hostLost')).filter(
  (problem) => !['noBlockYet', 'replicasCatchUp', 'clientDown', 'mastersCatchUp'].includes(problem),
)

/**
 * Returns the severity, according to what callers get behind a load balancer that uses only the ready
 * gateways. It is `critical` if no gateway is ready, if a ready one fails its callers, or if a problem of
 * `UNSEEN_BY_GATEWAYS` applies. It is `unknown` if the gateways that might be ready have not reported, and
 * otherwise `warning`.
 */
function levelOf(problem: Problem, facts: Facts): Level {
  const { gateways, gatewayMembers } = facts
  if (problem === 'isolated' || problem === 'noGatewayResponds') return 'unknown'
  if (problem === 'noBlockYet') return 'warning'

  if (!gateways.some(({ isReady }) => isReady))
    return gatewayMembers.some(({ state }) => state === 'unknown') ? 'unknown' : 'critical'

  const isFailing = gateways.some(({ failures }) => failures.length > 0)
  return isFailing || UNSEEN_BY_GATEWAYS.some((one) => RULES[one](facts)) ? 'critical' : 'warning'
}

/** Describes how the gateways that are ready fail their callers. */
function describeHarm({ gateways, masters, chain: { hasPartialState } }: Facts): string[] {
  const harm: string[] = []

  const stale = gateways.find(({ failures }) => failures.includes('stale reads'))
  if (stale)
    harm.push(
      `Reads are served at block ${count(stale.head ?? 0)}, which is falling behind, and receipts do not arrive.`,
      describeMissingState(hasPartialState),
    )

  // Do not call transactions rejected while a node is only behind, because gateways still send them to it.
  const isNodeBehind = masters.some((one) => !isDown(one) && one.conditions.includes('master/client-behind'))
  const describeFailures = isNodeBehind ? describeLaggingNode : describeRejectedRequests
  if (gateways.some(({ failures }) => failures.includes('transactions')))
    harm.push(describeFailures(hasPartialState))

  const ready = gateways.filter(({ isReady }) => isReady)
  const methods = [...new Set(ready.flatMap(({ failingMethods }) => failingMethods))]
  if (methods.length > 0) harm.push(`Calls of ${listNames(methods)} fail.`)

  return harm.filter((text) => text !== '')
}

/**
 * Describes a few disks that are low on space, the feed's first and then the fullest. A full disk may be the
 * cause of any problem, even of a node's exit.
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

/**
 * Returns the `finding` and `cause` of a problem: its title, if that depends on what was found, and the sentences that
 * explain it. Either may be empty.
 */
function findingOf(
  problem: Problem,
  affected: readonly MemberSummary[],
  facts: Facts,
): [finding: string, cause: string] {
  const { cuts, services, lowDisks } = facts.network
  const isOne = affected.length === 1
  const who = `${isOne ? 'Gateway' : 'Gateways'} ${names(affected)}`
  const gateways = facts.gateways.filter(({ id }) => affected.some((member) => member.id === id))
  const causes = rankCauses(facts.network, gateways)
  const cause = explain(causes)

  switch (problem) {
    case 'notReady':
      return ['', sentence(affected[0]?.notReadyReason ?? 'a new block is waiting there')]
    case 'unreachable':
    case 'oneClientDown':
      return [cuts[0] ?? services[0] ?? '', '']
    case 'feedStalled': {
      const isDiskFull = lowDisks.some(({ role, isFull }) => role === 'feed' && isFull)
      return isDiskFull ? ['Feed stalled: the disk is full', ''] : ['', cause]
    }
    case 'noMaster':
      return [affected.some(isJoining) ? 'No master has finished starting' : '', cause]
    case 'gatewayLags':
      return [`${who} ${SERVICE_TEXTS['stale head'][isOne ? 0 : 1]}`, cause]
    case 'oneGatewayDown':
      if (affected.every(isDown)) return [`${who} ${isOne ? 'is' : 'are'} down`, cause]
      return [`${who} ${isOne ? 'does' : 'do'} not respond`, cause]
    case 'gatewayRefuses':
    case 'gatewayDegraded':
      return gatewayFindingOf(gateways, causes, facts)
    default:
      return ['', cause]
  }
}

/** Lists the network failures, the most likely cause first. Cut paths that begin at one of `gateways` rank higher. */
function rankCauses({ hosts, cuts, services }: NetworkFacts, gateways: readonly Gateway[]): string[] {
  // The sentence of a cut has the form "g1, g2 and g3 cannot reach r1".
  const isFromGateway = (cut: string): boolean =>
    gateways.some(({ id }) => cut.split(' cannot ')[0]?.split(/,? /).includes(id))
  return [...hosts, ...cuts.filter(isFromGateway), ...services, ...cuts.filter((cut) => !isFromGateway(cut))]
}

/** Joins the first few causes into a text. */
function explain(causes: readonly string[]): string {
  return sentences(...causes.slice(0, CAUSES_MAX).map((one) => `${one}.`))
}

/** Returns the `finding` and `cause` for gateways that refuse or fail requests. The title names the worst of them. */
function gatewayFindingOf(
  affected: readonly Gateway[],
  causes: readonly string[],
  { gateways, network }: Facts,
): [finding: string, cause: string] {
  const service =
    SERVICES_WORST_FIRST.find((one) => affected.some((gateway) => gateway.service === one)) ?? 'serving'
  const worst = affected.filter((gateway) => gateway.service === service)

  const isPlural = worst.length > 1
  const named = `${isPlural ? 'Gateways' : 'Gateway'} ${listNames(worst.map(({ id }) => id))}`
  const subject = isPlural && worst.length === gateways.length ? 'All gateways' : named
  const verbs = service === 'serving' ? FAILS_REQUESTS : SERVICE_TEXTS[service]
  const finding = `${subject} ${verbs[isPlural ? 1 : 0]}`

  // Without a network failure to blame, use the reason that the gateway reports.
  const all = network.control?.hasQuorum === false ? [NO_QUORUM, ...causes] : causes
  return [finding, all.length > 0 ? explain(all) : sentence(worst[0]?.reason ?? '')]
}

/** Returns the `finding` and `cause` of a problem with DNS or with whole hosts, or undefined for any other problem. */
function hostFindingOf(
  problem: Problem,
  network: NetworkFacts,
): [finding: string, cause: string] | undefined {
  const { lostHosts, idleHosts = [], isolatedHost, control } = network
  if (problem === 'dnsFails') return [network.unresolved?.[0] ?? '', '']
  if (problem === 'isolated') return [`Host ${isolatedHost} reaches no other host`, '']
  if (problem === 'hostIdle') return [`Drover is starting or stopped on ${listNames(idleHosts)}`, '']
  if (problem !== 'hostLost') return undefined

  const finding =
    lostHosts.length === 1
      ? `Host ${lostHosts[0]} is unreachable`
      : `Hosts ${listNames(lostHosts)} are unreachable`
  return [finding, control?.hasQuorum === false ? sentence(NO_QUORUM) : '']
}

/** The maximum number of causes of one kind that a text names. */
const CAUSES_MAX = 2
const NO_QUORUM = 'The control store has no quorum'
const FAILS_REQUESTS = ['is failing requests', 'are failing requests']

/** The singular and plural phrases for what callers get at a gateway, the worst service first. */
const SERVICE_TEXTS = {
  refusing: ['refuses reads', 'refuse reads'],
  'finalized blocks only': ['serves finalized blocks only', 'serve finalized blocks only'],
  'through the node': ['sends reads to a node', 'send reads to a node'],
  'stale head': ['serves an old head', 'serve an old head'],
  unknown: ['does not respond', 'do not respond'],
  serving: ['is serving', 'are serving'],
} as const satisfies Record<Gateway['service'], readonly [string, string]>
const SERVICES_WORST_FIRST = Object.keys(SERVICE_TEXTS) as readonly Gateway['service'][]

/** Describes what callers get at each gateway, the worst first. It omits the service that `title` already states. */
function describeCallers(gateways: readonly Gateway[], title = ''): string {
  const parts: string[] = []
  for (const service of SERVICES_WORST_FIRST) {
    const ids = gateways.filter((gateway) => gateway.service === service).map(({ id }) => id)
    const text = SERVICE_TEXTS[service][ids.length > 1 ? 1 : 0]
    if (ids.length === 0 || title.endsWith(` ${text}`)) continue

    parts.push(`${ids.length === gateways.length ? allGateways(ids.length) : listNames(ids)} ${text}.`)
  }
  return sentences(...parts)
}

/** Returns the subject of a sentence about all gateways of a cluster that has `total` of them. */
function allGateways(total: number): string {
  if (total === 1) return 'The gateway'
  return total === 2 ? 'Both gateways' : `All ${total} gateways`
}

function healthyVerdict(facts: Facts): Verdict {
  const { members, gateways } = facts
  return {
    level: 'ok',
    title: 'Healthy',
    effect: sentences(gateways.length > 1 ? describeCallers(gateways) : '', describeHealthyReplicas(facts)),
    since: latest(members),
    advice: null,
  }
}

/** Describes which replicas serve requests in a healthy cluster. */
function describeHealthyReplicas({ replicas, serving, gateways }: Facts): string {
  const idle = replicas.filter(({ active }) => !active)
  if (idle.length > 0)
    return `${serving.length} of ${replicas.length} replicas are serving. ${gateways.length > 1 ? 'No gateway is' : 'The gateway is not'} routing to ${names(idle)}.`

  if (replicas.length === 1) return `${replicas[0]?.id} is serving the latest block.`
  return `${replicas.length === 2 ? 'Both' : `All ${replicas.length}`} replicas are serving the latest block.`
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

/** Returns when the last of these members entered its state, or null if that is unknown for all. */
function latest(members: readonly MemberSummary[]): number | null {
  const times = members.flatMap(({ since }) => since ?? [])
  return times.length === 0 ? null : Math.max(...times)
}

const count = (value: number): string => value.toLocaleString('en')
const blocks = (n: number): string => `${count(n)} ${n === 1 ? 'block' : 'blocks'}`

/** Formats an estimate in seconds or, from 90 s on, in minutes. */
function timeLeft(ms: number): string {
  return ms < 90_000 ? `${Math.max(1, Math.round(ms / 1_000))} s` : `${Math.round(ms / 60_000)} min`
}

function names(members: readonly MemberSummary[]): string {
  return listNames(members.map(({ id }) => id))
}
