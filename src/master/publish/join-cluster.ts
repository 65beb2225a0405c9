/**
 * Takes a starting master from the stage `joining` to `joined` (master.ts): reads the feed to its end, joins
 * or begins the cluster, and starts to publish.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { traceFormatField } from '#ethereum/chain/trace-format.ts'
import type { LogRecord, RecordLog } from '#base/io/record-log/record-log.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { BlockTime } from '#master/block-time.ts'
import { FeedLink } from '#master/feed/feed-link.ts'
import { ReadBack } from '#master/feed/read-back.ts'
import type { StatusTracker } from '#master/forwarding/status-tracker.ts'
import type { Maintenance } from '#master/maintenance/maintenance.ts'
import { createNotify, type Notify } from '#base/lib/notify.ts'
import { retryRestore } from '#master/retry-restore.ts'
import { type ForkParts, reportForks } from '#master/status/next-fork.ts'
import { retryForever } from '#master/retry-forever.ts'
import type { FollowerDeps, FollowerOptions } from '#master/deps.ts'
import type { MasterConditions } from '#master/metrics.ts'
import type { RulesTracker } from '#master/rules/chain-config.ts'
import type { HealthChecks } from '#master/status/health.ts'
import type { NodeHead } from '#master/status/node-head.ts'
import type { RecentBlocks } from '#master/status/recent-blocks.ts'
import type { ReportedState } from '#master/status/reported-state.ts'
import type { StoreIdentity } from '#store/identity.ts'
import type { ChainSource } from '#master/chain/chain-source.ts'
import type { WatchedNode } from '#master/watch-node.ts'
import { resumeFromCheckpoint, saveCheckpoints } from './checkpoint.ts'
import type { CheckpointJoin } from './join-from-checkpoint.ts'
import { joinFeed } from './join.ts'
import { Publisher } from './publisher.ts'
import { waitForId } from './wait-for-id.ts'

/** The parts of a master that exist once it has joined the feed. */
export interface JoinedFeed {
  readonly link: FeedLink
  readonly readBack: ReadBack
  readonly identity: StoreIdentity
  readonly publisher: Publisher
  /** The block of the feed at which this master has joined. It is the walker's first head, and never changes. */
  readonly localHead: BlockRef
  readonly rules: RulesTracker
}

/** The master's view of the feed, and the means to keep it current. */
export interface FeedReader {
  /** The view itself: all that the master has derived from the records so far, such as the cluster's heads. */
  readonly readBack: ReadBack
  /** Wakes the publisher. */
  readonly work: Notify
  /** Applies a record to `readBack`, and notifies `work` and the status. */
  readonly onRecord: (record: LogRecord) => void
}

interface JoinParts {
  readonly options: FollowerOptions
  readonly deps: FollowerDeps
  readonly node: WatchedNode
  readonly reader: FeedReader
  readonly checkpoint: CheckpointJoin
  readonly portable: ForkParts['portable']
  readonly nodeHead: NodeHead
  readonly reported: ReportedState
  readonly conditions: MasterConditions
  readonly recentBlocks: RecentBlocks
  readonly blockTime: BlockTime
}

/** Joins the feed, and opens the chain at its head. The feed is closed with the scope. */
export async function joinCluster(parts: JoinParts, scope: Scope, signal: AbortSignal): Promise<JoinedFeed> {
  const { options, deps, node, reader, checkpoint, nodeHead, reported, conditions } = parts
  const { folder, clock, random, log, metrics } = deps
  const { chain } = node
  const { readBack } = reader

  // Read the feed to its end. Start at a checkpoint, a saved copy of this master's view of the feed, if there
  // is one.
  const from = folder && resumeFromCheckpoint({ folder, readBack, log, onOpen: checkpoint.onFeedOpen })
  const openLog = (): Promise<RecordLog> =>
    retryRestore(() => deps.openLog(chain.chainId), { clock, conditions }, signal)
  const linkDeps = { openLog, clock, random, log, metrics, conditions }
  const link = await FeedLink.open(reader.onRecord, linkDeps, signal, from)
  scope.defer(() => link.close())

  // Take over this master's id, and start a new run (epoch) under it. Then adopt the feed's generation
  // record, which names its cluster and chain, or write one if the feed is empty.
  await waitForId({ options, deps, conditions, link, readBack }, signal)
  readBack.claimEpoch()
  const identity = await joinFeed(
    options,
    { link, readBack, chain: retryingChain(parts, signal), folder },
    signal,
  )
  const publisher = createPublisher(parts, link)

  // Prepare to prove the blocks after the feed's head, and report the chain's rules whenever they change.
  const localHead = await retryForever({ options, deps }, () => chain.open(readBack, deps.executor), signal)
  nodeHead.startAt(localHead)
  const rules = chain.rules()
  rules.onChange(() => {
    reported.announceRules()
    reportForks({ deps, rules, portable: parts.portable, reported, conditions })
  })

  return { link, readBack, identity, publisher, localHead, rules }
}

/** Returns the chain's methods for joining a feed, which retry for as long as the node is unavailable. */
function retryingChain(
  { options, deps, node }: JoinParts,
  signal: AbortSignal,
): Pick<ChainSource, 'newFeed' | 'accept'> {
  const { chain, clientSync, accept } = node
  const newFeedOnceSynced = () =>
    clientSync.wait(signal).then(() => chain.newFeed({ executor: deps.executor }))

  return {
    async newFeed() {
      const feed = await retryForever({ options, deps }, newFeedOnceSynced, signal)
      const format = options.traceFormat ?? chain.profile.now().traceFormat
      return { ...feed, settings: { ...feed.settings, ...traceFormatField(format) } }
    },
    accept,
  }
}

/** Creates the publisher, which appends nothing until `startPublishing` runs it. */
function createPublisher(parts: JoinParts, link: FeedLink): Publisher {
  const { options, deps, node, reader, nodeHead, recentBlocks, blockTime } = parts
  return new Publisher({
    clock: deps.clock,
    log: deps.log,
    metrics: deps.metrics,
    link,
    readBack: reader.readBack,
    work: reader.work,
    recentBlocks,
    blockTimeMs: blockTime.ms,
    partBytesMax: options.partBytesMax,
    receivedAtMs: (head) => nodeHead.receivedAtMs(head),
    previousHead: ({ hash }) => nodeHead.announced.previous(hash),
    suggestedTip: (head) => node.settings?.suggestedTip(head),
  })
}

interface ReaderParts {
  readonly options: Pick<FollowerOptions, 'id' | 'datadirKey'>
  readonly deps: Pick<FollowerDeps, 'random' | 'log'>
  readonly health: HealthChecks
  readonly maintenance: Maintenance
  readonly statusSource: StatusTracker
  /** Returns the number of the cluster's head, or undefined while the master is not on the feed. */
  readonly clusterHead: () => number | undefined
}

/** Creates the master's view of the feed, which is empty until `joinCluster` reads the feed. */
export function createFeedReader(parts: ReaderParts): FeedReader {
  const { options, deps, health, maintenance, statusSource, clusterHead } = parts
  const readBack = new ReadBack(options.id, deps.random, {
    onAlarm({ code, ...facts }) {
      // Log alarms from before this master joined at debug level only, because they were reported when they
      // occurred.
      const level = clusterHead() === undefined ? 'debug' : 'error'
      deps.log[level]('fork choice found conflicting records on the feed', {
        alarm: code,
        details: JSON.stringify(facts),
      })
    },
    onLease: (effect) => maintenance.apply(effect),
    datadirKey: options.datadirKey,
  })
  const work = createNotify()

  /**
   * Summarizes what gateways must learn at once: the position of the last change of the head, safe or
   * finalized block, and the number of nodes that have a lease to pause for maintenance.
   */
  const urgentState = (): string =>
    [readBack.decided().at(-1)?.position, readBack.leases.open().length].join()

  const onRecord = (record: LogRecord): void => {
    const before = urgentState()
    health.onRecord()
    readBack.apply(record)
    work.notify()

    // Report that only the feed position has changed, unless the record has changed something urgent.
    statusSource.changed(urgentState() === before ? 'position' : undefined)
  }

  return { readBack, work, onRecord }
}

interface PublishingParts {
  readonly deps: FollowerDeps
  readonly feed: JoinedFeed
  readonly maintenance: Maintenance
}

/**
 * Starts to tail the feed and to publish on it. From here on, the master accepts requests to pause its node
 * for maintenance.
 */
export function startPublishing({ deps, feed, maintenance }: PublishingParts, scope: Scope): void {
  const { link, readBack, publisher } = feed
  const { folder, clock, log, metrics } = deps
  maintenance.setFeed({ append: (body) => publisher.append(body), leases: readBack.leases })

  scope.spawn('follow feed', (until) => link.follow(until))
  if (folder !== undefined)
    scope.spawn('keep checkpoints', (until) =>
      saveCheckpoints(link.identity, { folder, readBack, clock, log, metrics }, until),
    )
  scope.spawn('publish', (until) => publisher.run(until))
}
