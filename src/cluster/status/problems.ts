/**
 * The table of cluster problems and their texts, ranked by their effect on callers and on the node, with causes
 * before their symptoms.
 *
 * The dashboard and `drover status` both read this table, so an operator sees the same wording in each. The
 * table has no severity levels, because verdict.ts derives the level from what callers get.
 */
import type { Source } from '#ethereum/chain/block/frame.ts'
import { CONDITIONS } from '#base/telemetry/condition-table.ts'
import type { Verdict } from './contract.ts'
import type { RulesReport } from './gateway-report.ts'
import type { DifferenceReport } from '#cluster/link/self-check-report.ts'

/** The facts and ready-made phrases from which the text of a problem is built. */
interface ProblemValues {
  /** The affected members: `r1 and r2`. */
  readonly who: string
  /** True if exactly one member is affected. */
  readonly isOne: boolean
  /** The served head: `block 5,166`. */
  readonly head: string
  /** How far the node is ahead: `1,200 blocks`. */
  readonly ahead: string
  /** Estimated time to catch up: `4 s`; null if unknown. */
  readonly left: string | null
  /** Describes which requests fail while no node is reachable. */
  readonly rejected: string
  /**
   * A condition's texts from base/telemetry/condition-table.ts: `the disk is full`, `block writes are paused`,
   * `free disk space …`.
   */
  readonly condition: { readonly message: string; readonly detail: string; readonly remedy: string }
  /** Recent request failures: `No request failed in the last minute.` Empty if unknown. */
  readonly failures: string
  /** `The node served 97 % of the reads in the last minute.` Empty if it served none. */
  readonly nodeShare: string
  /** The replicas that are down: `r1 and r2`. Empty if none is. */
  readonly down: string
  readonly isAnyReplicaUp: boolean
  /** How many replicas are routable: `2 of 3 replicas are serving.` */
  readonly serving: string
  /** True if the affected members restart automatically, as they do in a dev cluster. */
  readonly isDev: boolean
  /** The disagreement between two masters about a block, if a master has reported one. */
  readonly mismatch?: string | undefined
  /** A confirmed difference between a replica's response and a node's, if a gateway has found one. */
  readonly difference?: DifferenceReport | undefined
  /** Why the rules are not trusted and how blocks are proven meanwhile, if that has been reported. */
  readonly rules?: RulesReport | undefined
  /** What callers get at each gateway: `g2 refuses reads. g1 and g3 are serving.` */
  readonly callers: string
  /** How callers are affected, or that they are served. */
  readonly outcome: string
  /** True if a load balancer has a gateway to send callers to. */
  readonly isAnyReady: boolean
  /**
   * True if the served head comes from a node instead of the feed, and no gateway that is ready fails its
   * callers.
   */
  readonly isServedByNode: boolean
  /**
   * Sentences on the first few unreachable hosts or paths or, if there are none, the reason that a gateway
   * reports.
   */
  readonly cause: string
  /** The title of a problem whose title depends on the details, such as `g1 cannot reach r2`. */
  readonly finding: string
}

type ProblemText = Omit<Verdict, 'since' | 'level'>

const CHECK_NETWORK =
  'Check that both ends are running, the network and firewall between them, and the advertised address.'

const WAIT_FOR_REPLICA = 'Wait. If the lag grows, the disk or the CPU is too slow.'

const FREE_SPACE =
  'Free disk space or, if no node shares the volume, lower --min-free-disk. Writing resumes automatically.'

/** The title, effect and advice of each problem. The order of the keys is their priority, highest first. */
export const PROBLEMS = {
  isolated: ({ finding, callers }) => ({
    title: finding,
    effect: sentences('The rest of the cluster may be serving.', callers),
    advice: 'Check this host’s own network first, and run drover status on another machine.',
  }),
  noGatewayResponds: () => ({
    title: 'No gateway has reported',
    effect:
      'What callers get is unknown: a gateway that is busy, or unreachable from here, may be serving them.',
    advice: 'Check this machine’s network first, then request /ready through the load balancer.',
  }),
  gatewayDown: ({ isDev, isOne, isAnyReplicaUp }) => ({
    title: isOne ? 'Gateway is down' : 'All gateways are down',
    effect: sentences(
      `Requests to ${isOne ? 'it' : 'them'} fail.`,
      isAnyReplicaUp ? 'The replicas still serve at their own addresses.' : '',
    ),
    advice: isOne
      ? `${isDev ? 'No action needed: it restarts automatically.' : 'Restart it.'} It stores no chain data.`
      : 'Restart them, and check their logs.',
  }),
  dnsFails: ({ finding, outcome }) => ({
    title: finding,
    effect: outcome,
    advice: 'Check the DNS server, and the path to it. The services behind those names may be working.',
  }),
  noBlockYet: () => ({
    title: 'Waiting for the first block',
    effect: 'Requests are served as soon as one replica has it.',
    advice: 'If this lasts, check the master’s log: it begins a feed only after its node has synced.',
  }),
  replicasCatchUp: ({ isOne, left, callers }) => ({
    title: `${isOne ? 'The replica is' : 'All replicas are'} catching up${timeLeft(left)}`,
    effect: callers,
    advice: left === null ? WAIT_FOR_REPLICA : null,
  }),
  noReplica: ({ head, down, callers }) => ({
    title: 'No replica is available',
    effect: sentences(callers, down && `Down: ${down}.`),
    advice:
      head === 'no block'
        ? 'Check the first replica’s log. In a new cluster, replicas wait until the node has synced.'
        : 'Check the first replica’s log: one cause often stops all replicas.',
  }),
  gatewayRefuses: ({ isAnyReady, finding, cause, callers }) => ({
    title: finding,
    effect: sentences(cause, callers),
    advice: `${isAnyReady ? 'Send callers to the gateways that are ready, and' : 'No gateway reports that it is ready:'} restore what is unreachable. Gateways recover automatically.`,
  }),
  mastersDiffer: ({ mismatch }) => ({
    title: 'Masters disagree about a block',
    effect: `The replicas’ state may be wrong, so the nodes serve state reads and calls. ${mismatch ?? 'The masters’ logs name both masters and a key'}.`,
    advice: 'Check that key on a node that you trust, stop the wrong master, and start a new generation.',
  }),
  clientDown: ({ head, rejected }) => ({
    title: 'Node is down',
    effect: `Reads are served at ${head}. No new blocks arrive. ${rejected}`,
    advice: 'Check the node, and restart it if it stays down. The masters resume automatically.',
  }),
  chainStalled: ({ head }) => ({
    title: 'Chain stalled',
    effect: `Reads are served at ${head}. Drover is working, but the node has no newer block.`,
    advice: 'Check the node, its peers, and any consensus client or rollup node.',
  }),
  feedStalled: ({ finding, outcome }) => ({
    title: finding || 'Feed stalled',
    effect: outcome,
    advice: finding
      ? FREE_SPACE
      : 'Check the feed host or the brokers: they may be down or out of disk space.',
  }),
  noMaster: ({ finding, isOne, head, rejected, isServedByNode, callers }) => ({
    title: finding || (isOne ? 'Master is down' : 'All masters are down'),
    effect: isServedByNode ? callers : `Reads are served at ${head}, which is falling behind. ${rejected}`,
    advice: finding
      ? 'If this lasts, check the masters’ logs.'
      : 'Start a master. It resumes from the end of the feed.',
  }),
  allImpaired: ({ who, outcome, condition: { message, detail, remedy } }) => ({
    title: `${who}: ${message}`,
    effect: sentences(sentence(detail), outcome),
    advice: sentence(remedy),
  }),
  mastersStalled: ({ isOne, outcome }) => ({
    title: isOne ? 'Master stalled' : 'Masters stalled',
    effect: outcome,
    advice: 'A block may not match its header, or the feed is slow. Check the masters’ logs.',
  }),
  mastersCatchUp: ({ ahead, left, outcome }) => ({
    title: `Masters are catching up${timeLeft(left)}`,
    effect: `The node is ${ahead} ahead of the feed. ${outcome}`,
    advice: 'Wait. If the lag grows, the masters’ machine is too slow.',
  }),
  headBehind: ({ head }) => ({
    title: 'Served head is behind the node',
    effect: `Reads are served at ${head}, and eth_syncing reports the lag.`,
    advice: 'Check the feed, the masters and the replicas, in this order.',
  }),
  gatewayLags: ({ finding, cause, callers }) => ({
    title: finding,
    effect: sentences(cause, callers),
    advice: 'Send callers to the other gateways, and check this one’s connections to the replicas.',
  }),
  headStale: ({ head }) => ({
    title: 'Served head is old',
    effect: `Reads are served at ${head}, which is older than five block times.`,
    advice: 'Check that the node is synced, and that the clocks are right.',
  }),
  noMasterReachable: ({ who, isOne, rejected, cause }) => ({
    title: `${isOne ? 'Gateway' : 'Gateways'} ${who} cannot reach a master`,
    effect: sentences(cause, rejected),
    advice: CHECK_NETWORK,
  }),
  replicaDiffers: ({ difference }) => ({
    title: `${listNames(difference?.replicas ?? [])}: an answer differs from that of the node and the other replicas`,
    ...describeDifference(difference),
  }),
  hostLost: ({ finding, cause, callers, failures }) => ({
    title: finding,
    effect: sentences(callers, failures, cause),
    advice: 'Check the machine, its network, and that Drover is running on it.',
  }),
  hostIdle: ({ finding, callers, failures }) => ({
    title: finding,
    effect: sentences(callers, failures),
    advice: 'The host is up. If this lasts, start Drover there or check its log.',
  }),
  noFullState: ({ who, isOne, nodeShare, failures }) => ({
    title: `${isOne ? `Replica ${who} is` : `Replicas ${who} are`} down, and no other has the full state`,
    effect: sentences('The node serves the state that the others lack.', nodeShare, failures),
    advice: `Restart ${isOne ? 'it' : 'them'}, and watch the node’s load meanwhile.`,
  }),
  noQuorum: ({ cause, callers }) => ({
    title: 'Control store has no quorum',
    effect: sentences(
      callers,
      cause,
      'New gateways cannot join the group, and one that crashes stops reads at the head until it is back.',
    ),
    advice: 'Restore a majority of its members, and the network between them.',
  }),
  oneGatewayDown: ({ finding, cause, callers, isDev }) => ({
    title: finding,
    effect: sentences(callers, cause),
    advice: isDev
      ? null
      : 'Check that it is running, and that the other members can reach its internal port.',
  }),
  maintenance: ({ who, callers, failures }) => ({
    title: `The node of ${who} is under maintenance`,
    effect: sentences(callers, failures),
    advice: 'Wait until it has ended. drover maintain --status shows the lease and its reason.',
  }),
  oneClientDown: ({ finding, callers, failures }) => ({
    title: finding,
    effect: sentences(callers, failures),
    advice: 'Start the node, or run drover doctor on that machine. The master resumes automatically.',
  }),
  unreachable: ({ finding, callers, failures }) => ({
    title: finding,
    effect: sentences(callers, failures),
    advice: CHECK_NETWORK,
  }),
  impaired: describeCondition,
  replicaDown: ({ who, isOne, failures, serving, isDev }) => {
    const restart = isOne ? 'Restart it: it' : 'Restart them: each'
    return {
      title: isOne ? `Replica ${who} is down` : `Replicas ${who} are down`,
      effect: sentences(failures, serving),
      advice: isDev
        ? `No action needed: ${isOne ? 'it' : 'each replica'} restarts automatically and resumes from its last block.`
        : `${restart} resumes from its last block.`,
    }
  },
  oneMasterDown: ({ who, isOne, failures, isDev }) => ({
    title: isOne ? `Master ${who} is down` : `Masters ${who} are down`,
    effect: sentences(failures, 'Another master is publishing new blocks.'),
    advice: isDev ? 'No action needed: it restarts automatically.' : 'Restart it before the other one fails.',
  }),
  missing: ({ who, isOne, failures, serving }) => ({
    title: `${who} ${isOne ? 'is' : 'are'} missing`,
    effect: sentences(
      `The cluster file lists ${isOne ? 'it' : 'them'}, but no member has seen ${isOne ? 'it' : 'them'}.`,
      failures,
      serving,
    ),
    advice: 'Run drover doctor on that machine, and then drover run.',
  }),
  degraded: describeCondition,
  replicaCatchesUp: ({ who, isOne, failures, serving, left }) => ({
    title: `${isOne ? `Replica ${who} is` : `Replicas ${who} are`} catching up${timeLeft(left)}`,
    effect: sentences(failures, serving),
    advice: left === null ? WAIT_FOR_REPLICA : null,
  }),
  masterStarts: ({ who, isOne, failures }) => ({
    title: isOne ? `Master ${who} is starting` : `Masters ${who} are starting`,
    effect: sentences(failures, 'A master publishes blocks once it has read the feed.'),
    advice: 'If this lasts, check its log.',
  }),
  gatewayDegraded: ({ finding, callers, cause, failures }) => ({
    title: finding,
    effect: sentences(cause, callers, failures),
    advice: 'Check that gateway’s log, and the reasons in drover_rpc_retryable_errors_total.',
  }),
  notReady: ({ who, isOne, cause, failures }) => ({
    title: `${who} ${isOne ? 'has' : 'have'} not reported ready`,
    effect: sentences(cause, failures),
    advice: 'If this lasts, check /ready and the log there.',
  }),
  atRisk: describeCondition,
  damagedFiles: () => ({
    title: 'Files are damaged',
    effect: 'A process that needs them cannot start or catch up.',
    advice: 'Check the disk, and see the log of that process.',
  }),
  diskLow: () => ({
    title: 'Disk space is low',
    effect: 'Copies, caches and backfill are paused. Block writes stop at half of --min-free-disk.',
    advice: FREE_SPACE,
  }),
  jobFailing: () => ({
    title: 'A job keeps failing',
    effect: 'It runs in the background, so requests are still served.',
    advice: 'Read the warnings and errors in that machine’s log, and run drover doctor there.',
  }),
  differsFromNode: ({ difference }) => ({
    title: `${difference?.name} differs from the node`,
    ...describeDifference(difference),
  }),
  noRules: ({ rules }) => ({
    title: 'Following without rules',
    effect: sentences(
      'The node serves traces, fees, and the calls that are not portable.',
      rules === undefined ? '' : describeRules(rules),
    ),
    advice: sentence(rules?.remedy ?? CONDITIONS['fork/no-rules'].remedy),
  }),
  noStateSource: ({ who }) => ({
    title: `${who}: state sync has no source`,
    effect: 'Requests are served, but state that is read for the first time comes from the node.',
    advice: sentence(CONDITIONS['state-sync/no-source'].remedy),
  }),
} as const satisfies Readonly<Record<string, (values: ProblemValues) => ProblemText>>

export type Problem = keyof typeof PROBLEMS

/** Describes a problem that consists of one health condition of some members. */
function describeCondition({ who, failures, condition }: ProblemValues): ProblemText {
  return {
    title: `${who}: ${condition.message}`,
    effect: sentences(sentence(condition.detail), failures),
    advice: sentence(condition.remedy),
  }
}

/**
 * Describes which requests fail while the node is unreachable.
 *
 * @param hasPartialState true if some state exists only on the node
 */
export function describeRejectedRequests(hasPartialState: boolean): string {
  return hasPartialState
    ? 'Transactions are rejected, and so are reads that need the node.'
    : 'Transactions are rejected.'
}

/** Like `describeRejectedRequests`, while every reachable node is behind the cluster's head. */
export function describeLaggingNode(hasPartialState: boolean): string {
  const transactions = 'Transactions reach only a node that is behind'
  return hasPartialState ? `${transactions}, and reads that need the node are rejected.` : `${transactions}.`
}

/**
 * Describes when reads of state that no replica has start to fail. Returns an empty string if replicas have
 * the full state.
 */
export function describeMissingState(hasPartialState: boolean): string {
  return hasPartialState ? 'State that no replica has stays readable until the node prunes it.' : ''
}

/** Capitalizes `text` and appends a full stop. An empty string stays empty. */
export function sentence(text: string): string {
  return text === '' ? '' : `${text.charAt(0).toUpperCase()}${text.slice(1)}.`
}

/**
 * Joins names with commas and "and". With more than `max` names, the last are replaced by a count, as in `a,
 * b, c and 5 more`.
 */
export function listNames(names: readonly string[], max = 4): string {
  const shown = names.length > max ? [...names.slice(0, max - 1), `${names.length - max + 1} more`] : names
  return shown.length < 3 ? shown.join(' and ') : `${shown.slice(0, -1).join(', ')} and ${shown.at(-1)}`
}

/**
 * Describes a difference that a gateway has found between a replica's response and a node's: the field, both
 * values and the request.
 */
export function describeDifference(
  difference: DifferenceReport | undefined,
): Record<'effect' | 'advice', string> {
  const { field, replicaValue, nodeValue, node, request, others = [], remedy = '' } = difference ?? {}
  return {
    effect: sentences(
      `${field} is ${replicaValue} in Drover, but ${nodeValue} at the node of ${node}.`,
      others.length > 0 ? `Also affected: ${listNames(others, 8)}.` : '',
      `The request: ${request}`,
    ),
    advice: sentence(remedy),
  }
}

function timeLeft(left: string | null): string {
  return left === null ? '' : `: about ${left} left`
}

/** Joins sentences with spaces, and skips empty ones. */
export function sentences(...all: readonly string[]): string {
  return all.filter((one) => one !== '').join(' ')
}

/**
 * A description of how each change source proves blocks. A master of a later release may report a source that
 * is not listed.
 */
const PROVEN_BY: Readonly<Record<string, string>> = {
  execute: "executing them on the master's own state",
  witness: "executing them on the node's witnesses",
  proofs: "executing them on the node's proofs",
  bal: 'their access lists',
  outcome: "reth's execution outcomes",
  walk: "comparing their tries over the node's P2P port",
  hints: "the node's traces and proofs",
} satisfies Partial<Record<Source, string>>

/**
 * Describes why the rules are not trusted, how blocks are proven meanwhile, and how many blocks the nearest
 * rules have matched.
 */
export function describeRules({ reason, source, matched }: RulesReport): string {
  return sentences(
    sentence(reason),
    source === undefined ? '' : `Blocks are proven by ${PROVEN_BY[source] ?? 'another source'} (${source}).`,
    matched === undefined
      ? ''
      : `Blocks that the nearest rules have matched in a row: ${matched.toLocaleString('en')}.`,
  )
}
