/** Entry file of a replica's applier thread, the only writer of its store. */
import { join } from 'node:path'
import { type MessagePort, workerData } from 'node:worker_threads'
import { installCommittedCore } from '#cli/process/core.ts'
import { chainIn, feedOpener, type FeedSettings } from '#cli/process/feed.ts'
import { takeAnswerers } from '#cli/process/threads/answerer-ports.ts'
import { readerStarter } from '#cli/process/threads/reader-thread.ts'
import { loggerFor, type LogSettings } from '#cli/process/logging.ts'
import { readGenesis } from '#cli/process/genesis-path.ts'
import { hearFound } from '#cli/process/overlay/found.ts'
import { secretIn } from '#cli/process/secret.ts'
import { transportFor } from '#cli/process/tls.ts'
import { createClock } from '#platform/clock/clock.ts'
import { createZstd } from '#platform/compress/zstd.ts'
import type { LmdbKeyValue } from '#platform/lmdb/key-value.ts'
import { openRefillable } from '#platform/lmdb/open-refillable.ts'
import { readShared } from '#platform/memory/shared.ts'
import { createRandom } from '#platform/random/random.ts'
import { createMailbox } from '#platform/thread/mailbox.ts'
import type { Level } from '#chain/block/frame.ts'
import type { Logger } from '#ports/logger.ts'
import { freeBytes } from '#ports/memory-guard.ts'
import { createMeterRegistry } from '#ports/meter/meter-registry.ts'
import { sharedCells } from '#ports/meter/shared-meters.ts'
import { joinAnswerers } from '#roles/answering/serving/answerers.ts'
import { createApplierMetrics } from '#roles/applying/metrics.ts'
import { type AnswererAsks, type ApplierNews, createBoard } from '#state/progress/board.ts'
import { followFeed } from '#roles/applying/apply/follow-feed.ts'
import { type ReplicaOptions, servingOf } from '#roles/answering/options.ts'
import { relayTo } from '#roles/copying/give/relay.ts'
import type { CopyOptions } from '#roles/copying/options.ts'
import { type Found, joinPointFetcher } from '#roles/copying/sources.ts'
import type { OlderOptions } from '#roles/applying/older/options.ts'
import { openStore } from '#state/open-store.ts'
import { storedConfig } from '#state/stored-config.ts'
import { runThread } from './entry.ts'
import { startOlderBlocks } from './older-blocks.ts'
import { startApplierPart } from '#cli/process/snapshots/replica.ts'
import type { Applier } from '#roles/applying/apply/applier.ts'
import type { BaseOptions } from '#roles/snapshots/options.ts'

export interface ApplierThreadData {
  readonly options: ReplicaOptions &
    CopyOptions &
    BaseOptions &
    OlderOptions &
    LogSettings &
    FeedSettings & { readonly feed: string; readonly found: Found | undefined }
  readonly board: SharedArrayBuffer
  readonly meters: SharedArrayBuffer
  readonly region: number
  readonly memory: SharedArrayBuffer
  /** Undefined without a copier, and in the copier itself. */
  readonly copier?: MessagePort | undefined
}

const MAINTAIN_EVERY_MS = 60_000

const { options, board, meters, region, memory, copier } = workerData as ApplierThreadData

await runThread('applier', async ({ scope, onOrder }) => {
  installCommittedCore()
  scope.defer(() => copier?.close())
  const log = loggerFor(options.id, options)
  const genesis = options.genesisPath === undefined ? undefined : readGenesis(options.genesisPath)
  const chainId = genesis?.config.chainId ?? BigInt(chainIn(options))
  const kv = openTrusted(join(options.dataPath, 'store'), log)
  scope.defer(() => kv.close())
  const maintenance = setInterval(() => kv.maintain(), MAINTAIN_EVERY_MS)
  scope.defer(() => clearInterval(maintenance))
  const compress = createZstd()
  const meter = createMeterRegistry(sharedCells(meters, region))
  const answerers = joinAnswerers()
  onOrder(
    takeAnswerers(
      (port) => port.on('close', answerers.add(createMailbox<ApplierNews, AnswererAsks>(port))),
      scope,
    ),
  )

  const clock = createClock()
  const store = openStore(kv, { compress, trie: options.trie, holds: servingOf(options).holds })
  const progress = createBoard(board)
  const config = storedConfig(genesis?.config, () => store, progress)
  const found = hearFound(options.found, scope)
  let applier: Applier | undefined
  const commit: Applier['commitAside'] = (change) => applier?.commitAside(change) === true
  const aside = { store, commit, board: progress, clock, log }
  startOlderBlocks(options, { ...aside, found, config, meter }, scope)
  const restore = startApplierPart(options, { ...aside, kv, found }, scope)
  scope.spawn('follow the feed', (signal) =>
    followFeed(
      {
        horizon: options.horizon,
        staleAfterMs: options.staleAfterMs,
        feedCoverMinMs: options.feedCoverMinMs,
        verify: options.verify as 'digest' | 'strict',
        prove: options.prove as Level,
      },
      {
        store,
        board: progress,
        onApplier: (next) => (applier = next),
        restore,
        compress,
        clock,
        log,
        metrics: createApplierMetrics(meter),
        genesis,
        fetchJoinPoint:
          copier &&
          joinPointFetcher(
            { ...options, secret: secretIn(options) },
            {
              clock,
              random: createRandom(),
              found,
              transport: transportFor(options),
              copier: relayTo(createMailbox(copier)),
            },
          ),
        openLog: feedOpener(options.feed, options, {
          chainId,
          mayCreate: false,
          role: 'replica',
        }),
        answerers: answerers.all,
        startReader: readerStarter(options, chainId, { clock, log }),
        memory: { read: () => readShared(memory) },
      },
      signal,
    ),
  )
})

/** A snapshot or the feed fills a store that was discarded. */
function openTrusted(path: string, log: Logger): LmdbKeyValue {
  const cacheBytes = Math.max(0, freeBytes(readShared(memory)))
  const onUnsynced = (): void =>
    log.warn(
      'the store was not synced in time: start and stop the replica again before a reboot, or it is rebuilt',
      { path },
    )
  return openRefillable({ path, mode: 'writer', durable: false, cacheBytes, onUnsynced }, () =>
    log.warn('the machine crashed while the store was being written: the store is rebuilt from the feed', {
      code: 'store/unclean',
      path,
    }),
  )
}
