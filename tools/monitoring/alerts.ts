/**
 * The Prometheus alerts: one for each action that an operator can take.
 *
 * An alert fires for any of its causes (causes.ts), and names the cause in the label `code` and the member in `instance`. The
 * rules in deploy/ and the runbooks are generated from both tables. Add a cause to an existing alert unless it needs
 * another action: a test allows at most 30 alerts.
 */

export interface Alert {
  /** A critical alert pages. */
  readonly severity: 'critical' | 'warning'
  /** How long a cause must last before the alert fires. */
  readonly forSeconds: number
  readonly title: string
  /** The effect on callers, in Markdown. It continues a sentence that begins with "Callers". */
  readonly callers: string
  /** What to do whatever the cause, in Markdown. Links are relative to the runbooks. */
  readonly action: string
}

const FOLLOWS = '[follows the node](../concepts/failures.md#following-the-node)'
const OLD_UNLESS_FOLLOWING = `get old data and no new receipts, unless the head ${FOLLOWS}. They can still send transactions.`
const RESTART =
  'Find the last error in its log, or an out-of-memory kill in `dmesg`. Follow [the error](errors.md), or [replace the machine](../operations/recovery.md#replace-a-machine). If `drover status` shows the process as up, only [its metrics port](../operations/monitoring.md#alerts) is closed.'

export const ALERTS = {
  DroverServiceDown: {
    severity: 'critical',
    forSeconds: 30,
    title: 'A gateway or every master is down',
    callers:
      'lose their connections to a gateway that is down. Without a master they get reads at the last head, and cannot send transactions.',
    action: `Start the process. ${RESTART}`,
  },
  DroverNoRoutableReplicas: {
    severity: 'critical',
    forSeconds: 15,
    title: 'A gateway has no replica',
    callers: 'are [served by the node](../concepts/architecture.md#stalls-and-outages), more slowly.',
    action:
      "Bring back any one replica, and watch the node's load meanwhile. `drover status` shows whether the replicas are down, catching up or unreachable from that gateway.",
  },
  DroverAllNodesDown: {
    severity: 'critical',
    forSeconds: 30,
    title: 'No master reaches its node',
    callers:
      'get reads at the last head. Transactions are rejected, and so are reads that only a node can serve.',
    action: 'Start a node. `drover doctor` on its machine says why the connection fails.',
  },
  DroverChainStalled: {
    severity: 'critical',
    forSeconds: 15,
    title: 'No node has a new block',
    callers: 'get reads at the last head.',
    action:
      "Compare the head in `drover status` with a block explorer. If the chain has moved on, restore the nodes' peers, or restart any consensus client or rollup node. If the chain has halted, wait.",
  },
  DroverFeedStalled: {
    severity: 'critical',
    forSeconds: 30,
    title: 'The feed delivers no blocks',
    callers: `notice nothing if only one replica is affected. Otherwise they ${OLD_UNLESS_FOLLOWING}`,
    action:
      'Restore the feed host, or two of the three brokers. `drover doctor` checks each of them; also check their disks. If the data is lost, start [a new generation](../operations/recovery.md#a-new-generation).',
  },
  DroverFeedCorrupt: {
    severity: 'critical',
    forSeconds: 15,
    title: 'A record on the feed is damaged or wrong',
    callers:
      'notice a damaged record only once every replica is stuck at it. After a wrong record, the state on the replicas may be wrong.',
    action:
      'Replace the feed with [a new generation](../operations/recovery.md#a-new-generation), by raising `feed.generation` in the cluster file, unless the table names a repair.',
  },
  DroverMasterStopped: {
    severity: 'critical',
    forSeconds: 15,
    title: 'A master runs, but publishes no blocks',
    callers: `notice nothing while another master publishes. If all are affected, the head stops or ${FOLLOWS}.`,
    action: "Remove the obstacle that the master's log and `drover status` name.",
  },
  DroverHeadStalled: {
    severity: 'critical',
    forSeconds: 60,
    title: 'New blocks do not reach callers',
    callers: OLD_UNLESS_FOLLOWING,
    action:
      'If another critical alert fires, follow that one. Otherwise follow [the path of a block](../operations/monitoring.md#the-head-has-stopped), and repair the first step that fails.',
  },
  DroverReplicaFaulty: {
    severity: 'critical',
    forSeconds: 15,
    title: 'A replica has wrong data',
    callers:
      'may get wrong values from a replica that has not detected the fault. The head stops if too few replicas agree on it.',
    action:
      "Compare the replicas' releases and options with `drover doctor`. If they are right, [rebuild the store](../operations/recovery.md#rebuild-a-store) of the faulty replica. If all replicas report the same fault, suspect the feed.",
  },
  DroverGatewayGroupDown: {
    severity: 'critical',
    forSeconds: 15,
    title: "A gateway cannot serve its group's head",
    callers:
      'get [only finalized blocks](../concepts/guarantees.md#without-a-lease) from that gateway, or are served by the node.',
    action:
      'Bring back what the gateway has lost. Run `drover status` on its machine and on another, to see what is unreachable from each side.',
  },
  DroverDiskFull: {
    severity: 'critical',
    forSeconds: 15,
    title: 'A full disk has paused block writes',
    callers: `notice nothing while another replica serves. If all are affected, the head stops or ${FOLLOWS}.`,
    action:
      'Enlarge the disk, or see [what grows](../operations/monitoring.md#the-disk-keeps-filling) and free space. Never delete files inside a store.',
  },
  DroverMemoryLow: {
    severity: 'critical',
    forSeconds: 15,
    title: 'A process is short of memory',
    callers: 'get slower responses, and eventually timeouts.',
    action:
      'Raise the memory limit, which the label `source` of `drover_memory_limit_bytes` names, or reduce the load.',
  },
  DroverUpgradeOverdue: {
    severity: 'critical',
    forSeconds: 15,
    title: "A replica's release is too old for the chain",
    callers: 'are served by a node when this replica gets a call, or a read of transactions or receipts.',
    action: "[Upgrade its machine](../operations/upgrade.md). `drover doctor` shows each process's release.",
  },
  DroverMemberDown: {
    severity: 'warning',
    forSeconds: 30,
    title: 'A replica or master is down',
    callers: 'notice nothing while others take its load.',
    action: `Start the process. ${RESTART}`,
  },
  DroverRedundancyLow: {
    severity: 'warning',
    forSeconds: 60,
    title: 'Too few replicas or nodes are serving',
    callers: 'may get slower responses, and errors from a gateway that has no head.',
    action: 'Bring back another replica or node, and restart nothing else until then.',
  },
  DroverMemberBehind: {
    severity: 'warning',
    forSeconds: 120,
    title: 'A replica or master is catching up',
    callers: `notice nothing of one replica. While the masters lag, they get old data unless the head ${FOLLOWS}.`,
    action:
      'Wait if the `lag` in `drover status` shrinks, as it does after an outage or a restore. If it grows, give the machine more CPU, more memory or a local SSD.',
  },
  DroverNodeUnhealthy: {
    severity: 'warning',
    forSeconds: 300,
    title: 'A node is out of service',
    callers: 'notice nothing while another node serves.',
    action:
      'Repair the node before another one fails. `drover maintain --status` shows whether the outage is planned.',
  },
  DroverPeerUnreachable: {
    severity: 'warning',
    forSeconds: 60,
    title: 'A network path is cut',
    callers: 'notice nothing. Other alerts fire if too many paths are cut.',
    action:
      'Repair the network or [the firewall](ports.md). `drover status` lists what is unreachable from where, and `drover doctor` on that machine gives each error.',
  },
  DroverFeedDegraded: {
    severity: 'warning',
    forSeconds: 300,
    title: 'Blocks do not reach a member through the feed',
    callers: `notice nothing while other replicas keep up. Otherwise they ${OLD_UNLESS_FOLLOWING}`,
    action:
      'Compare the heads of the masters and the replicas in `drover status`, and restore the feed for the first that lags.',
  },
  DroverGatewayGroupDegraded: {
    severity: 'warning',
    forSeconds: 300,
    title: 'A gateway is poorly connected to its group',
    callers: 'are served, at worst with an extra round trip for each read.',
    action:
      "Repair the gateway's connection to the control store or the coordinator. `drover status` shows the reachable members and the round trips.",
  },
  DroverRequestsFailing: {
    severity: 'warning',
    forSeconds: 0,
    title: 'Requests are failing',
    callers: 'got `-32005` or a timeout, and can retry.',
    action:
      'Find the reason, and look up its remedy in [Retryable errors](retry-reasons.md). A few failures during the loss of a machine need nothing.',
  },
  DroverResultsDiffer: {
    severity: 'warning',
    forSeconds: 300,
    title: 'Members or nodes give different results',
    callers:
      "may get a result that is not the node's. What differs at every node moves to the nodes, or fails.",
    action:
      'Compare the releases of Drover and of the nodes, and upgrade the older. Calls then return to the replicas within minutes, or at once with `drover maintain --release findings`. If the difference remains, [report it](../operations/monitoring.md#report-a-bug).',
  },
  DroverDiskLow: {
    severity: 'warning',
    forSeconds: 60,
    title: 'Disk space is low',
    callers: 'get `-32005` for large responses, and more of their reads may reach the node.',
    action:
      'Enlarge the disk, or see [what grows](../operations/monitoring.md#the-disk-keeps-filling) and free space, before block writes stop at half of [`minFreeDisk`](../production/requirements.md#disk-space).',
  },
  DroverFilesDamaged: {
    severity: 'warning',
    forSeconds: 300,
    title: 'Files are damaged',
    callers: 'notice nothing while another copy of the data is intact.',
    action:
      'Look for disk and memory errors with `dmesg` and `smartctl -a`, and replace the hardware if it happens again. The log names the file.',
  },
  DroverSyncStalled: {
    severity: 'warning',
    forSeconds: 300,
    title: 'A copy of the state or of old blocks is stalled',
    callers: 'are served, but the node does more of the work.',
    action:
      'Restore the source or free disk space, as [the code in the log](errors.md#state-sync) says. The copy resumes where it stopped.',
  },
  DroverJobFailing: {
    severity: 'warning',
    // A scheduled job is retried after ten minutes.
    forSeconds: 900,
    title: 'A background job keeps failing',
    callers:
      'are served. [Background jobs](../operations/monitoring.md#a-job-keeps-failing) lists what is at risk.',
    action:
      "Read `journalctl -u 'drover*' -p warning` on that machine, and do what the error says. The label `task` names the job.",
  },
  DroverMisconfigured: {
    severity: 'warning',
    forSeconds: 300,
    title: 'An option does not fit the cluster',
    callers: 'are served by the node where it can stand in, and otherwise get errors.',
    action:
      'Correct the option that the table names, and [apply the change](../operations/upgrade.md#change-the-cluster-file).',
  },
  DroverUpgradeNeeded: {
    severity: 'warning',
    forSeconds: 300,
    title: 'Drover or a node is not ready for a fork',
    callers: 'notice nothing until the fork.',
    action:
      '[Upgrade Drover](../operations/upgrade.md) or [the node](../operations/upgrade.md#restart-a-node) before the fork. `drover status` shows its name and date.',
  },
  DroverCallsWillMove: {
    severity: 'warning',
    forSeconds: 300,
    title: 'Calls will move from the replicas to the nodes',
    callers:
      'notice nothing yet. Afterwards their calls are slow or rejected, unless the nodes can carry them.',
    action:
      "Compare the alert's rate with what the nodes can carry. If it is more, [enable portable calls](../concepts/guarantees.md#portable-calls) beforehand.",
  },
  DroverFollowingWithoutRules: {
    severity: 'warning',
    forSeconds: 60,
    title: 'The head has no trusted rules',
    callers:
      'get [portable calls](../concepts/guarantees.md#portable-calls) from replicas, where those are enabled. The nodes serve the other calls, and all traces and fees.',
    action:
      "[Trust the nearest rules](../operations/upgrade.md#trust-the-nearest-rules), or [upgrade Drover](../operations/upgrade.md). Watch the nodes' load meanwhile.",
  },
} as const satisfies Readonly<Record<string, Alert>>

export type AlertName = keyof typeof ALERTS

export const ALERT_NAMES = Object.keys(ALERTS) as readonly AlertName[]
