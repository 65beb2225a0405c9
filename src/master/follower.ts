/**
 * The follower: a master's main loop, and the place to start reading. A master has two threads, so that a
 * heavy block never delays its heartbeats. The follower owns the node, the feed, the heartbeats
 * and the link. The executor (`execute/executor.ts`) runs the EVM. Further threads may keep a local store.
 *
 * At startup the follower reads the feed to its end, and resumes at its head. Then, for each new head of the node, it
 * fetches the branch, proves each block (`prove/block-prover.ts`), and publishes it.
 */
import { type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import { Backoff } from '#lib/backoff.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import { createProblemLog } from '#io/logger.ts'
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'
import { openScope, type Scope } from '#lib/scope.ts'
import type { Phase } from '#feed/records/records.ts'
import { SafeReports } from './session/safe-reports.ts'
import { SharedFinality } from './session/shared-finality.ts'
import { createClientCareTracker } from './session/client-care-status.ts'
import { aborted, orAborted } from '#lib/abort.ts'
import { createNotify } from './notify.ts'
import { type BlockTime, createBlockTime } from './block-time.ts'
import { createMasterConditions } from './metrics.ts'
import { ClientSync } from './session/client-sync.ts'
import { waitForId } from './publish/wait-for-id.ts'
import { reportProfile, watchHealth } from './session/health.ts'
import { runEngineCatchUp } from './client-care/engine-catch-up.ts'
import { createFrameReader, type FrameReader } from './feed/feed-frames.ts'
import { saveCheckpoints, resumeFromCheckpoint } from './publish/checkpoint.ts'
import {
  createStatusTracker,
  type StatusTracker,
  type MasterStatusSource,
} from './forwarding/status-tracker.ts'
import { FeedLink } from './feed/feed-link.ts'
import { controlFlushes } from './client-care/flush-control.ts'
import { joinFeed } from './publish/join.ts'
import { joinFromCheckpoint } from './publish/join-from-checkpoint.ts'
import { sendHeartbeats, buildHeartbeat, followHeads, pollClient } from './loops.ts'
import { retryRestore } from './retry-restore.ts'
import { Maintenance, type MaintenanceFeed } from './maintenance/maintenance.ts'
import { peerClients } from './client-care/peering.ts'
import { crossGaps } from './publish/cross-gap.ts'
import { Publisher } from './publish/publisher.ts'
import { ReadBack } from './feed/read-back.ts'
import {
  type FollowerDeps,
  type FollowerOptions,
  isRefusal,
  isTransientClientError,
  type Session,
  setPhase,
} from './session/session.ts'
import { AnnouncedHeads } from './announced-heads.ts'
import { ChainWalker } from './client/chain-walker.ts'
import { requireMethods } from './client/required-methods.ts'
import type { ChainSource } from './source/chain-source.ts'
import { retryingClient } from './client/retrying-client.ts'
import { reportMismatch } from './session/report-mismatch.ts'
import { reportForks, watchForks } from './session/next-fork.ts'
import { reportStopped } from './session/stopped.ts'
import { BlockProver } from './prove/block-prover.ts'
import { SettingsTracker } from './profile/settings-tracker.ts'
import { traceFormatField } from '#chain/trace-format.ts'
import { RecentBlocks } from '#master/session/recent-blocks.ts'
import { forwardUntilRestart, mayOutlive } from './session/pipeline-failure.ts'
import type { Backlog } from './source/witness-prefetcher.ts'
import { Healer } from './publish/healer.ts'

/** How long a stopping master waits for its last records to reach the feed. */
const SHUTDOWN_FLUSH_MS_MAX = 2_000
/** Cap of the backoff while the node refuses a call that the master needs to start. */
const STARTUP_RETRY_MS_MAX = 10_000

export interface Follower {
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
  conditions(): readonly string[]
  readonly maintenance: Maintenance
  /** The status that the link reports to gateways. */
  readonly statusSource: MasterStatusSource
}

/** Creates a master's follower. It does nothing until `run` is called, which may happen only once. */
export function createFollower(options: FollowerOptions, deps: FollowerDeps): Follower {
  const conditions = createMasterConditions({ ...deps, changed: () => statusSource.changed() })
  const statusSource = createStatusTracker(() => session)
  const session: Session = {
    options,
    deps,
    headChanged: createNotify(),
    announced: new AnnouncedHeads(),
    clientCare: createClientCareTracker(deps.log),
    conditions,
    clusterHead: () => undefined,
    recentBlocks: new RecentBlocks(),
    lastRecordAtMs: deps.clock.nowMs(),
    phase: 'syncing',
    maintaining: false,
    isDevNode: false,
    heartbeatNow() {},
    statusChanged: () => statusSource.changed(),
    flushBeforeExit: async () => {},
  }
  const onHead = (hash?: string): void => {
    if (hash === undefined) session.announced.interrupt()
    else session.announced.add(hash)
    session.headChanged.notify()
  }
  let maintenanceFeed: MaintenanceFeed | undefined
  const maintenance = new Maintenance(session, () => maintenanceFeed)
  const opened = (found: MaintenanceFeed): void => {
    maintenanceFeed = found
    for (const lease of found.leases.open()) maintenance.apply({ kind: 'granted', lease })
  }
  return {
    conditions: () => conditions.all(),
    phase: () => session.phase,
    maintenance,
    statusSource,
    async run(signal) {
      assert(session.phase === 'syncing', 'a follower runs once')
      const scope = openScope('follower')
      const pipeline = openScope('pipeline')
      pipeline.defer(() => deps.executor.close())
      scope.defer(() => pipeline.close())
      const shared: FollowDeps = { maintenance, opened, statusSource, forwarding: scope }
      const outlive = async (error: unknown): Promise<never> => {
        if (!mayOutlive(session, error)) throw error
        maintenanceFeed = undefined
        pipeline.close().catch(() => {}) // it rejects with this error
        await shared.joinFromCheckpoint?.()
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
        pipeline.spawn('follow', (until) => follow(session, shared, pipeline, until))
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

/** The components that exist before the master has joined its feed. */
interface FollowDeps {
  readonly maintenance: Maintenance
  readonly opened: (maintenanceFeed: MaintenanceFeed) => void
  readonly statusSource: StatusTracker
  /** Owns the tasks that gateways depend on. They outlive those that prove and publish. */
  readonly forwarding: Scope
  /** Set once the node is identified. */
  joinFromCheckpoint?: () => Promise<void>
}

/** The components through which a master reads and writes the feed that it has joined. */
interface JoinedFeed {
  readonly link: FeedLink
  readonly readBack: ReadBack
  readonly publisher: Publisher
  readonly blockTime: BlockTime
}

async function follow(session: Session, given: FollowDeps, scope: Scope, signal: AbortSignal): Promise<void> {
  const { maintenance, statusSource, forwarding } = given
  const { options, deps, announced, conditions } = session
  await session.headChanged.wait(signal)
  const clientSync = new ClientSync(session)
  forwarding.spawn('watch node sync', (until) => clientSync.watch(until))
  const chain = await retryForever(session, () => identifyClient(deps, signal), signal)
  const client = retryingClient(deps.client, deps.clock)
  const prover = new BlockProver(chain, { ...deps, client, onStop: (stop) => reportStopped(session, stop) })
  session.source = () => prover.source(session.provenHead?.())
  session.profile = chain.profile
  session.isDevNode = chain.profile.now().isDev
  forwarding.spawn('probe node', (until) => chain.profile.run(() => reportProfile(session), until))
  if (!session.isDevNode) await followSettings(session, forwarding)
  const { readBack, work, onRecord } = createFeedReader(session, given)
  const { folder } = deps
  const blockTime = createBlockTime()
  const safeReports = new SafeReports(() => readBack.heads())
  forwarding.spawn('poll', (until) => pollClient(session, safeReports, blockTime, until))
  const accept: ChainSource['accept'] = (found) =>
    retryForever(session, () => chain.accept(found), forwarding.signal)
  const early = joinFromCheckpoint(session, { statusSource, accept }, forwarding)
  given.joinFromCheckpoint = early.join
  const from = folder && resumeFromCheckpoint({ ...deps, folder, readBack, onOpen: early.onFeedOpen })
  const openLog = (): Promise<RecordLog> =>
    retryRestore(() => deps.openLog(chain.chainId), { ...deps, conditions }, signal)
  const link = await FeedLink.open(onRecord, { ...deps, openLog, conditions }, signal, from)
  scope.defer(() => link.close())
  await waitForId(session, { link, readBack }, signal)
  readBack.claimEpoch()
  const retried: Pick<ChainSource, 'newFeed' | 'accept'> = {
    async newFeed() {
      const feed = await retryForever(
        session,
        () => clientSync.wait(signal).then(() => chain.newFeed()),
        signal,
      )
      const format = options.traceFormat ?? chain.profile.now().traceFormat
      return { ...feed, settings: { ...feed.settings, ...traceFormatField(format) } }
    },
    accept,
  }
  const identity = await joinFeed(options, { link, readBack, chain: retried, folder }, signal)
  const publisher = new Publisher({
    ...deps,
    link,
    readBack,
    work,
    recentBlocks: session.recentBlocks,
    blockTimeMs: blockTime.ms,
    partBytesMax: options.partBytesMax,
    receivedAtMs: ({ hash }) => (hash === session.clientHead?.hash ? session.clientHeadAtMs : undefined),
    previousHead: ({ hash }) => announced.previous(hash),
    suggestedTip: (head) => session.settings?.suggestedTip(head),
  })
  const localHead = await retryForever(session, () => chain.open(readBack, deps.executor), signal)
  session.clientHead = localHead
  session.rules = chain.rules()
  session.rules.onChange(() => {
    session.heartbeatNow()
    reportForks(session)
  })
  statusSource.join(identity, readBack)
  const onSwitch = (): void => {
    session.statusChanged()
    session.headChanged.notify() // a block may be waiting for the store
  }
  const storeDeps = { ...deps, identity, conditions, isDevNode: session.isDevNode, onSwitch }
  scope.spawn('keep local store', async (until) => chain.store?.run(storeDeps, until))
  const joinedFeed = { link, readBack, publisher, blockTime }
  startPublishing(session, { ...joinedFeed, opened: given.opened }, scope)

  // Other masters have proven these blocks.
  const fromFeed = async (own: BlockRef, upTo: number): Promise<BlockRef> => {
    const blocks = readBack.canonical().filter(({ number }) => number > own.number && number <= upTo)
    if (blocks.length === 0) return own
    if (blocks.some(({ hash }) => readBack.levelOf(hash) === 'healed')) prover.onSkip(own.number)
    const head = await chain.open(readBack, deps.executor, upTo)
    deps.metrics.blocksImported.add(Math.max(0, head.number - own.number))
    return head
  }
  deps.log.info('following', {
    cluster: identity.cluster,
    client: chain.profile.now().version,
    head: describeBlock(localHead),
  })
  const walker = new ChainWalker(localHead, {
    ...deps,
    client,
    announced,
    canSkip: readBack.base().startBlock !== undefined,
    onReorg: (dropped) => chain.profile.observeReorg(dropped),
    onProving: (head) => publisher.expectFrame(head),
    onFrame: (frame, role) => publisher.frame(frame, role),
    onHead: (head) => publisher.head(head),
    fetch: (hash) => prover.fetch(hash),
    // Fork choice refuses an ordinary frame on a block that may be in a gap.
    execute: async (fetched) =>
      fetched.header.number - 1 > readBack.healingTo() ? prover.prove(fetched) : 'gap',
    hasSource: (hash) => prover.hasSource(hash),
    fromFeed,
  })
  startBackgroundTasks(session, { ...joinedFeed, maintenance, walker }, scope)
  scope.defer(statusSource.onChange(() => chain.prefetcher?.wake()))
  scope.spawn('prefetch witnesses', async (until) =>
    chain.prefetcher?.run(() => backlogOf(session, chain), until),
  )
  const gapDeps = {
    ...deps,
    readBack,
    client,
    chain,
    publisher,
    onSkip: (after: number) => prover.onSkip(after),
  }
  const createHealer = () => new Healer(gapDeps, options.healLeavesMax)
  const gapWalker = crossGaps(walker, { ...gapDeps, createHealer }, options)
  session.isHealing = gapWalker.isHealing
  await followHeads(session, gapWalker, blockTime, signal)
}

function backlogOf(session: Session, chain: ChainSource): Backlog {
  const { witness } = chain.profile.now()
  const usesWitnesses = session.source?.() === 'witness' && chain.rules().now().config.noRules === undefined
  return {
    proven: session.provenHead?.().number ?? 0,
    published: session.clusterHead() ?? 0,
    head: session.polledChain?.blocks[0].number ?? 0,
    method: usesWitnesses && 'method' in witness ? witness.method : undefined,
  }
}

async function identifyClient(
  { identifyChain, client, clock }: FollowerDeps,
  signal: AbortSignal,
): Promise<ChainSource> {
  try {
    return await identifyChain(signal)
  } catch (error) {
    if (isTransientClientError(error) && isRefusal(error))
      await requireMethods(retryingClient(client, clock), clock)
    throw error
  }
}

/** Creates the master's view of the feed. `onRecord` applies a record to it, and notifies `work`. */
function createFeedReader(session: Session, { maintenance, statusSource }: FollowDeps) {
  const { options, deps } = session
  const readBack = new ReadBack(options.id, deps.random, {
    onAlarm({ code, ...facts }) {
      // Alarms from before this master joined were reported in their time.
      const level = session.clusterHead() === undefined ? 'debug' : 'error'
      deps.log[level]('fork choice found conflicting records on the feed', {
        alarm: code,
        details: JSON.stringify(facts),
      })
    },
    onLease: (effect) => maintenance.apply(effect),
    datadirKey: options.datadirKey,
  })
  const work = createNotify()
  const urgent = (): string => [readBack.decided().at(-1)?.position, readBack.leases.open().length].join()
  const onRecord = (record: LogRecord): void => {
    const before = urgent()
    session.lastRecordAtMs = deps.clock.nowMs()
    readBack.apply(record)
    work.notify()
    statusSource.changed(urgent() === before ? 'position' : undefined)
  }
  return { readBack, work, onRecord }
}

/** Learns the node's settings, so that the first heartbeat has them, and keeps them current. */
async function followSettings(session: Session, scope: Scope): Promise<void> {
  const settings = new SettingsTracker(session.deps.client, session.deps)
  await settings.probe()
  session.settings = settings
  scope.spawn('follow settings', (until) => settings.followSettings(until))
  scope.spawn('follow suggested fees', (until) => settings.followTips(until))
}

/** Starts to tail the feed and to publish on it. From here on, the master accepts leases. */
function startPublishing(
  session: Session,
  feed: JoinedFeed & Pick<FollowDeps, 'opened'>,
  scope: Scope,
): void {
  const { deps } = session
  const { link, readBack, publisher, blockTime, opened } = feed
  const { folder } = deps
  session.clusterHead = () => readBack.heads()?.head.number
  session.isHoldingUp = (own) => readBack.isHoldingUp(own)
  if (!session.isDevNode)
    session.finality = new SharedFinality(
      deps.client,
      () => readBack.heads()?.finalized,
      () => readBack.startBlockNumber() ?? 0,
    )
  session.heartbeatNow = () => publisher.heartbeat(buildHeartbeat(session))
  session.flushBeforeExit = () => publisher.flushed()
  opened({ append: (body) => publisher.append(body), leases: readBack.leases })
  scope.spawn('follow feed', (until) => link.follow(until))
  if (folder !== undefined)
    scope.spawn('keep checkpoints', (until) =>
      saveCheckpoints(link.identity, { ...deps, folder, readBack }, until),
    )
  scope.spawn('publish', (until) => publisher.run(until))
  scope.spawn('heartbeat', (until) => sendHeartbeats(session, publisher, blockTime, until))
}

/** Starts the tasks that run beside block execution: polling, node care, and watching the other masters. */
function startBackgroundTasks(
  session: Session,
  feed: JoinedFeed & { readonly maintenance: Maintenance; readonly walker: Pick<ChainWalker, 'head'> },
  scope: Scope,
): void {
  const { link, readBack, publisher, blockTime, maintenance, walker } = feed
  const frames = frameReaderOf(link)
  session.provenHead = () => walker.head()
  session.onFinality = (safe, finalized) => publisher.setFinality(safe, finalized)
  scope.spawn('watch forks', (until) => watchForks(session, until))
  scope.spawn('peer nodes', (until) => peerClients(session, () => readBack.clients(), until))
  scope.spawn('engine catch-up', (until) => runEngineCatchUp(session, { readBack, frames, blockTime }, until))
  scope.spawn('control flushes', (until) => controlFlushes(session, maintenance, until))
  const compared = { readBack, frames: frameReaderOf(link) }
  scope.spawn('report mismatch', (until) => reportMismatch(session, compared, until))
}

function frameReaderOf(link: FeedLink): FrameReader {
  return createFrameReader((from, options) => link.read(from, options))
}

/**
 * Retries `attempt` after transient node errors, without a time limit, and backs off after a refusal. Other
 * errors, such as a chain mismatch or a node that serves no state, are thrown.
 */
async function retryForever<T>(session: Session, attempt: () => Promise<T>, signal: AbortSignal): Promise<T> {
  const problem = createProblemLog(session.deps.log, {
    message: 'cannot start following node; retrying',
    resolved: 'node is ready to be followed',
  })
  const { heartbeatMs } = session.options
  const backoff = new Backoff({ minMs: heartbeatMs, maxMs: STARTUP_RETRY_MS_MAX })
  for (;;) {
    signal.throwIfAborted()
    try {
      const result = await attempt()
      problem.resolved()
      return result
    } catch (error) {
      if (!isTransientClientError(error) || faultCode(error) === 'master/no-state') throw error
      problem.report({ reason: messageOf(error) })
      await session.deps.clock.sleep(isRefusal(error) ? backoff.nextMs() : heartbeatMs, signal)
    }
  }
}
