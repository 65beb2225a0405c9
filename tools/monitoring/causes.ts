/**
 * The causes of each alert (alerts.ts): the health conditions that members report, and the checks that Prometheus makes of
 * their other metrics. Every expression keeps the label `instance`, so a fault of the whole cluster fires for each member of
 * the affected role.
 */
import { CONDITIONS, type ConditionCode } from '#base/telemetry/condition-table.ts'
import type { AlertName } from './alerts.ts'
import { rolesWith } from './metrics.ts'

export interface Cause {
  readonly alert: AlertName
  /** The alert's label `code`. */
  readonly code: string
  readonly expression: string
  readonly message: string
  /** The unit of the expression's value, if the alert's summary states that value. */
  readonly unit?: string
  readonly remedy: string
  /** Continues the remedy in the runbook, in Markdown. */
  readonly details?: string
}

/** Lists the causes of an alert. Each expression sets the label `code`. */
export function causesOf(name: AlertName): readonly Cause[] {
  const conditions = (Object.keys(CONDITION_ALERTS) as ConditionCode[]).flatMap((code): Cause | [] => {
    const entry: ConditionAlert = CONDITION_ALERTS[code]
    const { message, remedy } = CONDITIONS[code]
    return entry === 'none' ? [] : { code, message, remedy, expression: active(code), ...entry }
  })
  const checks = CHECKS.map((check) => ({ ...check, expression: withCode(check.code, check.expression) }))
  return [...checks, ...conditions].filter(({ alert }) => alert === name)
}

/** Names of the scrape jobs (deploy/prometheus/prometheus.yml). */
export const JOBS = {
  gateway: 'drover-gateway',
  master: 'drover-master',
  replica: 'drover-replica',
  snapshot: 'drover-snapshot',
  feedHost: 'drover-feed-host',
} as const

const up = (job: keyof typeof JOBS): string => `up{job="${JOBS[job]}"}`
const gauge = (role: string, code: ConditionCode): string => `drover_${role}_condition{code="${code}"}`
const byCluster = (operator: string, series: string): string => `${operator} by (cluster) (${series})`
const byTask = (series: string): string => `max by (cluster, task) (${series})`
const withCode = (code: string, expression: string): string =>
  `label_replace(${expression}, "code", "${code}", "", "")`

/** Selects each member that has the condition. */
const active = (code: ConditionCode): string =>
  rolesWith(code)
    .map((role) => `${gauge(role, code)} == 1`)
    .join(' or ')

/** Selects the members of a role if all of them have the condition. */
const activeOnAll = (role: string, code: ConditionCode): string =>
  `${gauge(role, code)} == 1 and on (cluster) ${byCluster('min', gauge(role, code))} == 1`

const NODE_HEAD = byCluster('max', 'drover_master_client_head_block')
const MASTERS_HEAD = byCluster('max', 'drover_master_head_block')
const REPLICA_CALLS = byCluster(
  'sum',
  'rate(drover_gateway_calls_total{method=~"eth_call|eth_estimateGas",source="replica"}[5m])',
)
/** Gives each of these masters the rate of the calls that its cluster's replicas serve, unless there are none. */
const withReplicaCalls = (masters: string): string =>
  `(${masters}) * on (cluster) group_left () ${REPLICA_CALLS} > 0`
const PUBLISHED = byCluster('sum', 'increase(drover_master_frames_published_total[1m])')
/** Uses an older head of the node, because a fast chain adds more than ten blocks between the scrapes of two targets. */
const SERVED_LAG = `${byCluster('max', 'drover_master_client_head_block offset 30s')} - ${byCluster('max', 'drover_gateway_head_block')}`

/** `expression` is for a condition that does not alert whenever its gauge is 1. */
type ConditionAlert = 'none' | (Pick<Cause, 'alert' | 'details'> & { readonly expression?: string })

export const CONDITION_ALERTS = {
  'replica/catching-up': { alert: 'DroverMemberBehind' },
  'replica/behind': { alert: 'DroverMemberBehind' },
  'replica/bad-frame': {
    alert: 'DroverReplicaFaulty',
    details: "`drover feed verify` checks the feed's records.",
  },
  'replica/no-masters': { alert: 'DroverMisconfigured', details: 'With `--join`, start a master instead.' },
  'replica/trace-format-mismatch': {
    alert: 'DroverMisconfigured',
    details: 'See [Parity traces](../develop/traces.md#parity-traces).',
  },
  'replica/trace-format-pinned': 'none',
  'replica/history-fits-disk': 'none',
  'replica/short-history': {
    alert: 'DroverMisconfigured',
    details: 'See [State history](../operations/full-state.md#state-history).',
  },
  'store/disk-low': { alert: 'DroverDiskFull' },
  'store/damaged': {
    alert: 'DroverFilesDamaged',
    details:
      'An archive replica on a trimmed feed has lost its state history: restore its data directory from a backup, or delete `store/damaged-*.mdb` to accept that.',
  },
  'state-sync/stalled': {
    alert: 'DroverSyncStalled',
    details: "Check that replicas reach the node's P2P port and the snapshot storage.",
  },
  'state-sync/no-source': {
    alert: 'DroverMisconfigured',
    details: 'To do without [the full state](../operations/full-state.md), set `replica.state: on-demand`.',
  },
  'state-sync/wrong-root': { alert: 'DroverSyncStalled' },
  'replica/unchecked-state': {
    alert: 'DroverSyncStalled',
    details: 'To avoid such [gaps](../concepts/failures.md#gaps-in-the-feed), give the masters local stores.',
  },
  'trie/no-state': { alert: 'DroverMisconfigured' },
  'trie/stalled': { alert: 'DroverSyncStalled' },
  'trie/mismatch': {
    alert: 'DroverReplicaFaulty',
    details: 'Wait for [that repair](../concepts/failures.md#wrong-state).',
  },
  'replica/wrong-state': {
    alert: 'DroverReplicaFaulty',
    details: 'If other replicas report it too, a master is at fault, and otherwise this disk.',
  },
  'backfill/stalled': {
    alert: 'DroverSyncStalled',
    details: 'To do without [those blocks](../operations/full-state.md#block-history), lower `blockHistory`.',
  },
  'backfill/pruned': 'none',
  'history/single-copy': { alert: 'DroverSyncStalled' },
  'history/damaged': { alert: 'DroverSyncStalled' },
  'history/import-stopped': { alert: 'DroverSyncStalled' },
  'history/gap': 'none',
  'feed/old-schema': 'none',
  'snapshot/unreadable': { alert: 'DroverSyncStalled' },
  'replica/no-join-point': { alert: 'DroverSyncStalled' },
  'feed/unreachable': { alert: 'DroverFeedDegraded', details: 'Also check the credentials.' },
  'feed/truncated': {
    alert: 'DroverFeedDegraded',
    details:
      'If that does not help, see [A feed that has lost blocks](../operations/recovery.md#a-feed-that-has-lost-blocks).',
  },
  'feed/throttled': { alert: 'DroverFeedDegraded' },
  'feed/damaged': {
    alert: 'DroverFeedCorrupt',
    details:
      "[An embedded feed can be repaired](../operations/recovery.md#a-damaged-feed). On Kafka, move the partition's leader to a broker with an intact copy.",
  },
  'feed/silent': {
    alert: 'DroverFeedDegraded',
    details: "If appends are rejected, free the feed's disk, or restore Kafka's in-sync replicas.",
  },
  'feed/stale': { alert: 'DroverFeedStalled' },
  'feed/low-retention': {
    alert: 'DroverMisconfigured',
    details: 'See [Retention](../operations/snapshots.md#retention).',
  },
  'feed/masters-differ': { alert: 'DroverFeedCorrupt' },
  'memory/low': {
    alert: 'DroverMemoryLow',
    // Every process reports this in a separate gauge, not in that of its role's conditions.
    expression: withCode('memory/low', 'drover_memory_pressure == 1'),
    details:
      'You can also lower `replica.computeThreads`, or [limit a key](api-keys.md) that sends many large traces or log queries.',
  },
  'evm/sandboxed': {
    alert: 'DroverRedundancyLow',
    expression: withCode('evm/sandboxed', 'drover_evm_sandboxed == 1'),
  },
  'gateway/finality-reverted': { alert: 'DroverFeedCorrupt' },
  'gateway/head-stalled': {
    alert: 'DroverReplicaFaulty',
    details: 'The faulty replica is one that is on another chain than the nodes.',
  },
  'gateway/head-behind': {
    alert: 'DroverHeadStalled',
    // The second part covers gateways that have no link to a master, and so cannot know that they lag.
    expression: `${active('gateway/head-behind')} or ${withCode('gateway/head-behind', `${up('gateway')} and on (cluster) ${SERVED_LAG} > 10`)}`,
    details:
      'If only one gateway lags, take it out of the load balancer, and check its connections to the replicas.',
  },
  'gateway/following-node': { alert: 'DroverFeedDegraded', details: "Watch the node's load." },
  'gateway/head-held': {
    alert: 'DroverFeedDegraded',
    details:
      "The coordinator's log has [the load and its limit](../concepts/failures.md#following-the-node).",
  },
  'gateway/replica-down': { alert: 'DroverReplicaFaulty' },
  'gateway/duplicate-id': { alert: 'DroverMisconfigured' },
  'gateway/feed-missing': {
    alert: 'DroverGatewayGroupDown',
    details: 'This usually follows [a new generation](../operations/recovery.md#a-new-generation).',
  },
  'gateway/no-lease': { alert: 'DroverGatewayGroupDown' },
  'gateway/voters-gone': {
    alert: 'DroverGatewayGroupDown',
    details: 'It needs its disk. After a clean stop, start the one that stopped last.',
  },
  'gateway/no-control-store': {
    alert: 'DroverGatewayGroupDegraded',
    details:
      "Bring back a majority of etcd's members, or of [the built-in store's](../operations/recovery.md#the-control-store).",
  },
  'gateway/zero-length-leases': {
    alert: 'DroverGatewayGroupDegraded',
    details:
      'Give it [more cores](../operations/replicas.md#use-more-cores). A gateway in another region needs its own `group`.',
  },
  'gateway/no-masters': { alert: 'DroverMisconfigured' },
  'gateway/part-missing': {
    alert: 'DroverMisconfigured',
    details: 'See [Partial replicas](../operations/replicas.md#partial-replicas).',
  },
  'gateway/no-full-state': { alert: 'DroverRedundancyLow', details: "Watch the node's load." },
  'maintenance/overdue': {
    alert: 'DroverNodeUnhealthy',
    details: 'Finish the work. If its command is no longer running, run `drover maintain --release LEASE`.',
  },
  'chain/stalled': {
    alert: 'DroverChainStalled',
    expression: `${active('chain/stalled')} unless on (cluster) (${activeOnAll('master', 'master/client-unreachable')})`,
  },
  'head/stale': {
    alert: 'DroverHeadStalled',
    expression: `${activeOnAll('replica', 'head/stale')} unless on (cluster) ${active('gateway/following-node')} unless on (cluster) ${active('chain/stalled')}`,
    details: '`drover doctor` compares the clocks.',
  },
  'master/id-in-use': {
    alert: 'DroverMasterStopped',
    details: 'Look for a cloned disk or an old container.',
  },
  'master/client-syncing': { alert: 'DroverNodeUnhealthy' },
  'master/client-unreachable': {
    alert: 'DroverNodeUnhealthy',
    details: '`drover doctor` on that machine says why the connection fails.',
  },
  'master/client-unsupported': {
    alert: 'DroverMasterStopped',
    details: 'Set that flag, and [restart the node](../operations/upgrade.md#restart-a-node).',
  },
  'master/client-behind': {
    alert: 'DroverNodeUnhealthy',
    details: 'See [Help a node to catch up](../operations/upgrade.md#help-a-node-to-catch-up).',
  },
  'master/block-rejected': {
    alert: 'DroverMasterStopped',
    // The condition clears with the next valid block, but even one invalid block needs a look.
    expression: withCode('master/block-rejected', 'increase(drover_master_blocks_rejected_total[10m]) > 0'),
    details:
      "If another master has published it, suspect this node's database, or a proxy in front of it. Otherwise see [Prepare for a hard fork](../operations/upgrade.md#prepare-for-a-hard-fork). The alert clears ten minutes after the rejection.",
  },
  'master/call-differs': { alert: 'DroverResultsDiffer' },
  'master/reorg-too-deep': {
    alert: 'DroverNodeUnhealthy',
    details:
      "To tell which, compare the node's hash of the cluster's finalized block with a block explorer. A new feed is [a new generation](../operations/recovery.md#a-new-generation).",
  },
  'master/pipeline-failed': {
    alert: 'DroverMasterStopped',
    details:
      'Look up its `cause` in [Errors](errors.md). Masters exit in turn, 30 s apart, and are restarted. If the fault recurs at the start, they first wait for 5 minutes.',
  },
  'master/local-store': {
    alert: 'DroverSyncStalled',
    details:
      '[The store](../operations/full-state.md#local-proving) needs a replica with the full state. If it hangs, restart Drover on that machine.',
  },
  'fork/ahead': {
    alert: 'DroverUpgradeNeeded',
    details: 'See [If no release knows the fork](../operations/upgrade.md#if-no-release-knows-the-fork).',
  },
  'fork/stopped': {
    alert: 'DroverMasterStopped',
    details:
      "Usually it helps to connect over IPC, and to open the node's P2P port to the master. If only a master with a local store fails, [rebuild that](../operations/recovery.md#rebuild-a-store).",
  },
  'fork/no-rules': {
    alert: 'DroverFollowingWithoutRules',
    expression: `(${active('fork/no-rules')}) unless on (cluster) drover_master_rules_ended == 1`,
  },
  'fork/passed': { alert: 'DroverUpgradeOverdue' },
  'fork/client-outdated': { alert: 'DroverUpgradeNeeded' },
  'fork/schedules-differ': {
    alert: 'DroverUpgradeNeeded',
    details: "`drover status --members` shows each node's version.",
  },
  'gateway/differs-from-node': {
    alert: 'DroverResultsDiffer',
    details:
      'You can also [accept the difference](../production/move-traffic.md#when-drover-differs-from-the-node).',
  },
  'gateway/replica-differs': { alert: 'DroverReplicaFaulty' },
  'client/state-changed': 'none',
  'member/unreachable': {
    alert: 'DroverMisconfigured',
    details: 'See [Advertised addresses](ports.md#advertised-addresses).',
  },
} as const satisfies Readonly<Record<ConditionCode, ConditionAlert>>

/** Faults that no single member reports as a condition. One that all masters report keeps its code, and is more urgent. */
const CHECKS: readonly Cause[] = [
  {
    alert: 'DroverCallsWillMove',
    code: 'calls/unlisted-fork',
    expression: withReplicaCalls('drover_master_calls_move_at_fork == 1'),
    message: 'the nodes will serve all calls from a fork on that this release does not know',
    unit: 'calls a second',
    remedy: 'upgrade drover before the fork, or set --portable-calls on; drover doctor names the fork',
  },
  {
    alert: 'DroverCallsWillMove',
    code: 'calls/upgrade',
    // Only masters with the table of known chains have the second metric.
    expression: withReplicaCalls(
      `${gauge('master', 'fork/no-rules')} == 1 unless on (cluster, instance) drover_master_calls_move_at_fork`,
    ),
    message: 'once this master is upgraded from 0.4.0, the nodes may serve all calls',
    unit: 'calls a second',
    remedy:
      "run the new release's drover doctor, and set --portable-calls on first if it says so; the alert ends with the upgrade",
  },
  {
    alert: 'DroverServiceDown',
    code: 'gateway/down',
    expression: `${up('gateway')} == 0`,
    message: 'Prometheus cannot reach the gateway',
    remedy: 'start it; it stores no chain data',
  },
  {
    alert: 'DroverServiceDown',
    code: 'master/down',
    expression: `${up('master')} and on (cluster) ${byCluster('max', up('master'))} == 0`,
    message: 'Prometheus reaches no master',
    remedy: 'start one within 128 blocks, which is 25 minutes on mainnet',
    details:
      "After that, it needs a local store, a replica with `trie`, or rules and a replica's full state to close [a gap](../concepts/failures.md#gaps-in-the-feed).",
  },
  {
    alert: 'DroverMemberDown',
    code: 'master/down',
    expression: `${up('master')} == 0 and on (cluster) ${byCluster('max', up('master'))} == 1`,
    message: 'Prometheus cannot reach the master, but another is up',
    remedy: 'start it before the other one fails',
  },
  {
    alert: 'DroverMemberDown',
    code: 'replica/down',
    expression: `${up('replica')} == 0`,
    message: 'Prometheus cannot reach the replica',
    remedy: 'start it; it resumes from its last block',
  },
  {
    alert: 'DroverNoRoutableReplicas',
    code: 'gateway/no-replicas',
    expression: 'drover_gateway_routable_replicas == 0',
    message: "no replica has the gateway's head",
    remedy: "read one replica's log, since they often share a cause, and check the path to their port 8556",
  },
  {
    alert: 'DroverAllNodesDown',
    code: 'master/client-unreachable',
    expression: activeOnAll('master', 'master/client-unreachable'),
    message: 'no master can reach its node',
    remedy: "start the node, or restore the master's access to its socket; the master resumes by itself",
  },
  {
    alert: 'DroverFeedStalled',
    code: 'feed/host-down',
    expression: `${up('feedHost')} == 0`,
    message: 'Prometheus cannot reach the feed host',
    remedy: 'start it; its log says why it has stopped',
  },
  {
    alert: 'DroverFeedStalled',
    code: 'feed/unreachable',
    expression: activeOnAll('master', 'feed/unreachable'),
    message: 'no master can reach the feed',
    remedy: CONDITIONS['feed/unreachable'].remedy,
  },
  {
    alert: 'DroverHeadStalled',
    code: 'master/stalled',
    expression: `${up('master')} and on (cluster) ${NODE_HEAD} > ${MASTERS_HEAD} and on (cluster) ${PUBLISHED} == 0 and on (cluster) ${byCluster('max', gauge('master', 'feed/unreachable'))} == 0`,
    message: 'the nodes have new blocks, but no master has published one for a minute',
    remedy: "see the masters' logs; if they give no reason, check the feed's latency, and restart one master",
  },
  {
    alert: 'DroverMemberBehind',
    code: 'master/behind',
    expression: `${up('master')} and on (cluster) ${NODE_HEAD} - ${MASTERS_HEAD} > 3 and on (cluster) ${PUBLISHED} > 0`,
    message: 'the masters are publishing, but are more than three blocks behind the nodes',
    remedy: 'if drover status shows the source `proofs`, which is the slowest, connect to the node over IPC',
    details:
      '[Local proving](../operations/full-state.md#local-proving) and [less load on the node](../operations/security.md#the-load-on-the-node) also help.',
  },
  {
    alert: 'DroverRedundancyLow',
    code: 'gateway/one-replica',
    expression: `drover_gateway_routable_replicas == 1 and on (cluster) ${byCluster('count', up('replica'))} > 1`,
    message: 'the gateway has only one replica left',
    remedy: 'drover status shows the state of the others',
  },
  {
    alert: 'DroverRedundancyLow',
    code: 'gateway/no-head',
    expression: `${up('gateway')} == 1 unless on (instance) drover_gateway_head_block`,
    message: 'the gateway has had no head to serve since it started',
    remedy: 'get one replica ready, or wait until the node has synced; /ready gives the reason',
    details: 'See [A new cluster does not serve](../operations/monitoring.md#a-new-cluster-does-not-serve).',
  },
  {
    alert: 'DroverRedundancyLow',
    code: 'maintenance/too-few-nodes',
    expression: 'increase(drover_master_maintenance_alarms_total{reason="too_few_clients"}[1h]) > 0',
    message: 'within the last hour, too few nodes were serving while one was under maintenance',
    remedy: 'start the other nodes or end the maintenance; drover maintain --status shows each node',
  },
  {
    alert: 'DroverPeerUnreachable',
    code: 'peer/unreachable',
    expression: 'sum without (role) (drover_peers_unreachable) > 0',
    message: 'the process cannot connect to another member, a broker or the control store',
    remedy: 'check that the other end is running, and the network between them',
    details:
      'If it is gone for good, [remove it from the cluster file](../operations/replicas.md#remove-a-machine).',
  },
  {
    alert: 'DroverRequestsFailing',
    code: 'gateway/requests-failing',
    expression: 'sum without (outcome) (increase(drover_gateway_requests_total{outcome!="served"}[5m])) > 0',
    message:
      'within the last five minutes, the gateway was overloaded or lacked a member that a request needed',
    remedy: 'query `sum by (reason) (increase(drover_rpc_retryable_errors_total[10m]))`',
  },
  {
    alert: 'DroverResultsDiffer',
    code: 'gateway/head-mismatch',
    expression: 'increase(drover_gateway_head_mismatches_total[10m]) > 0',
    message: 'a replica or master has reported another head than the majority, and gets no requests',
    remedy:
      "find its address in the gateway's log, and compare its release and cluster file with drover doctor",
    details:
      'If they are right and it still disagrees, [rebuild its store](../operations/recovery.md#rebuild-a-store).',
  },
  {
    alert: 'DroverDiskLow',
    code: 'datadir/low',
    expression: 'drover_datadir_spare_bytes < 0',
    message: 'less than --min-free-disk is free: copies, caches and backfill are paused',
    remedy: 'free disk space or, if no node shares the volume, lower --min-free-disk',
  },
  {
    alert: 'DroverFilesDamaged',
    code: 'datadir/damaged',
    expression: 'drover_datadir_damaged == 1',
    message: 'a feed host or a member of the control store has damaged files that it cannot repair',
    remedy: 'repair them before a process needs the damaged part',
    details:
      'There is a procedure for [the feed](../operations/recovery.md#a-damaged-feed) and one for [the control store](../operations/recovery.md#the-control-store).',
  },
  {
    alert: 'DroverJobFailing',
    code: 'job/failing',
    expression: 'drover_job_failing == 1',
    message: 'a background job keeps failing',
    remedy: "see the log, and run drover doctor; the alert clears with the job's next success",
  },
  {
    alert: 'DroverJobFailing',
    code: 'job/overdue',
    // By its last success, so that a job which hangs counts too. A snapshot is dated at its start, and the time allows
    // for two runs on mainnet.
    expression: `drover_snapshot_task_interval_seconds and on (cluster, task) time() - ${byTask('drover_snapshot_task_last_success_timestamp_seconds')} > 2 * ${byTask('drover_snapshot_task_interval_seconds')} + 36 * 3600`,
    message:
      'a snapshot or retention job has not succeeded on any machine for twice its interval plus 36 hours: the feed keeps growing',
    remedy: `search the logs for "scheduled run"; if they show neither an error nor progress, end the job's process, and drover run starts it again`,
  },
  {
    alert: 'DroverJobFailing',
    code: 'job/down',
    expression: `${up('snapshot')} == 0`,
    message: 'Prometheus cannot reach a snapshot or retention job',
    remedy: 'see the log of drover run for why the job exits',
    details:
      'Only [up to three machines](../operations/snapshots.md#which-machine-does-the-work) run these jobs, so remove the other targets from Prometheus.',
  },
]
