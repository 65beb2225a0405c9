/** Wires up an import: its chain file, its store, the threads that recover senders, and its feed. */
import { availableParallelism } from 'node:os'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { readGenesis, readGenesisBlock } from '#runtime/genesis-file.ts'
import { resolveCluster, feedOpener, type FeedSettings, resolveGeneration } from '#runtime/feed.ts'
import { createSenderPool } from './sender-pool.ts'
import { floorOf, type FloorOptions } from '#io/storage/disk-floor.ts'
import { createClock } from '#io/node/clock/clock.ts'
import { openReadable } from '#io/node/disk/readable-file.ts'
import { createRandom } from '#io/node/random/random.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { openFeedSink, openNullSink } from '#master/import/feed-sink.ts'
import { importChain, type ImportProgress, type ImportResult } from '#master/import/importer.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { HEARTBEAT_MS } from '#master/options.ts'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import type { Logger } from '#io/logger.ts'
import { createZstd } from '#io/node/compress/zstd.ts'
import type { Scope } from '#lib/scope.ts'
import { openRefillable } from '#service/repair/open-refillable.ts'
import { addChecksums } from '#store/lmdb/add-checksums.ts'
import { openStore } from '#store/open-store.ts'

const SENDER_THREADS_MAX = 8

interface ImportSettings extends FloorOptions, FeedSettings {
  readonly id: string
  readonly path: string
  readonly genesisPath: string
  readonly dataPath: string
  readonly feed: string | undefined
  readonly cluster: string | undefined
  readonly trie: boolean
}

/**
 * Imports a chain file until it ends or `stop` is aborted, and returns the new head.
 *
 * @throws the errors of `readGenesis`, `openFeedSink` and `importChain`
 */
export async function runImport(
  settings: ImportSettings,
  { log, scope, show }: { readonly log: Logger; readonly scope: Scope; show(now: ImportProgress): void },
  stop: AbortSignal,
): Promise<ImportResult> {
  installCommittedWasm()
  const { genesisPath, feed } = settings
  const genesis = { ...readGenesisBlock(genesisPath), read: () => readGenesis(genesisPath) }
  const file = await openReadable(settings.path)
  scope.defer(() => file.close())
  const [path, floorBytes] = [join(settings.dataPath, 'store'), floorOf('blocks', settings)]
  await addChecksums({ path, floorBytes }, log, stop)
  const kv = openRefillable({ path, mode: 'writer', durable: false, access: 'random', floorBytes })
  scope.defer(() => kv.close())
  const compress = createZstd()
  const target = { genesis, store: openStore(kv, { compress, trie: settings.trie }) }
  const pool = createSenderPool(Math.min(availableParallelism(), SENDER_THREADS_MAX), scope)
  const { sink, start } =
    feed === undefined
      ? openNullSink(target)
      : await openFeedSink(
          {
            id: settings.id,
            cluster: resolveCluster({ ...settings, feed }),
            generation: resolveGeneration({ ...settings, feed }),
            heartbeatMs: HEARTBEAT_MS,
          },
          {
            ...target,
            openLog: feedOpener(feed, settings, { chainId: genesis.config.chainId, mayCreate: true }),
            compress,
            clock: createClock(),
            random: createRandom(),
            log,
            metrics: createMasterMetrics(createMeterRegistry()),
          },
          scope,
        )
  process.send?.({ kind: 'ready', from: start.number }, undefined, undefined, () => {})
  const onProgress = (now: ImportProgress): Promise<void> => {
    show(now)
    return setImmediate() // lets heartbeats and signals through
  }
  const result = await importChain(
    { ...target, file, sink, recoverSenders: pool.recover, onProgress },
    start,
    stop,
  )
  sink.phase('draining')
  await sink.flushed()
  return result
}
