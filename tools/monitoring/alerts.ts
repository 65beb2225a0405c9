/**
 * Prometheus alert rules. Each problem that the dashboard reports (dashboard/problems.ts) and each health condition
 * (telemetry/condition-table.ts) that is a warning or an error has an alert with the same wording. A few more alerts cover
 * what neither shows.
 */
import { CONDITIONS, type ConditionCode } from '#telemetry/condition-table.ts'
import {
  type ProblemValues,
  describeRejectedRequests,
  sentence,
  type Problem,
  PROBLEMS,
  type ProblemText,
} from '#dashboard/problems.ts'
import { type Role, rolesWith } from './metrics.ts'

/** Names of the scrape jobs (deploy/prometheus/prometheus.yml). */
export const JOBS = {
  gateway: 'drover-gateway',
  master: 'drover-master',
  replica: 'drover-replica',
  snapshot: 'drover-snapshot',
  feedHost: 'drover-feed-host',
} as const

export const SEVERITIES = { critical: 'critical', warning: 'warning', ok: 'info' } as const

export const RUNBOOKS = 'docs/operations/runbooks.md'

/** Returns the path of an alert's section in the runbooks, from the root of the package. */
export function runbookOf(name: string): string {
  return `${RUNBOOKS}#${name.toLowerCase()}`
}

export interface Alert {
  readonly name: string
  readonly expression: string
  /** How long the expression must hold before the alert fires. */
  readonly for: string
  readonly level: ProblemText['level']
  readonly title: string
  readonly text: string
}

type Rule = Pick<Alert, 'name' | 'expression' | 'for'>

const up = (job: keyof typeof JOBS): string => `up{job="${JOBS[job]}"}`
const byCluster = (what: string, metric: string): string => `${what} by (cluster) (${metric})`
const byTask = (metric: string): string => `max by (cluster, task) (${metric})`
const condition = (role: Role, ...codes: readonly ConditionCode[]): string =>
  `drover_${role}_condition{code${codes.length > 1 ? '=~' : '='}"${codes.join('|')}"}`
const clientHead = byCluster('max', 'drover_master_client_head_block')
const mastersHead = byCluster('max', 'drover_master_head_block')
const published = byCluster('sum', 'increase(drover_master_frames_published_total[1m])')
const noClient = `${byCluster('min', condition('master', 'master/client-unreachable'))} == 1`

const RULES = {
  gatewayDown: {
    name: 'DroverGatewayDown',
    expression: `${up('gateway')} == 0`,
    for: '30s',
  },
  noBlockYet: {
    name: 'DroverGatewayHasNoHead',
    expression: `${up('gateway')} == 1 unless on (instance) drover_gateway_head_block`,
    for: '1m',
  },
  noReplica: {
    name: 'DroverNoRoutableReplicas',
    expression: 'drover_gateway_routable_replicas == 0',
    for: '15s',
  },
  mastersDiffer: {
    name: 'DroverMastersDisagree',
    expression: `${byCluster('max', condition('replica', 'feed/disputed'))} == 1`,
    for: '0s',
  },
  clientDown: {
    name: 'DroverClientDown',
    expression: noClient,
    for: '30s',
  },
  chainStalled: {
    name: 'DroverChainStalled',
    expression: `${byCluster('max', condition('replica', 'chain/stalled'))} == 1 unless on (cluster) ${noClient}`,
    for: '15s',
  },
  feedStalled: {
    name: 'DroverFeedStalled',
    expression: `${up('feedHost')} == 0 or ${byCluster('min', condition('master', 'feed/unreachable'))} == 1`,
    for: '30s',
  },
  damagedFiles: { name: 'DroverFilesDamaged', expression: 'drover_datadir_damaged == 1', for: '1m' },
  diskLow: {
    name: 'DroverDiskLow',
    expression: 'drover_datadir_spare_bytes < 0',
    for: '1m',
  },
  noMaster: {
    name: 'DroverAllMastersDown',
    expression: `${byCluster('max', up('master'))} == 0`,
    for: '30s',
  },
  mastersStalled: {
    name: 'DroverMastersStalled',
    expression: `${clientHead} > ${mastersHead} and on (cluster) ${published} == 0 and on (cluster) ${byCluster('max', condition('master', 'feed/unreachable'))} == 0`,
    for: '1m',
  },
  mastersCatchUp: {
    name: 'DroverMastersBehind',
    expression: `${clientHead} - ${mastersHead} > 3 and on (cluster) ${published} > 0`,
    for: '1m',
  },
  headBehind: {
    name: 'DroverServedHeadBehind',
    // The second part also covers a gateway that has no link to a master. It uses an older head of the node, because a
    // fast chain adds more than ten blocks between the scrapes of two targets.
    expression: `${condition('gateway', 'gateway/head-behind')} == 1 or on (cluster) ${byCluster('max', 'drover_master_client_head_block offset 30s')} - on (cluster) ${byCluster('max', 'drover_gateway_head_block')} > 10`,
    for: '1m',
  },
  headStale: {
    name: 'DroverServedHeadOld',
    expression: `${byCluster('min', condition('replica', 'head/stale'))} == 1 unless on (cluster) ${byCluster('max', condition('gateway', 'gateway/following-node'))} == 1 unless on (cluster) ${byCluster('max', condition('replica', 'chain/stalled'))} == 1`,
    for: '1m',
  },
  unreachable: {
    name: 'DroverPeerUnreachable',
    expression: 'sum by (cluster, job, instance) (drover_peers_unreachable) > 0',
    for: '1m',
  },
  replicaDown: {
    name: 'DroverReplicaDown',
    expression: `${up('replica')} == 0`,
    for: '30s',
  },
  replicaCatchesUp: {
    name: 'DroverReplicaBehind',
    expression: `max by (cluster, instance) (${condition('replica', 'replica/catching-up', 'replica/behind')}) == 1`,
    for: '2m',
  },
  oneMasterDown: {
    name: 'DroverMasterDown',
    expression: `${up('master')} == 0 and on (cluster) ${byCluster('max', up('master'))} == 1`,
    for: '30s',
  },
  jobFailing: {
    name: 'DroverJobFailing',
    expression: 'drover_job_failing == 1',
    // A scheduled job is retried after ten minutes.
    for: '15m',
  },
  noRules: {
    name: 'DroverFollowingWithoutRules',
    // One alert for the cluster. A single block may lack rules because its witness was incomplete.
    expression: `${byCluster('max', `${condition('master', 'fork/no-rules')} or ${condition('replica', 'fork/no-rules')}`)} == 1`,
    for: '1m',
  },
  noStateSource: {
    name: 'DroverStateSyncNoSource',
    expression: `${condition('replica', 'state-sync/no-source')} == 1`,
    for: '5m',
  },
} as const satisfies Readonly<Record<Exclude<Problem, CoveredProblem>, Rule>>

/** The alerts for conditions, for one gateway and for unreachable peers already fire with these problems. */
type CoveredProblem =
  | 'impaired'
  | 'replicaDiffers'
  | 'differsFromNode'
  | 'allImpaired'
  | 'gatewayRefuses'
  | 'gatewayDegraded'
  | 'oneGatewayDown'
  | 'oneClientDown'
  | 'maintenance'
  | 'noMasterReachable'
  | 'isolated'
  | 'gatewaysUnheard'
  | 'hostIdle'
  | 'notReady'
  | 'hostLost'
  | 'noQuorum'
  | 'gatewayLags'
  | 'masterFenced'
  | 'masterStarts'
  | 'missing'

/** Other alerts already cover these conditions. */
const COVERED: readonly ConditionCode[] = [
  'replica/catching-up',
  'replica/behind',
  'chain/stalled',
  'head/stale',
  'gateway/head-behind',
  'state-sync/no-source',
  'master/block-rejected',
  'feed/disputed',
  'fork/no-rules',
]
const CONDITION_FOR = { error: '15s', warn: '5m' } as const

const NUMBER = '{{ . | first | value | printf "%.0f" }}'

/** In an alert, figures are templates that Prometheus fills in. */
const TEMPLATES: ProblemValues = {
  who: '{{ $labels.instance }}',
  isOne: true,
  isDev: false,
  left: null,
  failures: '',
  // Prometheus does not know whether the cluster is attached to a running node.
  rejected: `${describeRejectedRequests(false)} If attached to a running node: ${describeRejectedRequests(true)}`,

  condition: { message: '', detail: '', remedy: '' },
  head: `{{ with ${queryOf('max(drover_gateway_head_block{cluster=%q})')} }}block ${NUMBER}{{ else }}the latest block of the replicas{{ end }}`,
  ahead: '{{ $value }} blocks',
  serving: `Routable replicas: {{ with ${queryOf('max(drover_gateway_routable_replicas{cluster=%q})')} }}${NUMBER}{{ else }}none{{ end }}.`,
}

function queryOf(expression: string): string {
  return `printf ${JSON.stringify(expression)} $labels.cluster | query`
}

/** Lists all alerts. @param figures example values that replace Prometheus templates, for documentation */
export function alerts(figures: Partial<ProblemValues> = {}): readonly Alert[] {
  const all = { ...TEMPLATES, ...figures }
  const problemAlerts = Object.entries(RULES).map(([problem, rule]): Alert => {
    const isOne = problem !== 'noMaster' && problem !== 'mastersStalled'
    const { level, title, effect, advice } = PROBLEMS[problem as Problem]({ ...all, isOne })
    return { ...rule, level, title, text: [effect, advice ?? ''].join(' ').trim() }
  })
  return [...problemAlerts, ...conditionAlerts(all.who), ...otherAlerts(all)]
}

function conditionAlerts(who: string): readonly Alert[] {
  const codes = (Object.keys(CONDITIONS) as ConditionCode[]).filter((code) => !COVERED.includes(code))
  return codes.flatMap((code): Alert | [] => {
    const { message, remedy, level } = CONDITIONS[code]
    if (level === 'info') return []
    const expressions = rolesWith(code).map((role) => `${condition(role, code)} == 1`)
    return {
      name: alertName(code),
      // Every process reports memory shortage in a separate gauge, not in its role's condition gauge.
      expression: code === 'memory/low' ? 'drover_memory_pressure == 1' : expressions.join(' or '),
      for: CONDITION_FOR[level],
      level: level === 'error' ? 'critical' : 'warning',
      title: `${who}: ${message}`,
      text: sentence(remedy),
    }
  })
}

function otherAlerts({ who }: ProblemValues): readonly Alert[] {
  return [
    {
      name: 'DroverSingleReplicaLeft',
      expression: `drover_gateway_routable_replicas == 1 and on (cluster) ${byCluster('count', up('replica'))} > 1`,
      for: '1m',
      level: 'warning',
      title: 'Only one replica is routable',
      text: 'Requests will fail if it goes down. Run drover status to see the state of the other replicas.',
    },
    {
      name: 'DroverRequestsFailing',
      expression: `${byCluster('sum', 'increase(drover_gateway_requests_total{outcome!="served"}[5m])')} > 0`,
      for: '0s',
      level: 'warning',
      title: 'Requests are failing',
      text: 'A gateway was overloaded, or could not reach the member that a request needed. The metric drover_rpc_retryable_errors_total shows the reason.',
    },
    {
      name: 'DroverHeadMismatch',
      expression: 'increase(drover_gateway_head_mismatches_total[10m]) > 0',
      for: '0s',
      level: 'warning',
      title: 'A replica or master reported a different head than the majority',
      text: 'The gateway has stopped routing requests to it, and has logged its address.',
    },
    {
      name: 'DroverBlockRejected',
      expression: 'increase(drover_master_blocks_rejected_total[10m]) > 0',
      for: '0s',
      level: 'critical',
      title: `${who} rejected a block`,
      text: 'The block failed verification against its header. The master has logged the block and the mismatching field.',
    },
    {
      name: 'DroverSnapshotJobOverdue',
      // By its last success, so that a job which hangs counts too. A snapshot is dated at its start, and
      // the time allows for two runs on mainnet.
      expression: `time() - ${byTask('drover_snapshot_task_last_success_timestamp_seconds')} > 2 * ${byTask('drover_snapshot_task_interval_seconds')} + 36 * 3600`,
      for: '5m',
      level: 'warning',
      title: 'drover snapshot {{ $labels.task }} has not succeeded recently on any machine',
      text: 'New replicas take longer to start, and the feed keeps growing. Search the log for "scheduled run".',
    },
    {
      name: 'DroverSnapshotJobDown',
      expression: `${up('snapshot')} == 0`,
      for: '5m',
      level: 'warning',
      title: `${who}: a snapshot job is down`,
      text: 'Other machines take over its runs if they can. Its log says why it exits.',
    },
    {
      name: 'DroverMaintenanceTooFewClients',
      expression: 'increase(drover_master_maintenance_alarms_total{reason="too_few_clients"}[1h]) > 0',
      for: '0s',
      level: 'warning',
      title: 'Too few nodes are serving during maintenance',
      text: 'Start the other nodes or end the maintenance. Run drover maintain --status to see who holds the lease.',
    },
  ]
}

/** Converts a condition code to an alert name: `store/disk-low` becomes `DroverStoreDiskLow`. */
function alertName(code: ConditionCode): string {
  return `Drover${code.replaceAll(/(?:^|[/-])([a-z])/g, (_, initial: string) => initial.toUpperCase())}`
}
