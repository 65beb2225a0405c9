/**
 * The destination of an import's frames: either a feed, on which the importer acts as an ordinary master, or
 * a null sink.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { type Frame, refOf } from '#chain/block/frame.ts'
import type { Compressor } from '#io/compress.ts'
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Random } from '#io/random.ts'
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'
import type { Scope } from '#lib/scope.ts'
import type { Generation, Phase } from '#feed/records/records.ts'
import type { StoreIdentity } from '#store/identity.ts'
import { createNotify } from '#master/notify.ts'
import { FeedLink } from '#master/feed/feed-link.ts'
import { joinFeed } from '#master/publish/join.ts'
import { toEncodedFrame } from '#master/execute/shared.ts'
import { createMasterConditions, type MasterMetrics } from '#master/metrics.ts'
import { Publisher } from '#master/publish/publisher.ts'
import { ReadBack } from '#master/feed/read-back.ts'
import { acceptGenesisFeed, genesisFeed } from '#master/source/genesis-feed.ts'
import { type ImportStore, resumeImport } from './import-store.ts'

export interface FeedSink {
  /** Queues a frame and resolves when there is capacity for the next one. */
  frame(frame: Frame, role: 'head' | 'passed'): Promise<void>
  /** Marks a block as safe and finalized. */
  finalize(block: BlockRef): void
  /** Finalizes the last block of an earlier import, which may have been killed before it did so. */
  finish(block: BlockRef): Promise<void>
  /** Resolves when everything queued is on the feed. */
  flushed(): Promise<void>
  /** Publishes the importer's phase on the feed. */
  phase(phase: Phase): void
}

export interface SinkOptions {
  readonly id: string
  readonly cluster: string | undefined
  /** The generation to use if the feed is new. */
  readonly generation: number
  readonly heartbeatMs: number
}

export interface SinkDeps extends ImportStore {
  readonly openLog: () => Promise<RecordLog>
  readonly compress: Compressor
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly metrics: MasterMetrics
}

const VERSION = 'file/1'

/**
 * Joins the feed as a master, rewinds the local store to the blocks that the feed has, and sends heartbeats
 * until the scope closes.
 *
 * @returns the sink and the block to continue from
 * @throws Fault import/needs-quorum, and the errors of joinFeed
 */
export async function openFeedSink(
  options: SinkOptions,
  deps: SinkDeps,
  scope: Scope,
): Promise<{ sink: FeedSink; start: BlockRef }> {
  const { genesis, clock } = deps
  const readBack = new ReadBack(options.id, deps.random, {
    onAlarm: ({ code, ...facts }) =>
      deps.log.error('fork choice found conflicting records on the feed', {
        alarm: code,
        details: JSON.stringify(facts),
      }),
    onLease() {}, // a file does not stall
  })
  const work = createNotify()
  const onRecord = (record: LogRecord): void => {
    readBack.apply(record)
    work.notify()
  }
  const link = await FeedLink.open(
    onRecord,
    { ...deps, conditions: createMasterConditions(deps) },
    scope.signal,
  )
  scope.defer(() => link.close())
  readBack.claimEpoch()
  const own = genesisFeed(genesis, genesis.header)
  const chain = { newFeed: async () => own, accept: (feed: Generation) => acceptGenesisFeed(feed, own) }
  const identity = await joinFeed(options, { link, readBack, chain }, scope.signal)
  const agree = readBack.trust().agree()
  if (agree > 1)
    throw new Fault(
      'import/needs-quorum',
      `the feed was created with --master-quorum ${agree}, so blocks from a file alone can never become its head: import into a new feed`,
      { agree },
    )
  const publisher = new Publisher({ ...deps, link, readBack, work })
  const isPublished = ({ number, hash }: BlockRef): boolean =>
    number <= readBack.settledNumber() || readBack.hasCompleteFrame(hash)
  const start = resumeImport(deps, identity, isPublished)
  let head = start
  let phase: Phase = 'syncing'
  const heartbeat = (): void =>
    publisher.heartbeat({ kind: 'heartbeat', phase, head, client: { id: 'file', version: VERSION } })
  scope.spawn('follow feed', (until) => link.follow(until))
  scope.spawn('publish', (until) => publisher.run(until))
  scope.spawn('heartbeat', async (until) => {
    for (; !until.aborted; await clock.sleep(options.heartbeatMs, until)) heartbeat()
  })
  const sink: FeedSink = {
    frame(frame, role) {
      head = refOf(frame.block.header)
      return publisher.frame(toEncodedFrame(frame, deps.compress), role)
    },
    finalize: (block) => publisher.setFinality(block, block),
    async finish(block) {
      const heads = readBack.heads()
      if (heads === undefined || heads.head.number > block.number || heads.finalized.number >= block.number)
        return
      publisher.setFinality(block, block)
      await publisher.head(block)
    },
    flushed: () => publisher.flushed(),
    phase(next) {
      phase = next
      heartbeat()
    },
  }
  return { sink, start }
}

/** Opens the store and returns a sink that discards frames, for an import into a store without a feed. */
export function openNullSink(deps: ImportStore): { sink: FeedSink; start: BlockRef } {
  const { genesis } = deps
  const identity: StoreIdentity = {
    cluster: 'file',
    chainId: genesis.config.chainId,
    genesisHash: genesis.header.hash,
    generation: 1,
    feed: 'none',
  }
  const start = resumeImport(deps, identity)
  const done = async (): Promise<void> => {}
  return { sink: { frame: done, finalize() {}, finish: done, flushed: done, phase() {} }, start }
}
