/**
 * The table of health conditions: named states in which a member of the cluster is degraded.
 *
 * This table is the only source of their texts. `/ready`, the gauge `drover_<role>_condition`, the log and
 * `drover status` all read it, so an operator sees the same name everywhere. tools/monitoring/causes.ts assigns each to an alert.
 */
import { assert } from '#base/lib/assert.ts'

export interface Condition {
  /** The log message when the condition starts, and the text that `/ready` returns. */
  readonly message: string
  /** The log message when the condition clears. */
  readonly resolved: string
  readonly remedy: string
  /**
   * `unready` makes `/ready` return 503, so that load balancers route to other members. `replicaUnready` does so only
   * at a replica.
   */
  readonly ready: 'ready' | 'unready' | 'replicaUnready'
  /**
   * The log level of `message`. An `error` pages an operator, whereas an `info` condition may last
   * indefinitely.
   */
  readonly level: 'error' | 'warn' | 'info'
}

export const CONDITIONS = {
  'replica/catching-up': {
    message: 'catching up with the feed',
    resolved: 'caught up with the feed; serving',
    remedy: 'wait; the log reports the progress',
    ready: 'unready',
    level: 'info',
  },
  'replica/behind': {
    message: 'sync is behind the feed',
    resolved: 'sync has caught up with the feed',
    remedy: 'it catches up automatically; if it does not, check the load of the machine and its disk',
    ready: 'unready',
    level: 'warn',
  },
  'replica/bad-frame': {
    message: 'sync has stopped at a bad frame',
    resolved: 'sync has resumed',
    remedy:
      "see the log for the reason; stop the master that published the frame, which drover status names, and start a new generation, or install a fixed release and remove the store's directory",
    ready: 'unready',
    level: 'error',
  },
  'replica/no-masters': {
    message: 'the replica cannot fetch state from before its feed: other replicas or the node serve it',
    resolved: 'the replica can fetch missing state',
    remedy: 'start the replica with --masters',
    ready: 'ready',
    level: 'warn',
  },
  'replica/trace-format-mismatch': {
    message: 'a node has trace_* in another format than the cluster, so their results differ',
    resolved: 'no node has trace_* in another format than the cluster',
    remedy:
      "set --trace-format on all replicas: to the node's format once your callers expect it, or else to the present one. The log names both",
    ready: 'ready',
    level: 'warn',
  },
  'replica/trace-format-pinned': {
    message: '--trace-format differs from the format of a node, which therefore serves no trace_*',
    resolved: '--trace-format matches the nodes',
    remedy: "change --trace-format on all replicas once your callers expect the node's format",
    ready: 'ready',
    level: 'info',
  },
  'replica/history-fits-disk': {
    message: 'the block history has stopped growing short of 30 days, at the size of the free disk space',
    resolved: 'the disk no longer limits the block history',
    remedy: 'to keep more, add space or set --block-history',
    ready: 'ready',
    level: 'info',
  },
  'replica/short-history': {
    message: 'state history is shorter than configured: the disk is low',
    resolved: 'the disk no longer limits the state history',
    remedy: 'keep more than --min-free-disk free, or lower --state-history',
    ready: 'ready',
    level: 'warn',
  },
  'history/single-copy': {
    message: 'state history is missing here: only one other replica or snapshot has it',
    resolved: 'no state history that is missing here depends on a single copy',
    remedy:
      "replace no replica until this one has copied it; after an upgrade from 0.4.0, run drover feed upgrade; if copying fails, see the replica's log",
    ready: 'ready',
    level: 'warn',
  },
  'history/damaged': {
    message: 'sealed state history is damaged or wrong: no replica or snapshot has a copy of that part',
    resolved: 'the sealed state history is intact again',
    remedy:
      "see the replica's log; start a replica or name a snapshot that has it, or delete the directory history and import it again",
    ready: 'ready',
    level: 'warn',
  },
  'history/gap': {
    message: 'older state history lies below a gap, and is not served',
    resolved: 'the state history has no gap',
    remedy:
      'give a master an archive node and run drover state import history, or wait until the window has passed it',
    ready: 'ready',
    level: 'info',
  },
  'history/import-stopped': {
    message: 'the import of old state history has stopped: what has been verified is kept',
    resolved: 'the import of old state history is no longer stopped',
    remedy:
      "see the replica's log for the reason; it goes on once the disk has room and an archive node responds. After wrong changes, add a master with another archive node, and run drover state import history",
    ready: 'ready',
    level: 'warn',
  },
  'feed/old-schema': {
    message:
      'the feed has the schema of release 0.4.0: state history is not sealed, and no new replica gets it',
    resolved: 'the feed has been upgraded: sealing state history',
    remedy: 'run drover feed upgrade once every member is upgraded, and you no longer want to roll back',
    ready: 'ready',
    level: 'info',
  },
  'store/disk-low': {
    message: 'the disk is full: block writes are paused',
    resolved: 'disk space is available again: block writes have resumed',
    remedy: 'free disk space; writing resumes automatically',
    ready: 'unready',
    level: 'error',
  },
  'store/damaged': {
    message:
      'a damaged store or chunk is being replaced: other replicas or the node serve its data meanwhile',
    resolved: 'the damaged store or chunk has been replaced',
    remedy: 'the repair is automatic, but check the disk and the memory of this machine',
    ready: 'ready',
    level: 'warn',
  },
  'state-sync/stalled': {
    message: 'state sync is stalled: other replicas or the node serve the missing state',
    resolved: 'state sync has resumed',
    remedy:
      "the replica's log names the source that fails: the snapshot storage, another replica, the node's P2P port or reth's database; it retries automatically",
    ready: 'ready',
    level: 'warn',
  },
  'state-sync/no-source': {
    message: 'state sync has no source: state is fetched on demand from the node',
    resolved: 'state sync has found a source',
    remedy:
      "beside reth, let one replica read the node's data directory, and name it with --reth-datadir. Otherwise name a node of this chain that serves snap/1, such as geth or Nethermind, with --state-sync-enode",
    ready: 'ready',
    level: 'warn',
  },
  'state-sync/wrong-root': {
    message:
      "the state from another replica or from reth's database was wrong, and was discarded without being served",
    resolved: 'state sync is complete',
    remedy:
      "the replica tries its other sources, and an accused replica checks itself. If two copies from reth fail, check the node's database and restart the replica, or name a node that serves snap/1 with --state-sync-enode",
    ready: 'ready',
    level: 'warn',
  },
  'trie/no-state': {
    message: 'the state trie cannot be built: this replica has no source of the full state',
    resolved: 'the state trie has a source of the full state',
    remedy:
      'set --state sync, --state-from or --snapshots, or load a dump with `drover state import`; otherwise remove --trie',
    ready: 'ready',
    level: 'warn',
  },
  'trie/stalled': {
    message: 'the build of the state trie is stalled',
    resolved: 'the build of the state trie has resumed',
    remedy: 'see the log for the reason; it retries automatically',
    ready: 'ready',
    level: 'warn',
  },
  'trie/mismatch': {
    message:
      'the copy of the state does not match the state root: other replicas or the node serve state until it is repaired',
    resolved: 'the copy of the state is no longer known to be wrong',
    remedy:
      'the replica copies the state again; if it is based on a snapshot and has no source of state, create a new one from another replica',
    ready: 'unready',
    level: 'error',
  },
  'replica/unchecked-state': {
    message:
      'state from a filled gap or an unchecked snapshot is not served until this replica has checked its root',
    resolved: 'the state no longer awaits a root check',
    remedy: 'wait; the check needs the full state, and takes hours on a large chain',
    ready: 'ready',
    level: 'warn',
  },
  'replica/wrong-state': {
    message:
      'the store does not match the state root, and no new copy of the state has helped: this replica is out of service',
    resolved: 'the store matches the state root again',
    remedy:
      'the store is rebuilt once; if this persists, start a new generation if a master has published a wrong delta, or give the replica a correct source of state, and remove its data directory',
    ready: 'unready',
    level: 'error',
  },
  'backfill/stalled': {
    message: 'backfill is stalled: other replicas or the node serve the older blocks',
    resolved: 'backfill has resumed',
    remedy: "see the replica's log for the reason; it retries automatically",
    ready: 'ready',
    level: 'warn',
  },
  'backfill/pruned': {
    message: 'backfill has stopped: the nodes have pruned the older blocks, and no replica has them',
    resolved: 'backfill has found a source of older blocks',
    remedy:
      'lower --block-history, or add a master whose node has these blocks; backfill then continues by itself',
    ready: 'ready',
    level: 'info',
  },
  'feed/unreachable': {
    message: 'the feed is unreachable or rejects the connection: retrying',
    resolved: 'the feed is reachable again',
    remedy: 'see the log for the reason; check the feed host or the brokers, and the network',
    ready: 'ready',
    level: 'warn',
  },
  'snapshot/unreadable': {
    message: 'the snapshot storage is unreachable, or its snapshots are damaged: retrying',
    resolved: 'no longer waiting for the snapshot storage',
    remedy: 'see the log for the reason; check the bucket or directory, its credentials, and the network',
    ready: 'ready',
    level: 'warn',
  },
  'replica/no-join-point': {
    message: 'the replica is waiting for a complete replica: it cannot reach the head from the feed alone',
    resolved: 'the replica no longer needs a join point',
    remedy: 'see the log for the reason; start a complete replica, or name one with --state-from',
    ready: 'unready',
    level: 'warn',
  },
  'feed/truncated': {
    message: 'the feed has lost its newest records: waiting for the masters to publish those blocks again',
    resolved: 'continuing on the feed after the loss of its newest records',
    remedy:
      'check that a master runs and that its node has caught up; on Kafka, set flush.messages=1 on the topic',
    ready: 'ready',
    level: 'warn',
  },
  'feed/throttled': {
    message: "Kafka delays this member's requests, because they exceed a quota",
    resolved: 'Kafka has stopped throttling this member',
    remedy:
      'raise the quota that the log names (consumer_byte_rate, producer_byte_rate or request_percentage), which all members share under the Kafka client ID drover',
    ready: 'ready',
    level: 'warn',
  },
  'feed/damaged': {
    message: 'the next record on the feed is damaged',
    resolved: 'the feed is readable again',
    remedy: 'see the log for its place; repair the feed, or start a new generation',
    ready: 'replicaUnready',
    level: 'error',
  },
  'feed/silent': {
    message: 'the feed is connected, but delivers no records',
    resolved: 'the feed is delivering records again',
    remedy: 'check that a master is running, and see its log for why it cannot append',
    ready: 'ready',
    level: 'warn',
  },
  'feed/stale': {
    message:
      'no feed record has arrived for longer than --stale-after: this replica is not ready at its own port until records arrive again',
    resolved: 'the feed is delivering records steadily again: this replica is ready',
    remedy:
      'with feed/unreachable, check the feed host or the brokers, and the network; otherwise check the masters',
    ready: 'unready',
    level: 'error',
  },
  'feed/low-retention': {
    message: 'feed retention is low: after more than a short downtime, a replica would need a snapshot',
    resolved: 'feed retention is sufficient again',
    remedy: 'avoid stopping this replica for long, and increase the retention of the feed',
    ready: 'ready',
    level: 'warn',
  },
  'feed/masters-differ': {
    message:
      'two masters have derived different changes for a block: gateways send state reads and calls to the nodes',
    resolved: 'the feed no longer has different changes for a block',
    remedy:
      'drover status names both masters and a key: check that key on a node that you trust, stop the wrong master, and start a new generation (feed.generation in the cluster file)',
    ready: 'replicaUnready',
    level: 'error',
  },
  'memory/low': {
    message: 'memory is low: delaying new requests',
    resolved: 'memory has recovered',
    remedy: 'give the process more memory, or add replicas',
    ready: 'ready',
    level: 'error',
  },
  'evm/sandboxed': {
    message: 'the EVM runs in WebAssembly after a crash: results are the same, but calls cost more',
    resolved: 'the EVM runs natively',
    remedy:
      "report the crash; to run natively again, restart the whole process a day after it, or after deleting addon-crash in that member's own data directory",
    ready: 'ready',
    level: 'warn',
  },
  'gateway/head-stalled': {
    message: 'the served head is stalled although a newer head exists',
    resolved: 'the served head is advancing again',
    remedy: 'compare the releases and options of the replicas; see the gateway log for the reason',
    ready: 'ready',
    level: 'error',
  },
  'gateway/finality-reverted': {
    message: 'the chain no longer has a block that was served as finalized',
    resolved: 'the chain has the blocks that were served as finalized',
    remedy:
      'check that the nodes follow the right chain, have callers discard what they have read of the old branch, and restart the gateway',
    ready: 'ready',
    level: 'error',
  },
  'gateway/head-behind': {
    message: 'the served head lags behind the node',
    resolved: 'the served head has caught up with the node',
    remedy: 'check the feed, the masters and the replicas; reads continue at the served head',
    ready: 'ready',
    level: 'warn',
  },
  'gateway/following-node': {
    message: 'the head follows the node, because no replica has its newest blocks',
    resolved: 'replicas serve the head again',
    remedy:
      'wait if the masters or the replicas are catching up, and otherwise check them and the feed; until then the node serves the new blocks, which are unproven',
    ready: 'ready',
    level: 'warn',
  },
  'gateway/head-held': {
    message: 'the head is stalled, and does not follow the node because of the load or of --follow-node',
    resolved: 'the head is no longer held',
    remedy:
      'repair the feed, the masters or the replicas, or set --follow-node always if the node can carry the load',
    ready: 'ready',
    level: 'warn',
  },
  'gateway/duplicate-id': {
    message: 'two members have the same id',
    resolved: 'all members have different ids again',
    remedy:
      "the gateway's log has their addresses; give each its own --id, or delete the file `id` from a copied data directory",
    ready: 'ready',
    level: 'warn',
  },
  'gateway/feed-missing': {
    message: 'the linked replicas do not have the head that the gateways serve',
    resolved: 'the linked replicas are no longer missing the served head',
    remedy:
      'configure the same replicas on all gateways. If that feed is permanently lost, run drover switch --force, or restart a gateway that has no --control',
    ready: 'ready',
    level: 'error',
  },
  'gateway/replica-down': {
    message: "the replica in the gateway's process has failed, and is being restarted",
    resolved: "the replica in the gateway's process runs again",
    remedy: "if it keeps failing, fix its error, which is in the log and in the gateway's /status",
    ready: 'ready',
    level: 'error',
  },
  'gateway/no-lease': {
    message: 'the gateway cannot obtain a read lease, so it cannot serve the head of its group',
    resolved: 'the gateway obtains read leases again',
    remedy:
      'check the quorum of the control store, and that each gateway can reach the advertised address (--listen, --advertise) of the others',
    ready: 'unready',
    level: 'error',
  },
  'gateway/voters-gone': {
    message: 'none of the gateways that may coordinate the group responds, and this one is not among them',
    resolved: 'the gateway group has a coordinator again',
    remedy:
      'start one of the gateways that the log names, with the same --id. If all of them are gone for good, run drover switch --force, or wait for --voter-timeout if it is set',
    ready: 'unready',
    level: 'error',
  },
  'gateway/no-control-store': {
    message:
      'the gateway cannot reach the control store: without it, a gateway that crashes stops the group until it is back',
    resolved: 'the gateway reaches the control store again',
    remedy: "check the control store's quorum, network and credentials",
    ready: 'ready',
    level: 'warn',
  },
  'gateway/zero-length-leases': {
    message:
      'the gateway was late for two head switches within a minute, so each of its reads waits for a round trip to the coordinator',
    resolved: 'the gateway obtains full read leases again',
    remedy: 'check this machine for CPU saturation, and the network to the coordinator for packet loss',
    ready: 'ready',
    level: 'warn',
  },
  'gateway/no-masters': {
    message: 'the gateway has no masters: transactions and the reads that need a node fail',
    resolved: 'the gateway has a master',
    remedy:
      'check that a master runs and reaches its node; list the internal addresses of the masters in --masters, or start one with --join',
    ready: 'ready',
    level: 'warn',
  },
  'gateway/part-missing': {
    message: 'no replica stores one part of the chain: the calls that read it fail',
    resolved: 'the replicas store all parts of the chain',
    remedy: 'add a replica with --serve all, or one each with --serve state and --serve index',
    ready: 'ready',
    level: 'warn',
  },
  'gateway/no-full-state': {
    message: 'no replica has the full state any longer: the node serves the state that they lack',
    resolved: 'a replica has the full state again',
    remedy:
      'start a replica that has it, or wait until one has restored or copied it. If all replicas are meant to be on-demand, restart the gateways',
    ready: 'ready',
    level: 'warn',
  },
  'maintenance/overdue': {
    message: 'maintenance of a node is taking longer than announced',
    resolved: 'maintenance is no longer overdue',
    remedy: 'drover maintain --status shows which node is affected',
    ready: 'ready',
    level: 'warn',
  },
  'chain/stalled': {
    message: 'the chain is stalled: masters send heartbeats, but none has a new block',
    resolved: 'the chain is no longer reported as stalled',
    remedy: 'check the nodes, their peers, and any consensus client or rollup node',
    ready: 'ready',
    level: 'warn',
  },
  'head/stale': {
    message: "the head is too old for the chain's block time",
    resolved: 'the head is recent again',
    remedy: "check that the nodes are synced, and then the masters, the feed, and this machine's clock",
    ready: 'ready',
    level: 'warn',
  },
  'master/id-in-use': {
    message: 'another master is running with this id: this one waits until it stops',
    resolved: 'the other master with this id has stopped',
    remedy: 'give each master its own --id, or delete the file `id` from a copied data directory',
    ready: 'unready',
    level: 'error',
  },
  'master/client-syncing': {
    message: 'the node is syncing: a new feed begins only after it has synced',
    resolved: 'the node has synced',
    remedy:
      "wait; if the master's log shows no progress, check the node's peers and any consensus client or rollup node",
    ready: 'unready',
    level: 'warn',
  },
  'master/client-unreachable': {
    message: 'the node is unreachable',
    resolved: 'the node is reachable again',
    remedy: 'see the log for the reason; check the node, the network, DNS and the --client address',
    ready: 'unready',
    level: 'warn',
  },
  'master/client-unsupported': {
    message: 'the node serves neither witnesses nor proofs below its head: this master publishes no blocks',
    resolved: 'the node serves the state that blocks need again',
    remedy: "the master's log and drover doctor name the node's flag to set; the master resumes by itself",
    ready: 'unready',
    level: 'error',
  },
  'master/client-behind': {
    message: "the node is behind the cluster's head",
    resolved: 'the node is no longer reported as behind',
    remedy: 'check its peers and any consensus client or rollup node; --peer-clients or --engine may help',
    ready: 'unready',
    level: 'warn',
  },
  'master/block-rejected': {
    message: 'a block from the node was rejected: this master publishes no later blocks',
    resolved: 'blocks from the node are accepted again',
    remedy: "the log names the block and the reason; compare the chain's rules with those of the node",
    ready: 'ready',
    level: 'warn',
  },
  'master/call-differs': {
    message:
      'a replica has served a portable call with another result than the node: if every node differs, such calls now go to the nodes',
    resolved: 'no portable call has differed from the node for an hour, or the findings have ended',
    remedy:
      'report the call, which drover status and the log name. Such calls return when rechecks agree, or with drover maintain --release findings. To send all calls to the node, set --portable-calls off',
    ready: 'ready',
    level: 'warn',
  },
  'master/reorg-too-deep': {
    message:
      "the node's branch forks below the oldest block that can be undone: this master publishes no blocks",
    resolved: 'the node is on a branch that this master can follow',
    remedy:
      "if the node is on a stale branch, check its peers and any consensus client or rollup node; if the chain has reorged below the feed's start, finalized block or reorg limit, start a new feed",
    ready: 'ready',
    level: 'warn',
  },
  'master/pipeline-failed': {
    message: 'proving or publishing has failed: this master only forwards calls until it restarts',
    resolved: 'this master publishes blocks again',
    remedy: "the master's log has the error; if it recurs, fix its cause and restart the master",
    ready: 'unready',
    level: 'error',
  },
  'master/local-store': {
    message: 'the local store cannot be used: this master proves a block only if its node supplies the state',
    resolved: 'the local store is in use or being filled again',
    remedy:
      "see the master's log for the reason; it retries automatically. To run without a local store, pass --local-proving off",
    ready: 'ready',
    level: 'warn',
  },
  'fork/ahead': {
    message: 'the chain has scheduled a fork that this release does not support',
    resolved: 'this release supports every scheduled fork',
    remedy:
      'upgrade drover before the fork, replicas first, or set --portable-calls on, or let the nodes serve all calls; drover doctor names the fork, and counts those calls',
    ready: 'ready',
    level: 'warn',
  },
  'fork/stopped': {
    message:
      "a master has stopped at a block that no source proves: its head stays at that block's parent, and it keeps retrying",
    resolved: 'no master is stopped at an unproven block',
    remedy:
      "the master's log and drover status give the reason for each source; make the node offer one of them, or upgrade drover",
    ready: 'ready',
    level: 'error',
  },
  'fork/no-rules': {
    message:
      'blocks are followed without trusted rules: nodes serve traces, fees, and the calls that are not portable',
    resolved: 'the rules at the head are trusted again',
    remedy:
      "see drover status or a master's log for the reason, and whether to upgrade drover or set --trust-rules-at",
    ready: 'ready',
    level: 'warn',
  },
  'fork/passed': {
    message:
      'the masters have rules for the head that this replica lacks: nodes serve calls, fees, transactions and receipts',
    resolved: 'this replica has the rules for the head again',
    remedy: 'upgrade this replica; its store is kept',
    ready: 'ready',
    level: 'error',
  },
  'fork/client-outdated': {
    message: 'the node does not schedule a fork of this chain, and will leave the chain at that fork',
    resolved: 'the node schedules all known forks of this chain',
    remedy: 'upgrade the node; if the fork was postponed, upgrade drover or correct the config file',
    ready: 'ready',
    level: 'warn',
  },
  'fork/schedules-differ': {
    message: "the masters' nodes disagree about an upcoming fork",
    resolved: "the masters' nodes agree about upcoming forks",
    remedy: 'upgrade all nodes before the fork',
    ready: 'ready',
    level: 'warn',
  },
  'gateway/differs-from-node': {
    message:
      'replicas answer a request differently from a node: if every node differs, only the nodes now serve such requests',
    resolved: 'this gateway no longer finds a difference from the node',
    remedy:
      'drover status shows the request and the field; upgrade the older of drover and the node, or accept the difference with --skip-self-check',
    ready: 'ready',
    level: 'warn',
  },
  'gateway/replica-differs': {
    message: 'one replica answers a request differently from the others and the node, so gateways avoid it',
    resolved: 'this gateway no longer finds a replica that differs',
    remedy:
      'drover status names the replica, the request and the field; if its release and options are those of the others, rebuild its store',
    ready: 'ready',
    level: 'error',
  },
  'client/state-changed': {
    message: 'a dev node has changed its state without a block: it serves the reads that differ',
    resolved: 'the state read from the dev node matches its blocks again',
    remedy: 'no action needed: replicas receive the new state with the next block that changes it',
    ready: 'ready',
    level: 'info',
  },
  'member/unreachable': {
    message: 'another member cannot reach this process at its advertised address',
    resolved: 'other members reach this process at its advertised address',
    remedy:
      'set --advertise to the address at which other machines reach the --listen port, and check port mappings, firewalls and DNS',
    ready: 'ready',
    level: 'warn',
  },
} as const satisfies Readonly<Record<string, Condition>>

export type ConditionCode = keyof typeof CONDITIONS

/**
 * Converts a condition that another process has sent. A code that is not in the table passes through unchanged, because
 * the sender may run a newer release. Look such a code up with {@link conditionOf}, not in `CONDITIONS`.
 */
export function toConditionCode(received: string): ConditionCode {
  return received as ConditionCode
}

/**
 * The codes in the order of their bits in `conditionBits`. Gateway conditions are left out, because only a
 * replica shares its conditions between threads in that form.
 */
const CODES = (Object.keys(CONDITIONS) as ConditionCode[]).filter((code) => !code.startsWith('gateway/'))

/**
 * Conditions that callers see. The first active one appears in `/ready` and in the X-Drover-Condition header
 * of each response.
 */
export const PUBLIC_CONDITIONS: readonly ConditionCode[] = ['fork/stopped', 'fork/no-rules', 'fork/passed']

/**
 * Conditions under which a replica has stopped following the feed. Its head may be old or on a removed branch, so it
 * is not ready, and serves only finalized blocks at its own port.
 */
export const HALTING_CONDITIONS: readonly ConditionCode[] = [
  'replica/bad-frame',
  'store/disk-low',
  'feed/damaged',
  'feed/stale',
]

/** Looks up a condition. Returns undefined for an unknown code, which another release may send. */
export function conditionOf(code: ConditionCode): Condition | undefined {
  return Object.hasOwn(CONDITIONS, code) ? CONDITIONS[code] : undefined
}

/** Formats a condition for an operator: its message, code and remedy. An unknown code is returned as is. */
export function conditionText(code: string): string {
  const found = conditionOf(toConditionCode(code))
  return found === undefined ? code : `${found.message} (${code}): ${found.remedy}`
}

/** Encodes conditions as a bit set in table order, for memory that threads share. */
export function conditionBits(codes: readonly ConditionCode[]): bigint {
  assert(CODES.length < 64, 'a bit set fits into a signed 64-bit cell')
  assert(
    codes.every((code) => CODES.includes(code)),
    "a gateway's conditions are not shared",
  )
  return codes.reduce((bits, code) => bits | (1n << BigInt(CODES.indexOf(code))), 0n)
}

/** Decodes a bit set from {@link conditionBits}. */
export function conditionsIn(bits: bigint): readonly ConditionCode[] {
  return bits === 0n ? [] : CODES.filter((_, at) => (bits & (1n << BigInt(at))) !== 0n)
}

/**
 * Returns the body of a 503 response from `/ready`, or undefined if no condition makes the member unready.
 *
 * The `unready` conditions come first, then the others, which may be their cause. For example, a replica with
 * a wrong secret never catches up because it cannot reach the feed.
 */
export function notReadyReason(
  codes: readonly ConditionCode[],
  role: 'replica' | 'master' = 'replica',
): string | undefined {
  const isUnready = (code: ConditionCode): boolean => {
    const ready = conditionOf(code)?.ready
    return ready === 'unready' || (ready === 'replicaUnready' && role === 'replica')
  }

  if (!codes.some(isUnready)) return undefined
  const all = new Set([...codes.filter(isUnready), ...codes])
  return [...all].map(conditionText).join('\n')
}

/**
 * Creates a tracker for the condition that a gateway reports to callers: the first of `PUBLIC_CONDITIONS`
 * that is active on any of its replicas.
 */
export function createPublicCondition() {
  const members = new Map<string, ConditionCode>()
  let shown: ConditionCode | undefined

  return {
    now: () => shown,
    /** Records the active conditions of one replica. Omit `codes` to forget the replica. */
    update(member: string, codes: readonly ConditionCode[] = []): void {
      const own = PUBLIC_CONDITIONS.find((code) => codes.includes(code))
      if (own === members.get(member)) return

      if (own === undefined) members.delete(member)
      else members.set(member, own)
      shown = PUBLIC_CONDITIONS.find((code) => [...members.values()].includes(code))
    },
  }
}
