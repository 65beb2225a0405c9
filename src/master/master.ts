/**
 * The master: follows a node, proves its blocks, and publishes them on the feed. Start reading here. It has two
 * threads, so that a heavy block never delays its *heartbeats*, the feed records that show that it is alive. One
 * thread talks to the node, the feed and the gateways. The other, the *executor* (`execute/executor.ts`), runs the
 * EVM. Further threads may keep a local store.
 *
 * For each head of the node, the *walker* fetches the blocks that lead to it, the *prover* proves them, and the
 * *publisher* appends them to the feed. These tasks run in the scope `pipeline`. The tasks in the scope `forwarding`
 * keep the status that gateways need up to date, and go on for a while after the pipeline has failed
 * (`pipeline-failure.ts`).
 *
 * A master starts in stages (`stage.ts`), each of which adds to what exists. Only this file changes the stage.
 *
 *   stage           begins when                             adds
 *   connecting      the master is created                   the state in the next table, and then `clientSync`
 *   identified      the node's chain is known               `node`: its chain, profile and settings, and the prover
 *   joining         its settings have been probed once      `checkpoint`, the feed's `reader`, and the node's polls
 *   joined          the executor is at the feed's head      `feed`: its connection, the publisher and the chain's rules
 *   following       right after that                        `follower`: the walker, which owns the proven head
 *   forwardingOnly  the pipeline has failed                 nothing: `feed` and `follower` stop, and `node` stays live
 *
 * While joining, the master reads the feed to its end, and writes the first record if the feed is empty. If that
 * takes long, it serves gateways from its *checkpoint*, the saved copy of what its previous run has read. A failed
 * pipeline closes at once. The stage then changes only if `mayOutlive` allows that, and if the master knows its
 * cluster, from the feed or from the checkpoint. Otherwise the master exits.
 *
 * The following state exists in every stage. It changes only through the methods of its owner.
 *
 *   owner           holds                                   changed by
 *   `nodeHead`      the node's announced heads              the connection to the node adds them, `followHeads` notes
 *                                                           the head before the first, and the walker consumes them
 *                   its latest head, and the last one that  `followHeads`; `joinCluster` sets the first head, and
 *                   needs no further attempt to prove it    `maintenance` has the head attempted again after a lease
 *                   its polled number and chain             `pollClient`
 *   `reported`      the phase, such as `serving`            `followHeads`, `maintenance`, a failure, the shutdown
 *                   whether the node is under maintenance   `maintenance`
 *                   the block that cannot be proven         the prover sets it; it or `followHeads` clears it
 *                   why the rules are not trusted           `reportForks`
 *                   two masters' differing deltas           `reportMismatch`
 *                   the node's enode                        `peerClients`
 *   `conditions`    the active conditions                   the task that detects each one
 *   `recentBlocks`  the dashboard's timeline                `followHeads` and the publisher
 *   `blockTime`     the estimate of the chain's block time  `followHeads`; `runEngineCatchUp` pauses it
 *   `clientCare`    the state of each `client-care/` task   that task
 *   `health`        when the last feed record arrived       the feed's reader, and its own checks
 *   `maintenance`   this master's lease, which is the       operators, `controlFlushes`, the feed's reader and its own
 *                   permission for its node to stall        timeout; it has the feed from `joined` until a failure
 *   `statusSource`  the view of the feed that gateways get  `joinFromCheckpoint` sets a frozen copy of the checkpoint;
 *                                                           at `joined`, this file replaces it with `feed.readBack`;
 *                                                           `pollClient` updates the view's finality
 *
 * The stages add this state:
 *
 *   owner                 holds                             changed by
 *   `clientSync`          the condition of a syncing node   its own task, and `joinCluster` before it begins a feed
 *   `node.chain.profile`  what the node supports            its probes; the chain, the walker and the prover report
 *                                                           what they see
 *   `node.settings`       the node's limits and dialect,    its probes; `followHeads` reports each new head, and the
 *                         and the fees that it suggests     forwarder each transaction that the node rejects
 *   `node.prover`         each way of proving's backoff     each proof; the walker and the crossing of a gap report
 *                                                           blocks that they skip
 *   `node.chain.store`    the local store, if there is one  its supervising task from `joined` on, whose threads write
 *                                                           the data; provers report when it cannot prove a block
 *   `checkpoint`          the id of the feed to join        the saved checkpoint or the opened feed, whichever is first;
 *                                                           if they differ, it deletes the checkpoint's file
 *   `feed.link`           the connection to the feed        `joinCluster` appends while joining, and then the publisher
 *   `reader.readBack`     the feed's heads and its masters  the feed's records, after `joinCluster` has restored it
 *                                                           from the checkpoint
 *                         the numbering of its own records  `joinCluster` and the publisher
 *   `feed.publisher`      the records to append             the walker, the healing of gaps, the heartbeats,
 *                                                           `maintenance`, and `pollClient` with the safe and finalized
 *                                                           blocks while `following`; `crossGaps` skips a gap, and drops
 *                                                           queued frames
 *   `feed.rules`          the forks, and which are trusted  the chain, the prover and `watchForks`; it also merges what
 *                                                           other masters report on the feed, whenever it is queried
 *   the walker            the proven head                   itself; `crossGaps` resets it
 *   the executor          its last executed block, which    `joinCluster` and `crossGaps` open it at the feed's head; the
 *                         is the proven head between two    provers advance it; the walker moves it back at a reorg, and
 *                         blocks                            forward over blocks that another master has published
 *
 * The executor's thread exists from the start, and test proofs run on it without moving its block.
 * Two of the owners have a second name. `reader` is a local variable of `#runPipeline`, and its `readBack` becomes
 * `feed.readBack`. `feed.rules` is `node.chain.rules()`, which exists once `joinCluster` has opened the chain.
 *
 * One block: `follow-heads.ts` takes the node's new head, `chain-walker.ts` fetches its branch,
 * `prove/block-prover.ts` has the executor prove each block, and `publish/publisher.ts` appends the frame to the feed.
 * `follower.ts` connects them.
 *
 * One request: a gateway forwards it over the link (`forwarding/master-link.ts`), and `forwarding/forwarder.ts`
 * passes it to the node.
 */
import type { Phase } from '#cluster/feed/records/records.ts'
import { aborted, orAborted } from '#base/lib/abort.ts'
import { assert } from '#base/lib/assert.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { createBlockTime } from './block-time.ts'
import { runEngineCatchUp } from './client-care/engine-catch-up.ts'
import { controlFlushes } from './client-care/flush-control.ts'
import { peerClients } from './client-care/peering.ts'
import type { FollowerDeps, FollowerOptions } from './deps.ts'
import { createFrameReader } from './feed/feed-frames.ts'
import { OlderFrames } from './feed/older-frames.ts'
import { createFollower } from './follower.ts'
import { PortablePolicy } from './listing/policy.ts'
import { type MasterLinkDeps, type MasterLinkOptions, startMasterLink } from './forwarding/master-link.ts'
import {
  createStatusTracker,
  type MasterStatusSource,
  type StatusTracker,
} from './forwarding/status-tracker.ts'
import { buildHeartbeat, sendHeartbeats } from './heartbeats.ts'
import { Maintenance } from './maintenance/maintenance.ts'
import { createMasterConditions, type MasterConditions } from './metrics.ts'
import { forwardUntilRestart, mayOutlive, planRestart } from './pipeline-failure.ts'
import { pollClient } from './poll-client.ts'
import {
  createFeedReader,
  type FeedReader,
  type JoinedFeed,
  joinCluster,
  startPublishing,
} from './publish/join-cluster.ts'
import { joinFromCheckpoint } from './publish/join-from-checkpoint.ts'
import {
  checkpointOf,
  clusterHeadOf,
  feedOf,
  followerOf,
  isPublishing,
  nodeOf,
  proofSourceOf,
  type Stage,
} from './stage.ts'
import { type ClientCareTracker, createClientCareTracker } from './status/client-care-status.ts'
import { ClientSync } from './status/client-sync.ts'
import { HealthChecks } from './status/health.ts'
import { watchForks } from './status/next-fork.ts'
import { NodeHead } from './status/node-head.ts'
import { RecentBlocks } from './status/recent-blocks.ts'
import { reportMismatch } from './status/report-mismatch.ts'
import { ReportedState } from './status/reported-state.ts'
import { SafeReports } from './status/safe-reports.ts'
import { SharedFinality } from './status/shared-finality.ts'
import { createWatchedNode, identifyNode, keepLocalStore, type WatchedNode, watchNode } from './watch-node.ts'

/** How long a stopping master waits for its last records to reach the feed. */
const SHUTDOWN_FLUSH_MS_MAX = 2_000

export interface Master {
  /**
   * Runs until the signal is aborted, then publishes the phase `draining` and returns.
   *
   * @throws Fault master/foreign-client, master/foreign-generation, master/foreign-cluster,
   *   master/duplicate-id, master/foreign-chain, master/no-state,
   *   master/missing-method, store/foreign, feed/replaced, feed/truncated
   */
  run(signal: AbortSignal): Promise<void>
  phase(): Phase
  /** Returns the codes of the active conditions, also before this master has joined its feed. */
  conditions(): readonly ConditionCode[]
  /** Returns why this master has no connection to its node, if that is known. */
  disconnectReason(): string | undefined
  readonly maintenance: Maintenance
  /** The status that the link reports to gateways. */
  readonly statusSource: MasterStatusSource
  /** Opens the link once the master has joined its cluster. Returns a function that drains it. */
  serveGateways(options: MasterLinkOptions, deps: LinkDeps, scope: Scope): () => Promise<void>
}

type LinkDeps = Omit<MasterLinkDeps, 'statusSource' | 'portable' | 'clock' | 'random' | 'log' | 'metrics'>

/** Creates a master. It does nothing until `run` is called, which may happen only once. */
export function createMaster(options: FollowerOptions, deps: FollowerDeps): Master {
  return new StagedMaster(options, deps)
}

class StagedMaster implements Master {
  readonly #options: FollowerOptions
  readonly #deps: FollowerDeps

  #stage: Stage = { kind: 'connecting' }

  readonly #nodeHead = new NodeHead()
  readonly #recentBlocks = new RecentBlocks()
  /** The estimate of the chain's block time. */
  readonly #blockTime = createBlockTime()
  readonly #reported: ReportedState
  readonly #conditions: MasterConditions
  readonly #clientCare: ClientCareTracker
  readonly #health: HealthChecks
  readonly #portable: PortablePolicy
  readonly maintenance: Maintenance
  readonly statusSource: StatusTracker

  /** Creates the parts that exist in every stage. They reach later parts through functions that read the stage. */
  constructor(options: FollowerOptions, deps: FollowerDeps) {
    this.#options = options
    this.#deps = deps

    const { log, metrics } = deps
    const nodeHead = this.#nodeHead
    const statusChanged = (): void => this.statusSource.changed()
    const sendHeartbeat = (): void => this.#sendHeartbeat()
    const clusterHead = () => clusterHeadOf(this.#stage)
    const proofSource = () => proofSourceOf(this.#stage)

    const clientCare = createClientCareTracker(log)
    const conditions = createMasterConditions({ log, metrics, changed: statusChanged })
    const reported = new ReportedState({ log, conditions, sendHeartbeat, statusChanged })
    this.#clientCare = clientCare
    this.#conditions = conditions
    this.#reported = reported

    this.#health = new HealthChecks({
      options,
      deps,
      nodeHead,
      conditions,
      clusterHead,
      blockTime: this.#blockTime,
    })
    this.maintenance = new Maintenance({
      options,
      deps,
      nodeHead,
      reported,
      conditions,
      clientCare,
      proofSource,
    })
    this.#portable = new PortablePolicy(deps.portable ?? { mode: () => 'off', knownChains: [] }, () => {
      const rules = feedOf(this.#stage)?.rules.reported()
      const node = nodeOf(this.#stage)
      if (rules === undefined || node === undefined) return undefined

      const { version } = node.chain.profile.now()
      const isStale = rules.connectionId !== deps.client.connection?.().id
      const behind = (clusterHead() ?? 0) - rules.head.number
      return { ...rules, version, isStale, behind, isDevNode: node.isDevNode }
    })
    this.statusSource = createStatusTracker({
      clientId: options.clientId,
      nodeHead,
      reported,
      conditions,
      recentBlocks: this.#recentBlocks,
      node: () => nodeOf(this.#stage),
      provenHead: () => followerOf(this.#stage)?.provenHead(),
      proofSource,
    })
  }

  phase(): Phase {
    return this.#reported.phase
  }

  conditions(): readonly ConditionCode[] {
    return this.#conditions.all()
  }

  disconnectReason(): string | undefined {
    return this.#deps.client.disconnectReason?.()
  }

  serveGateways(options: MasterLinkOptions, linkDeps: LinkDeps, scope: Scope): () => Promise<void> {
    const { clock, random, log, metrics } = this.#deps
    const { statusSource } = this
    return startMasterLink(
      options,
      { ...linkDeps, clock, random, log, metrics, statusSource, portable: this.#portable },
      scope,
    )
  }

  async run(signal: AbortSignal): Promise<void> {
    assert(this.#reported.phase === 'syncing', 'a follower runs once')
    const { client, executor, executorFailed, clock } = this.#deps

    const forwarding = openScope('follower')
    const pipeline = openScope('pipeline')
    pipeline.defer(() => executor.close())
    forwarding.defer(() => pipeline.close())

    try {
      forwarding.spawn('client', (until) => client.run((head) => this.#nodeHead.onAnnouncement(head), until))
      forwarding.spawn('watch node and feed', (until) => this.#health.run(until))
      pipeline.spawn('executor', async (until) => executorFailed && orAborted(executorFailed, until))
      pipeline.spawn('follow', (until) => this.#runPipeline(forwarding, pipeline, until))

      // Run until a task fails or the signal is aborted.
      const failed = Promise.race([
        forwarding.failed,
        pipeline.failed.catch((error: unknown) => this.#outlivePipeline(error, pipeline, signal)),
      ])
      await Promise.race([failed, aborted(signal)])

      // Announce the shutdown, and give the last records some time to reach the feed.
      this.#reported.setPhase('draining')
      const flushed = feedOf(this.#stage)?.publisher.flushed() ?? Promise.resolve()
      await Promise.race([flushed, failed, clock.sleep(SHUTDOWN_FLUSH_MS_MAX)])
    } finally {
      await forwarding.close() // not `await using`, which would wrap the error that the scope failed with
    }
  }

  /** Takes the master from `connecting` to `following`, and then proves and publishes blocks. */
  async #runPipeline(forwarding: Scope, pipeline: Scope, signal: AbortSignal): Promise<void> {
    const options = this.#options
    const deps = this.#deps
    const nodeHead = this.#nodeHead
    const reported = this.#reported
    const conditions = this.#conditions
    const recentBlocks = this.#recentBlocks
    const blockTime = this.#blockTime
    const { statusSource } = this

    // Wait for the connection to the node, and identify its chain.
    await nodeHead.changed.wait(signal)
    const clientSync = this.#watchSync(forwarding)
    const chain = await identifyNode({ options, deps }, signal)
    const node = createWatchedNode({ options, deps, chain, clientSync, reported }, forwarding.signal)
    this.#stage = { kind: 'identified', node }

    // Learn the node's settings, and start what gateways need even if the feed is unreachable.
    await watchNode(node, conditions, forwarding)
    const reader = this.#createFeedReader()
    this.#startPolling(node, reader, forwarding)
    const checkpoint = joinFromCheckpoint({ options, deps, node, statusSource }, forwarding)
    this.#stage = { kind: 'joining', node, checkpoint }

    // Read the feed to its end, and join or begin the cluster.
    const feed = await joinCluster(
      {
        options,
        deps,
        node,
        reader,
        checkpoint,
        nodeHead,
        reported,
        conditions,
        recentBlocks,
        blockTime,
        portable: this.#portable,
      },
      pipeline,
      signal,
    )
    this.#stage = { kind: 'joined', node, checkpoint, feed }
    this.#startFeedTasks(node, feed, pipeline)
    this.#startBackgroundTasks(node, feed, pipeline)

    // Prove and publish the node's blocks, from the feed's head on.
    const follower = createFollower(
      { options, deps, node, feed, nodeHead, reported, conditions, recentBlocks, blockTime, statusSource },
      pipeline,
    )
    this.#stage = { kind: 'following', node, checkpoint, feed, follower }
    await follower.run(signal)
  }

  /**
   * Starts to watch whether the node is syncing. A node is assumed not to be a dev node until it is
   * identified.
   */
  #watchSync(forwarding: Scope): ClientSync {
    const clientSync = new ClientSync({
      options: this.#options,
      deps: this.#deps,
      conditions: this.#conditions,
      isDevNode: () => nodeOf(this.#stage)?.isDevNode === true,
    })
    forwarding.spawn('watch node sync', (until) => clientSync.watch(until))
    return clientSync
  }

  #createFeedReader(): FeedReader {
    return createFeedReader({
      options: this.#options,
      deps: this.#deps,
      health: this.#health,
      maintenance: this.maintenance,
      statusSource: this.statusSource,
      clusterHead: () => clusterHeadOf(this.#stage),
    })
  }

  /** Starts the polls of the node, which go on after the pipeline has failed. */
  #startPolling(node: WatchedNode, { readBack }: FeedReader, forwarding: Scope): void {
    const parts = {
      options: this.#options,
      deps: this.#deps,
      isDevNode: node.isDevNode,
      nodeHead: this.#nodeHead,
      blockTime: this.#blockTime,
      statusSource: this.statusSource,
      safeReports: new SafeReports(() => readBack.heads()),
      stage: () => this.#stage,
    }
    forwarding.spawn('poll', (until) => pollClient(parts, until))
  }

  /** Reports the joined feed to gateways, and starts the local store, the publisher and the heartbeats. */
  #startFeedTasks(node: WatchedNode, feed: JoinedFeed, pipeline: Scope): void {
    const options = this.#options
    const deps = this.#deps
    const nodeHead = this.#nodeHead
    const conditions = this.#conditions
    const blockTime = this.#blockTime
    const { maintenance, statusSource } = this
    const { identity, readBack } = feed

    // A dev node may revert any block, so none of its blocks counts as finalized.
    const finalized = () => readBack.heads()?.finalized
    const feedStart = () => readBack.startBlockNumber() ?? 0
    const finality = node.isDevNode ? undefined : new SharedFinality(deps.client, finalized, feedStart)
    statusSource.join(identity, { readBack, finality })

    pipeline.spawn('keep local store', async (until) =>
      keepLocalStore({ deps, node, identity, nodeHead, conditions, statusSource }, until),
    )
    startPublishing({ deps, feed, maintenance }, pipeline)

    const sendHeartbeat = (): void => this.#sendHeartbeat()
    pipeline.spawn('heartbeat', (until) => sendHeartbeats({ options, deps, blockTime, sendHeartbeat }, until))
  }

  /**
   * Starts the tasks that no block waits for: those that look after the node (`client-care/`), and those that
   * report upcoming forks and masters whose deltas differ.
   */
  #startBackgroundTasks(node: WatchedNode, { link, readBack, rules }: JoinedFeed, pipeline: Scope): void {
    const options = this.#options
    const deps = this.#deps
    const nodeHead = this.#nodeHead
    const reported = this.#reported
    const conditions = this.#conditions
    const clientCare = this.#clientCare
    const blockTime = this.#blockTime
    const { maintenance } = this

    const { profile } = node.chain
    const clients = () => readBack.clients()
    const openFrames = () => createFrameReader((...args) => link.read(...args))
    const older = new OlderFrames(link, readBack)

    pipeline.spawn('watch forks', (until) =>
      watchForks({ deps, rules, portable: this.#portable, reported, conditions }, until),
    )
    pipeline.spawn('peer nodes', (until) =>
      peerClients({ options, deps, profile, clients, reported, clientCare }, until),
    )
    pipeline.spawn('engine catch-up', (until) =>
      runEngineCatchUp(
        {
          options,
          deps,
          readBack,
          frames: openFrames(),
          older,
          blockTime,
          nodeHead,
          reported,
          conditions,
          clientCare,
        },
        until,
      ),
    )
    pipeline.spawn('control flushes', (until) =>
      controlFlushes({ options, deps, maintenance, reported, clientCare }, until),
    )
    pipeline.spawn('report mismatch', (until) =>
      reportMismatch({ options, deps, readBack, frames: openFrames(), reported }, until),
    )
  }

  /** Queues a heartbeat for the feed. Does nothing in a stage that does not publish. */
  #sendHeartbeat(): void {
    const stage = this.#stage
    if (!isPublishing(stage)) return

    const heartbeat = buildHeartbeat({
      options: this.#options,
      deps: this.#deps,
      node: stage.node,
      feed: stage.feed,
      follower: followerOf(stage),
      nodeHead: this.#nodeHead,
      reported: this.#reported,
    })
    stage.feed.publisher.heartbeat(heartbeat)
  }

  /** Goes on forwarding calls after the pipeline has failed, if that is allowed, and then throws the error. */
  async #outlivePipeline(error: unknown, pipeline: Scope, signal: AbortSignal): Promise<never> {
    const options = this.#options
    const deps = this.#deps
    if (!mayOutlive(options, error)) throw error

    this.maintenance.setFeed(undefined)
    pipeline.close().catch(() => {}) // it rejects with `error`, which is thrown below

    // Give up unless the master knows its cluster, from the feed or else from its checkpoint, because
    // gateways could not use it.
    await checkpointOf(this.#stage)?.join()
    const masters = this.statusSource.masters()
    if (masters === undefined) throw error

    const failed = this.#stage
    assert('checkpoint' in failed, 'a master knows its cluster only once it has begun to join')
    const { node, checkpoint } = failed
    this.#stage = {
      kind: 'forwardingOnly',
      node,
      checkpoint,
      feed: feedOf(failed),
      follower: followerOf(failed),
    }

    const restart = planRestart({ options, deps, nodeHead: this.#nodeHead }, error, masters)
    await forwardUntilRestart(
      { deps, reported: this.#reported, conditions: this.#conditions, statusSource: this.statusSource },
      restart,
      signal,
    )
    throw error
  }
}
