/**
 * The follower: a master's main loop, and the place to start reading. A master has two threads, so that a
 * heavy block never delays its heartbeats. The follower owns the execution client, the feed, the heartbeats
 * and the link. The executor (`execute/executor.ts`) runs the EVM and is the store's only writer.
 *
 * At startup the follower reads the feed to its end and undoes local blocks whose frames are not complete
 * there. Then, for each new head of the client, it fetches the branch, has the executor verify it, and
 * publishes it.
 */
import { describeBlock } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import { messageOf } from '#lib/fault.ts'
import { logTrouble } from '#io/logger.ts'
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'
import { openScope, type Scope } from '#lib/scope.ts'
import type { Phase } from '#feed/records/records.ts'
import { createAids } from './session/aids.ts'
import { aborted } from '#lib/abort.ts'
import { createBell } from './bell.ts'
import { createBlockTime } from './block-time.ts'
import { createMasterConditions } from './metrics.ts'
import { watchStanding } from './session/watch-standing.ts'
import { helpClient } from './client-care/engine-help.ts'
import { createFeedFrames } from './feed/feed-frames.ts'
import { keepCheckpoints, resume } from './publish/checkpoint.ts'
import { createStanding, type OwnStanding, type OwnFacts } from './forwarding/standing.ts'
import { openFeedLink } from './feed/feed-link.ts'
import { controlFlushes } from './client-care/flush-control.ts'
import { joinFeed } from './publish/join.ts'
import { beat, beatOf, followHeads, poll } from './loops.ts'
import { patientExecutor } from './execute/patient-executor.ts'
import { createMaintenance, type Maintenance, type MaintenanceLines } from './maintenance/maintenance.ts'
import { peerClients } from './client-care/peering.ts'
import { crossGaps } from './publish/cross-gap.ts'
import { createPublisher } from './publish/publisher.ts'
import { createReadBack } from './feed/read-back.ts'
import {
  type FollowerCollaborators,
  type FollowerOptions,
  isClientTrouble,
  type Session,
  setPhase,
} from './session/session.ts'
import { isForDevelopment } from './source/dev-client.ts'
import { AnnouncedHeads } from './announced-heads.ts'
import { createWalk } from './client/walk.ts'
import { type Fencing, fencingBy } from './disputes/fence-page.ts'
import { backToTrusted, ceilingOf, obeyFences } from './disputes/obey.ts'
import { watchTrust } from './disputes/watch.ts'
import { watchForks } from './session/next-fork.ts'

/** How long a stopping master waits for its last records to reach the feed. */
const FAREWELL_MS_MAX = 2_000

export interface Follower {
  /**
   * Runs until the signal is aborted, then publishes the phase `draining` and returns.
   *
   * @throws Fault master/foreign-client, master/foreign-generation, master/foreign-cluster,
   *   master/duplicate-id, master/foreign-chain, master/fenced, master/agree-mismatch, store/foreign,
   *   feed/replaced
   */
  run(signal: AbortSignal): Promise<void>
  phase(): Phase
  readonly maintenance: Maintenance
  /** Returns the function that publishes fences, or undefined until this master has joined its feed. */
  fencing(): Fencing | undefined
  /** The status that the link reports to gateways. */
  readonly standing: OwnFacts
}

/** Creates a master's follower. It does nothing until `run` is called, which may happen only once. */
export function createFollower(options: FollowerOptions, given: FollowerCollaborators): Follower {
  const conditions = createMasterConditions(given)
  const parts = { ...given, executor: patientExecutor(given.executor, { clock: given.clock, conditions }) }
  const standing = createStanding(() => session)
  const session: Session = {
    options,
    parts,
    news: createBell(),
    aids: createAids(given.log),
    conditions,
    clusterHead: () => undefined,
    heardMs: given.clock.nowMs(),
    phase: 'syncing',
    maintaining: false,
    isForDevelopment: false,
    beatNow() {},
    standingChanged: () => standing.changed(),
    farewell: async () => {},
  }
  const announced = new AnnouncedHeads()
  const onNews = (hash?: string): void => {
    if (hash !== undefined) announced.add(hash)
    session.news.ring()
  }
  let lines: MaintenanceLines | undefined
  const maintenance = createMaintenance(session, () => lines)
  let fencing: Fencing | undefined
  const opened = (found: MaintenanceLines, fence: Fencing): void => {
    fencing = fence
    lines = found
    for (const lease of found.book.open()) maintenance.take({ kind: 'granted', lease })
  }
  return {
    phase: () => session.phase,
    maintenance,
    fencing: () => fencing,
    standing,
    async run(signal) {
      assert(session.phase === 'syncing', 'a follower runs once')
      const scope = openScope('follower')
      scope.defer(() => parts.executor.close())
      try {
        scope.spawn('client', (until) => parts.client.run(onNews, until))
        scope.spawn('watch client and feed', (until) => watchStanding(session, until))
        scope.spawn('follow', (until) =>
          follow(session, { maintenance, opened, standing, announced }, scope, until),
        )
        await Promise.race([scope.failed, aborted(signal)])
        setPhase(session, 'draining')
        await Promise.race([session.farewell(), scope.failed, parts.clock.sleep(FAREWELL_MS_MAX)])
      } finally {
        await scope.close() // not `await using`, which would wrap the error that the scope failed with
      }
    },
  }
}

async function follow(
  session: Session,
  {
    maintenance,
    opened,
    standing,
    announced,
  }: {
    readonly maintenance: Maintenance
    readonly opened: (lines: MaintenanceLines, fencing: Fencing) => void
    readonly standing: OwnStanding
    readonly announced: AnnouncedHeads
  },
  scope: Scope,
  signal: AbortSignal,
): Promise<void> {
  const { options, parts } = session
  await session.news.hear(signal)
  const chain = await patiently(session, () => parts.source.identify(parts.client), signal)
  session.source = chain.source
  session.isForDevelopment = isForDevelopment(chain.version)
  const readBack = createReadBack(options.id, parts.random, {
    onAlarm: ({ code, ...facts }) =>
      parts.log.error('fork choice found conflicting records on the feed', {
        alarm: code,
        facts: JSON.stringify(facts),
      }),
    onLease: (effect) => maintenance.take(effect),
  })
  const work = createBell()
  const take = (record: LogRecord): void => {
    session.heardMs = parts.clock.nowMs()
    readBack.take(record)
    work.ring()
    standing.changed()
  }
  const { folder } = parts
  const from = folder && resume({ ...parts, folder, readBack })
  const openLog = (): Promise<RecordLog> => parts.openLog(chain.chainId)
  const link = await openFeedLink(take, { ...parts, openLog, conditions: session.conditions }, signal, from)
  scope.defer(() => link.close())
  readBack.begin()
  const identity = await joinFeed(options, {
    ...{ link, readBack, random: parts.random },
    chain: {
      newFeed: () => patiently(session, chain.newFeed, signal),
      accept: (found) => patiently(session, () => chain.accept(found), signal),
    },
  })
  const blockTime = createBlockTime()
  const publisher = createPublisher({
    ...{ ...parts, link, readBack, work },
    ...{ blockTimeMs: blockTime.ms, partBytesMax: options.partBytesMax, clientId: options.clientId },
    heardAtMs: ({ hash }) => (hash === session.clientHead?.hash ? session.clientHeadAtMs : undefined),
  })
  const joined = { identity, readBack }
  const linedUp = await patiently(session, () => chain.open(joined, parts.executor), signal)
  session.clientHead = linedUp
  session.rules = chain.rules()
  standing.join(identity, readBack)
  session.clusterHead = () => readBack.heads()?.head.number
  session.beatNow = () => publisher.beat(beatOf(session, chain.version))
  session.farewell = () => publisher.flushed()
  opened({ say: publisher.say, book: readBack.leases }, fencingBy(options.id, { readBack, publisher }))
  scope.spawn('follow feed', (until) => link.follow(until))
  if (folder !== undefined)
    scope.spawn('keep checkpoints', (until) =>
      keepCheckpoints(link.identity, { ...parts, folder, readBack }, until),
    )
  scope.spawn('publish', (until) => publisher.run(until))
  scope.spawn('beat', (until) => beat(session, publisher, blockTime, chain.version, until))

  const frames = createFeedFrames(link.read)
  const feed = {
    ...{ ...parts, ...joined },
    index: readBack.index,
    frames: createFeedFrames(link.read),
    finalizedNumber: () => readBack.heads()?.floor.number ?? 0,
  }
  const canonical = await backToTrusted(linedUp, feed)
  const catchUp = () => chain.takeFromFeed(canonical, Number.POSITIVE_INFINITY, feed, signal)
  const start = await patiently(session, catchUp, signal)
  parts.log.info('following', {
    cluster: identity.cluster,
    client: chain.version,
    head: describeBlock(start),
  })
  const walk = createWalk(start, {
    ...parts,
    announced,
    onFrame: publisher.frame,
    onHead: publisher.head,
    ceiling: () => ceilingOf(readBack),
    fetch: chain.fetch,
    execute: (fetched) => chain.execute(fetched, parts.executor),
    fromFeed: (own, upTo, until) => chain.takeFromFeed(own, upTo, feed, until),
  })
  scope.spawn('poll', (until) => poll(session, publisher, blockTime, until))
  scope.spawn('watch forks', (until) => watchForks(session, until))
  scope.spawn('peer clients', (until) => peerClients(session, readBack.clients, until))
  scope.spawn('engine catch-up', (until) => helpClient(session, { readBack, frames, blockTime }, until))
  scope.spawn('control flushes', (until) => controlFlushes(session, maintenance, until))
  const watched = { readBack, frames: createFeedFrames(link.read), ownNumber: () => walk.head().number }
  scope.spawn('watch agreement', (until) => watchTrust(session, watched, until))
  const obedient = obeyFences(walk, publisher, feed)
  await followHeads(
    session,
    crossGaps(obedient, { ...parts, ...joined, chain, publisher }, session.options.peerFillWaitMs),
    blockTime,
    signal,
  )
}

/**
 * Retries `attempt` after transient client errors, without a time limit. Other errors, such as a chain
 * mismatch, are thrown.
 */
async function patiently<T>(session: Session, ask: () => Promise<T>, signal: AbortSignal): Promise<T> {
  const trouble = logTrouble(session.parts.log, {
    says: 'cannot determine the chain of execution client; retrying',
    over: 'determined the chain of execution client',
  })
  for (;;) {
    signal.throwIfAborted()
    try {
      const answer = await ask()
      trouble.over()
      return answer
    } catch (thrown) {
      if (!isClientTrouble(thrown)) throw thrown
      trouble.met({ reason: messageOf(thrown) })
      await session.parts.clock.sleep(session.options.heartbeatMs, signal)
    }
  }
}
