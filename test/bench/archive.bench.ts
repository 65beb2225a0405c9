/**
 * Benchmark: an archive replica, which keeps all state history, over a long chain of small blocks. It reports
 * the disk space of history per changed key, the cost of reads at random depth compared with reads at the
 * head, and whether memory and CPU time per block grow.
 *
 * Flags: --slots, --blocks. A run takes minutes; SIGSTOP and SIGCONT pause and resume it.
 */
import '#test/support/wasm.ts'
import { readFileSync } from 'node:fs'
import { setImmediate } from 'node:timers/promises'
import { createZstd } from '#io/node/compress/zstd.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import type { KeyValue, Table } from '#io/storage/key-value.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench, BenchOptions, BenchRow } from './bench.ts'
import { createBlocks, type Profile } from './m1/blocks.ts'
import { createMeters } from './m1/cpu.ts'
import { genesis, preloadedStores, removeStores } from './m1/preload.ts'
import { slotReads } from './m1/reads.ts'
import { type BenchReplica, recordsOf, startReplica } from './m1/replica.ts'
import { createWorld, type World } from './m1/world.ts'

/** A fortieth of profile M1. Results are per key, so many small blocks are enough. */
const PROFILE: Profile = { transactions: 4, accounts: 12, slots: 24, logs: 10 }
const SAMPLES = 50
/** Height of a plot. */
const PLOT_LINES = 8
const FINALITY_DEPTH = 64

type Figure = 'anonymous_mb' | 'objects_mb' | 'block_us'
type Sample = BenchRow & { readonly [figure in Figure | 'after_blocks']: number }

export const bench: Bench = {
  name: 'archive',
  summary: 'an archive of many small blocks: bytes per changed key, reads at random depth, and memory',
  flags: ['slots', 'blocks'],
  async run(options) {
    const slots = integerFlag(options.flags, 'slots', 500_000)
    const blocks = integerFlag(options.flags, 'blocks', options.quick ? 4_000 : 100_000)
    const { folder, paths } = await preloadedStores(slots, ['archive'], options.log)
    try {
      return { rows: await measure({ slots, blocks }, paths[0] as string, options.log) }
    } finally {
      removeStores(folder)
    }
  },
}

async function measure(
  { slots, blocks }: { readonly slots: number; readonly blocks: number },
  path: string,
  log: BenchOptions['log'],
): Promise<BenchRow[]> {
  const compress = createZstd()
  const kv = openLmdb({ path, mode: 'writer', durable: false })
  const replica = await startReplica(kv, { horizon: { kind: 'all' }, compress })
  const world = createWorld(slots)
  const next = createBlocks(world, genesis.header, { profile: PROFILE })
  const recent: ReturnType<typeof next>[] = []
  const meters = createMeters()
  const memory: Sample[] = []
  const every = Math.ceil(blocks / SAMPLES)
  let sinceSampleUs = 0
  for (let i = 1; i <= blocks; i++) {
    const frame = next()
    recent.push(frame)
    const records = recordsOf(frame, recent.length > FINALITY_DEPTH ? recent.shift() : undefined, compress)
    const before = process.threadCpuUsage()
    meters.time('serve transaction', 'replica', () => replica.apply(records))
    meters.time('indexing and history compaction', 'replica', () => replica.compact())
    const { user, system } = process.threadCpuUsage(before)
    sinceSampleUs += user + system
    // Let lmdb's timers fire: it sets one for each transaction. A real replica pauses between blocks.
    if (i % 20 === 0) await setImmediate()
    if (i % every !== 0) continue
    const sample = { after_blocks: i, ...megabytes(), block_us: Math.round(sinceSampleUs / every) }
    memory.push({ what: 'memory, and CPU per block since the last sample', server: 'replica', ...sample })
    sinceSampleUs = 0
    log(`${i} of ${blocks} blocks`)
  }
  for (const figure of ['anonymous_mb', 'objects_mb', 'block_us'] as const)
    for (const line of plot(figure, memory)) log(line)
  const rows = [
    ...meters.rows(),
    ...memory,
    ...sizes(kv, blocks * (PROFILE.accounts + PROFILE.slots)),
    ...reads(replica, world, blocks),
  ]
  await kv.close()
  return rows
}

/** Plots a figure over the run, from zero to its maximum. */
function plot(figure: Figure, samples: readonly Sample[]): string[] {
  const most = Math.max(...samples.map((sample) => sample[figure]))
  const line = (i: number): string => {
    const level = ((PLOT_LINES - i) * most) / PLOT_LINES
    const dots = samples.map((sample) => (sample[figure] > level - most / PLOT_LINES ? '#' : ' ')).join('')
    return `${String(Math.round(level)).padStart(6)} |${dots}`.trimEnd()
  }
  const last = samples.at(-1)?.after_blocks ?? 0
  return [
    `${figure} over ${last} blocks`,
    ...Array.from({ length: PLOT_LINES }, (_, i) => line(i)),
    `     0 +${'-'.repeat(samples.length)}`,
  ]
}

/**
 * Measures the process's anonymous memory, which excludes the store's reclaimable memory map, and the size of
 * its JavaScript objects (exact only with `node --expose-gc`).
 */
function megabytes(): Pick<Sample, 'anonymous_mb' | 'objects_mb'> {
  global.gc?.()
  const { heapUsed, external } = process.memoryUsage()
  const found = /RssAnon:\s+(\d+) kB/.exec(readFileSync('/proc/self/status', 'utf8'))
  return {
    anonymous_mb: Math.round(Number(found?.[1] ?? Number.NaN) / 1_024),
    objects_mb: Math.round((heapUsed + external) / 1_048_576),
  }
}

function sizes(kv: KeyValue, keys: number): BenchRow[] {
  const size = (what: string, table: Table): BenchRow => ({
    what,
    server: 'replica',
    changed_keys: keys,
    bytes_per_key: Math.round(kv.bytes(table) / keys),
  })
  return [size('previous values', 'history'), size('changed keys per block', 'changes')]
}

function reads(replica: BenchReplica, world: World, blocks: number): BenchRow[] {
  const depths = [1, 100, 1_000, 10_000, 100_000].filter((depth) => depth < blocks)
  const rows = [readAt('slot at the head', () => 0)]
  for (const depth of depths) rows.push(readAt(`slot ${depth} blocks back`, () => depth))
  rows.push(readAt('slot at random depth', (random) => Math.floor(random() * blocks)))
  return rows

  function readAt(what: string, depthOf: (random: () => number) => number): BenchRow {
    return { what, server: 'replica', us: slotReads(replica, world)(depthOf) }
  }
}
