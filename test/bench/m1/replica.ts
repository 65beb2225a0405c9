/** Runs the production applier on a preloaded store, with feed records that the benchmark supplies. */
import { refOf, type Frame } from '#ethereum/chain/block/frame.ts'
import { toHex } from '#base/lib/bytes.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { Horizon } from '#base/lib/options.ts'
import type { LogRecord, RecordLog } from '#base/io/record-log/record-log.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import type { RecordBody } from '#cluster/feed/records/records.ts'
import { Applier } from '#replica/sync/follow/applier.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { catchUp } from '#replica/sync/follow/catch-up.ts'
import type { StartReader } from '#replica/sync/read-ahead/prepared-frame.ts'
import { prepareStore } from '#replica/sync/follow/starting-point.ts'
import { openStore } from '#store/open-store.ts'
import type { StoreView } from '#store/store-view.ts'
import { encodeFrame, splitFrame } from '#cluster/feed/codec/frame.ts'
import { encodeRecord } from '#cluster/feed/codec/record.ts'
import { genesis } from './preload.ts'

let sequence = 0

export function record(body: RecordBody): Uint8Array {
  sequence += 1
  const envelope = { schema: 2, cluster: 'bench', producer: 'm1', epoch: 1, incarnation: 1n, sequence }
  return encodeRecord({ ...envelope, body })
}

export function generation(): Uint8Array {
  const { header, config } = genesis
  return record({
    kind: 'generation',
    chainId: config.chainId,
    genesisHash: header.hash,
    generation: 1,
    base: refOf(header),
    baseHeader: header.rlp,
    baseStateRoot: toHex(header.stateRoot),
    settings: {},
  })
}

/** Builds the records that a master appends for a block: the frame's parts, then the head event. */
export function recordsOf(frame: Frame, finalized: Frame | undefined, compress: Compressor): Uint8Array[] {
  const { header } = frame.block
  const parts = splitFrame({
    block: refOf(header),
    parent: header.parentHash,
    deltaHash: toHex(frame.deltaHash),
    level: frame.level,
    bytes: encodeFrame(frame, compress),
  })
  const final = finalized && refOf(finalized.block.header)
  const finality = final && { safe: final, finalized: final }
  return [...parts, { kind: 'headEvent', head: refOf(header), ...finality } as const].map(record)
}

export interface BenchReplica {
  apply(records: readonly Uint8Array[]): void
  /** Applies finalized blocks in large batches until none is left. */
  catchUp(): Promise<void>
  /** Applies the rest of the feed, or stops when the head reaches block `until`. */
  applyRemaining(until?: number): Promise<void>
  head(): number
  /** Runs all the work that a replica defers until it is idle. */
  compact(): void
  /**
   * Runs one transaction of the deferred work, which a new block would have to wait for. Returns false if
   * there was none.
   */
  compactOnce(): boolean
  view(): StoreView
}

/** Size of one read from the feed: a few blocks. */
const READ_BYTES = 1_000_000

/** Prints warnings and errors, because their causes (a rejected frame, a dead thread) distort the results. */
const warnings: Logger = { ...silent, error: console.error, warn: console.error }

export async function startReplica(
  kv: KeyValue,
  { horizon, compress }: { readonly horizon: Horizon; readonly compress: Compressor },
  given?: RecordLog,
  startReader?: StartReader,
): Promise<BenchReplica> {
  const feed = given ?? createMemoryRecordLog()
  if (given === undefined) await feed.append([generation()])
  const store = openStore(kv, { compress })
  const { signal } = new AbortController()
  const options = { horizon, verify: 'digest' } as const
  const deps = {
    store,
    compress,
    clock: createClock(),
    log: warnings,
    moved: () => {},
    sharedStatus: createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES)),
    metrics: createApplierMetrics(createMeterRegistry()),
  }
  let applier = new Applier(options, deps, await prepareStore(store, genesis, feed, signal))
  const head = (): number => {
    const storeView = store.view()
    storeView.release()
    return storeView.heads.head.number
  }
  return {
    apply(records) {
      const from = applier.position()
      applier.apply(records.map((bytes, i): LogRecord => ({ position: from + i, bytes })))
    },
    async catchUp() {
      applier = new Applier(options, deps, await catchUp(options, { ...deps, feed, startReader }, signal))
    },
    async applyRemaining(until = Number.POSITIVE_INFINITY) {
      const { next } = await feed.bounds()
      while (applier.position() < next && head() < until)
        applier.buffer(await feed.read(applier.position(), { maxBytes: READ_BYTES }))
      applier.flush()
    },
    head,
    compact() {
      while (applier.compact());
    },
    compactOnce: () => applier.compact(),
    view: () => store.view(),
  }
}
