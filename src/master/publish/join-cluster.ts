/** A master's second step: reads the feed to its end, joins or begins the cluster, and starts to publish. */
import { traceFormatField } from '#ethereum/chain/trace-format.ts'
import type { LogRecord, RecordLog } from '#base/io/record-log/record-log.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { BlockTime } from '#master/block-time.ts'
import { FeedLink } from '#master/feed/feed-link.ts'
import { ReadBack } from '#master/feed/read-back.ts'
import type { StatusTracker } from '#master/forwarding/status-tracker.ts'
import type { Maintenance } from '#master/maintenance/maintenance.ts'
import { createNotify } from '#base/lib/notify.ts'
import { retryRestore } from '#master/retry-restore.ts'
import { reportForks } from '#master/session/next-fork.ts'
import { retryForever } from '#master/session/retry-forever.ts'
import type { Session } from '#master/session/session.ts'
import { SharedFinality } from '#master/session/shared-finality.ts'
import type { ChainSource } from '#master/chain/chain-source.ts'
import type { WatchedNode } from '#master/watch-node.ts'
import { resumeFromCheckpoint, saveCheckpoints } from './checkpoint.ts'
import type { joinFromCheckpoint } from './join-from-checkpoint.ts'
import { joinFeed } from './join.ts'
import { Publisher } from './publisher.ts'
import { waitForId } from './wait-for-id.ts'

interface JoinDeps extends WatchedNode, ReturnType<typeof createFeedReader> {
  readonly blockTime: BlockTime
  readonly onFeedOpen: ReturnType<typeof joinFromCheckpoint>['onFeedOpen']
}

export type JoinedFeed = Awaited<ReturnType<typeof joinCluster>>

/** Joins the feed, and opens the chain at its head. The feed is closed with the scope. */
export async function joinCluster(session: Session, given: JoinDeps, scope: Scope, signal: AbortSignal) {
  const { options, deps, announced, conditions } = session
  const { chain, clientSync, accept, readBack, work, onRecord, blockTime } = given
  const { folder } = deps
  const from = folder && resumeFromCheckpoint({ ...deps, folder, readBack, onOpen: given.onFeedOpen })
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
        () => clientSync.wait(signal).then(() => chain.newFeed({ executor: session.deps.executor })),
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
  return { link, readBack, identity, publisher, localHead }
}

/** Creates the master's view of the feed. `onRecord` applies a record to it, and notifies `work`. */
export function createFeedReader(
  session: Session,
  { maintenance, statusSource }: { readonly maintenance: Maintenance; readonly statusSource: StatusTracker },
) {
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

/** Starts to tail the feed and to publish on it. From here on, the master accepts leases. */
export function startPublishing(
  session: Session,
  feed: JoinedFeed & { readonly maintenance: Maintenance },
  scope: Scope,
): void {
  const { deps } = session
  const { link, readBack, publisher, maintenance } = feed
  const { folder } = deps
  session.clusterHead = () => readBack.heads()?.head.number
  session.isHoldingUp = (own) => readBack.isHoldingUp(own)
  if (!session.isDevNode)
    session.finality = new SharedFinality(
      deps.client,
      () => readBack.heads()?.finalized,
      () => readBack.startBlockNumber() ?? 0,
    )
  session.flushBeforeExit = () => publisher.flushed()
  maintenance.setFeed({ append: (body) => publisher.append(body), leases: readBack.leases })
  scope.spawn('follow feed', (until) => link.follow(until))
  if (folder !== undefined)
    scope.spawn('keep checkpoints', (until) =>
      saveCheckpoints(link.identity, { ...deps, folder, readBack }, until),
    )
  scope.spawn('publish', (until) => publisher.run(until))
}
