/**
 * The master: follows a node, proves its blocks, and publishes them on the feed. Start reading here. It has two
 * threads, so that a heavy block never delays its heartbeats. The follower owns the node, the feed, the heartbeats
 * and the link. The executor (`execute/executor.ts`) runs the EVM. Further threads may keep a local store.
 *
 * One block: `loops.ts` takes the node's new head, `chain-walker.ts` fetches its branch,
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
import { createFrameReader } from './feed/feed-frames.ts'
import { OlderFrames } from './feed/older-frames.ts'
import { followNode } from './follower.ts'
import { type MasterLinkDeps, type MasterLinkOptions, startMasterLink } from './forwarding/master-link.ts'
import {
  createStatusTracker,
  type MasterStatusSource,
  type StatusTracker,
} from './forwarding/status-tracker.ts'
import { buildHeartbeat, pollClient, sendHeartbeats } from './loops.ts'
import { Maintenance } from './maintenance/maintenance.ts'
import { createFeedReader, joinCluster, startPublishing } from './publish/join-cluster.ts'
import { joinFromCheckpoint } from './publish/join-from-checkpoint.ts'
import { watchHealth } from './session/health.ts'
import { watchForks } from './session/next-fork.ts'
import { forwardUntilRestart, mayOutlive } from './session/pipeline-failure.ts'
import { reportMismatch } from './session/report-mismatch.ts'
import { SafeReports } from './session/safe-reports.ts'
import {
  createSession,
  type FollowerDeps,
  type FollowerOptions,
  type Session,
  setPhase,
} from './session/session.ts'
import { keepLocalStore, watchNode } from './watch-node.ts'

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

type LinkDeps = Omit<MasterLinkDeps, 'statusSource' | 'clock' | 'random' | 'log' | 'metrics'>

/** The parts that exist before the master has joined its feed, and that outlive the pipeline. */
interface Parts {
  readonly maintenance: Maintenance
  readonly statusSource: StatusTracker
  /** Owns the tasks that gateways depend on. */
  readonly forwarding: Scope
  /** Set once the node is identified. */
  joinFromCheckpoint?: () => Promise<void>
}

/** Creates a master. It does nothing until `run` is called, which may happen only once. */
export function createMaster(options: FollowerOptions, deps: FollowerDeps): Master {
  const statusSource = createStatusTracker(() => session)
  const session: Session = createSession(options, deps, () => statusSource.changed())
  const onHead = (hash?: string): void => {
    if (hash === undefined) session.announced.interrupt()
    else session.announced.add(hash)
    session.headChanged.notify()
  }
  const maintenance = new Maintenance(session)
  return {
    conditions: () => session.conditions.all(),
    disconnectReason: () => deps.client.disconnectReason?.(),
    phase: () => session.phase,
    maintenance,
    statusSource,
    serveGateways: (link, more, scope) => startMasterLink(link, { ...deps, ...more, statusSource }, scope),
    async run(signal) {
      assert(session.phase === 'syncing', 'a follower runs once')
      const scope = openScope('follower')
      const pipeline = openScope('pipeline')
      pipeline.defer(() => deps.executor.close())
      scope.defer(() => pipeline.close())
      const parts: Parts = { maintenance, statusSource, forwarding: scope }
      const outlive = async (error: unknown): Promise<never> => {
        if (!mayOutlive(session, error)) throw error
        maintenance.setFeed(undefined)
        pipeline.close().catch(() => {}) // it rejects with this error
        await parts.joinFromCheckpoint?.()
        const masters = statusSource.masters()
        if (masters !== undefined) await forwardUntilRestart(session, { error, masters }, signal)
        throw error
      }
      try {
        scope.spawn('client', (until) => deps.client.run(onHead, until))
        scope.spawn('watch node and feed', (until) => watchHealth(session, until))
        pipeline.spawn(
          'executor',
          async (until) => deps.executorFailed && orAborted(deps.executorFailed, until),
        )
        pipeline.spawn('follow', (until) => runPipeline(session, parts, pipeline, until))
        const failed = Promise.race([scope.failed, pipeline.failed.catch(outlive)])
        await Promise.race([failed, aborted(signal)])
        setPhase(session, 'draining')
        await Promise.race([session.flushBeforeExit(), failed, deps.clock.sleep(SHUTDOWN_FLUSH_MS_MAX)])
      } finally {
        await scope.close() // not `await using`, which would wrap the error that the scope failed with
      }
    },
  }
}

/** Starts the remaining parts in the order in which they need each other, and then proves and publishes blocks. */
async function runPipeline(session: Session, parts: Parts, scope: Scope, signal: AbortSignal): Promise<void> {
  const { maintenance, statusSource, forwarding } = parts
  await session.headChanged.wait(signal)
  const node = await watchNode(session, forwarding, signal)
  const reader = createFeedReader(session, parts)
  const { readBack } = reader
  const blockTime = createBlockTime()
  const safeReports = new SafeReports(() => readBack.heads())
  forwarding.spawn('poll', (until) => pollClient(session, safeReports, blockTime, until))
  const early = joinFromCheckpoint(session, { statusSource, accept: node.accept }, forwarding)
  parts.joinFromCheckpoint = early.join

  const feed = await joinCluster(session, { ...node, ...reader, ...early, blockTime }, scope, signal)
  const { link, identity, publisher } = feed
  statusSource.join(identity, readBack)
  scope.spawn('keep local store', async (until) => keepLocalStore(session, { ...node, identity }, until))
  session.heartbeatNow = () => publisher.heartbeat(buildHeartbeat(session))
  startPublishing(session, { ...feed, maintenance }, scope)
  scope.spawn('heartbeat', (until) => sendHeartbeats(session, publisher, blockTime, until))

  const stored = () => ({ readBack, blockTime, frames: createFrameReader((...args) => link.read(...args)) })
  const older = new OlderFrames(link, readBack)
  scope.spawn('watch forks', (until) => watchForks(session, until))
  scope.spawn('peer nodes', (until) => peerClients(session, () => readBack.clients(), until))
  scope.spawn('engine catch-up', (until) => runEngineCatchUp(session, { ...stored(), older }, until))
  scope.spawn('control flushes', (until) => controlFlushes(session, maintenance, until))
  scope.spawn('report mismatch', (until) => reportMismatch(session, stored(), until))
  await followNode(session, { ...node, ...feed, statusSource, blockTime }, scope, signal)
}
