/**
 * Benchmark: catch-up of a store over N blocks of profile M1, from a feed in another process.
 *
 * The production code applies finalized blocks in large batches while a thread reads ahead, then applies the
 * most recent blocks with state history, and finally writes the log index. The baseline is the applier alone,
 * on the first of these blocks. Results are extrapolated to a day of 7,200 blocks; the number of blocks with
 * history does not depend on the distance. The window is the default one, or
 * 128 blocks with --quick. CPU time covers all threads of this process.
 *
 * Flags: --slots, --blocks, --feed embedded|kafka, --trie 1 for stores with a state trie, and --reader 0 to
 * disable the read-ahead thread.
 */
import '#test/support/wasm.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { reduceGcFrequency, createProcessMemory } from '#base/io/node/memory/memory.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { StartReader } from '#replica/sync/read-ahead/prepared-frame.ts'
import type { Horizon } from '#base/lib/options.ts'
import { parseHorizon } from '#base/lib/units.ts'
import { replicaOptions } from '#replica/rpc/options.ts'
import { SHORTEST_WINDOW } from '#replica/sync/follow/state-history.ts'
import { openStore } from '#store/open-store.ts'
import { integerFlag, choiceFlag } from '#tools/lib/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { createBlocks } from './m1/blocks.ts'
import { startM1Feed } from './m1/feed.ts'
import { genesis, preloadedStores, removeStores } from './m1/preload.ts'
import { startReplica } from './m1/replica.ts'
import { rootAfter } from './m1/root-after.ts'
import { createWorld } from './m1/world.ts'
import { FEEDS } from './feeds.ts'

const DAY_BLOCKS = 7_200
const HORIZON_BLOCKS = SHORTEST_WINDOW.blocks
const FINALITY_DEPTH = 64

export const bench: Bench = {
  name: 'catch-up',
  summary: 'catch-up of a lagging store to the end of its feed vs. the applier alone',
  flags: ['slots', 'blocks', 'trie', 'reader', 'feed'],
  async run(options) {
    const slots = integerFlag(options.flags, 'slots', options.quick ? 500_000 : 10_000_000)
    const blocks = integerFlag(options.flags, 'blocks', options.quick ? 384 : 1_152, 2 * HORIZON_BLOCKS + 1)
    const horizon = options.quick
      ? SHORTEST_WINDOW
      : (parseHorizon(replicaOptions.horizon.default) as Horizon)
    const kind = choiceFlag(options.flags, 'feed', FEEDS) ?? 'embedded'
    const trie = options.flags['trie'] === undefined ? undefined : 'trie'
    const { folder, paths } = await preloadedStores(slots, ['far', 'alone', 'root'], options.log, trie)
    const rooted = trie && openLmdb({ path: paths[2] as string, mode: 'writer', durable: false })
    try {
      const feed = await startM1Feed({
        kind,
        folder,
        blocks,
        finalityDepth: FINALITY_DEPTH,
        next: blocksOn(rooted, slots),
        log: options.log,
      })
      try {
        await rooted?.close()
        const startReader = options.flags['reader'] === '0' ? undefined : feed.startReader
        const log = await feed.open()
        return await measure({ log, startReader }, paths as [string, string, string], {
          slots,
          blocks,
          horizon,
        })
      } finally {
        await feed.stop()
      }
    } finally {
      removeStores(folder)
    }
  },
}

/**
 * Creates the block generator.
 *
 * @param rooted a store with a state trie, which provides the state roots
 */
function blocksOn(rooted: KeyValue | undefined, slots: number): () => Frame {
  const compress = createZstd()
  const rootOf = rooted && rootAfter(rooted, compress)
  const next = createBlocks(createWorld(slots), genesis.header, { rootOf })
  return () => {
    const frame = next()
    if (rooted !== undefined) openStore(rooted, { compress }).commit((writer) => writer.apply(frame))
    return frame
  }
}

interface Elapsed {
  readonly seconds: number
  readonly cpuSeconds: number
}

async function timed(work: () => Promise<void> | void): Promise<Elapsed> {
  const startMs = performance.now()
  const before = process.cpuUsage()
  await work()
  const { user, system } = process.cpuUsage(before)
  return { seconds: (performance.now() - startMs) / 1e3, cpuSeconds: (user + system) / 1e6 }
}

async function measure(
  { log, startReader }: { readonly log: RecordLog; readonly startReader: StartReader | undefined },
  [farPath, alonePath]: [string, string, string],
  { slots, blocks, horizon }: { readonly slots: number; readonly blocks: number; readonly horizon: Horizon },
): Promise<{ rows: BenchRow[]; more: Record<string, number> }> {
  const options = { horizon, compress: createZstd() }
  const far = openLmdb({ path: farPath, mode: 'writer', durable: false })
  const alone = openLmdb({ path: alonePath, mode: 'writer', durable: false })
  const replica = await startReplica(far, options, log, startReader)
  reduceGcFrequency(createProcessMemory({ maxBytes: undefined })) // as a replica does
  const many = await timed(() => replica.catchUp())
  const batchedBlocks = replica.head()
  if (batchedBlocks < HORIZON_BLOCKS)
    throw new Error(`only ${batchedBlocks} blocks were applied in catch-up batches`)
  const rest = await timed(() => replica.applyRemaining())
  const index = await timed(() => replica.compact())
  const slow = await startReplica(alone, options, log)
  const one = await timed(() => slow.applyRemaining(HORIZON_BLOCKS))
  const aloneBlocks = slow.head()
  await Promise.all([far.close(), alone.close(), log.close()])
  const day = (of: keyof Elapsed, withHistory = blocks - batchedBlocks): number =>
    (many[of] / batchedBlocks) * (DAY_BLOCKS - withHistory) +
    (rest[of] / (blocks - batchedBlocks)) * withHistory
  const row = (what: string, server: string, { seconds, cpuSeconds }: Elapsed, count: number): BenchRow => ({
    what,
    server,
    slots,
    blocks: count,
    us: Math.round((1e6 * cpuSeconds) / count),
    wall_us: Math.round((1e6 * seconds) / count),
  })
  return {
    rows: [
      row('finalized block, in batches', 'replica', many, batchedBlocks),
      row('recent block, with history', 'replica', rest, blocks - batchedBlocks),
      row('log index of a block', 'replica', index, blocks),
      row('block, one by one', 'applier alone', one, aloneBlocks),
    ],
    more: {
      seconds_per_day: Math.round(day('seconds')),
      seconds_per_day_with_128_states: Math.round(day('seconds', HORIZON_BLOCKS)),
      cpu_seconds_per_day: Math.round(day('cpuSeconds')),
      indexed_cpu_seconds_per_day: Math.round(day('cpuSeconds') + (index.cpuSeconds / blocks) * DAY_BLOCKS),
      one_by_one_cpu_seconds_per_day: Math.round((one.cpuSeconds / aloneBlocks) * DAY_BLOCKS),
    },
  }
}
