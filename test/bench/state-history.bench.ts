/**
 * Benchmark: what a long state history costs. One store keeps `--window` blocks, and another one 128. Once both
 * windows are full, the stores take turns for one cycle of compaction.
 *
 * Blocks have the state changes of profile M1 divided by `--divisor`, and hardly any transactions or logs. Sizes and
 * CPU times are multiplied by the divisor again. --trie 1 gives both stores a state trie.
 */
import '#test/support/wasm.ts'
import { setImmediate } from 'node:timers/promises'
import { createZstd } from '#io/node/compress/zstd.ts'
import { openScope, type Scope } from '#lib/scope.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { openStore } from '#store/open-store.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench, BenchOptions, BenchRow } from './bench.ts'
import { createBlocks, M1 } from './m1/blocks.ts'
import { genesis, preloadedStores, removeStores } from './m1/preload.ts'
import { slotReads } from './m1/reads.ts'
import { recordsOf, startReplica } from './m1/replica.ts'
import { rootAfter } from './m1/root-after.ts'
import { createWorld } from './m1/world.ts'

const SHORT_BLOCKS = 128
/** The widest segment of history that the default window uses. */
const CYCLE_BLOCKS = 1_024
const compress = createZstd()

export const bench: Bench = {
  name: 'state-history',
  summary: 'a state history of 10,000 blocks vs. one of 128: disk, CPU time per block, and old reads',
  flags: ['slots', 'window', 'divisor', 'trie'],
  async run(options) {
    const { flags, quick } = options
    const slots = integerFlag(flags, 'slots', quick ? 500_000 : 10_000_000)
    const window = integerFlag(flags, 'window', quick ? 2_200 : 10_000, SHORT_BLOCKS + 1)
    const divisor = integerFlag(flags, 'divisor', quick ? 20 : 1, 1)
    await using scope = openScope('state-history')
    const subjects = [
      await startFilled({ ...options, slots, divisor, window }, scope),
      await startFilled({ ...options, slots, divisor, window: SHORT_BLOCKS }, scope),
    ]
    const totals = subjects.map((subject) => ({ subject, us: 0, bytes: 0 }))
    for (let i = 0; i < CYCLE_BLOCKS; i++)
      for (const total of totals) {
        total.us += await total.subject.applyNext()
        total.bytes = Math.max(total.bytes, total.subject.historyBytes())
      }
    return {
      rows: totals.flatMap(({ subject: { blocks, reads }, us, bytes }): BenchRow[] => [
        {
          what: 'state changes of a block, with deferred work',
          server: `${blocks} blocks`,
          us: Math.round((divisor * us) / CYCLE_BLOCKS),
          kb_a_block: Math.round((divisor * bytes) / blocks / 1_000),
        },
        { what: 'slot at the head', server: `${blocks} blocks`, us: reads(() => 0) },
        { what: 'slot at the oldest block', server: `${blocks} blocks`, us: reads(() => blocks) },
      ]),
    }
  },
}

async function startFilled(
  { flags, log, slots, divisor, window }: BenchOptions & Record<'slots' | 'divisor' | 'window', number>,
  scope: Scope,
) {
  const trie = flags['trie'] === undefined ? undefined : 'trie'
  const { folder, paths } = await preloadedStores(slots, ['store'], log, trie)
  const kv = openLmdb({ path: paths[0] as string, mode: 'writer', durable: false })
  scope.defer(() => kv.close().finally(() => removeStores(folder)))
  const replica = await startReplica(kv, { horizon: { kind: 'blocks', blocks: window }, compress })
  const world = createWorld(slots)
  const share = (count: number): number => Math.ceil(count / divisor)
  const next = createBlocks(world, genesis.header, {
    profile: { transactions: 1, logs: 1, accounts: share(M1.accounts), slots: share(M1.slots) },
    rootOf: trie && rootAfter(kv, compress),
  })
  const applyNext = async (): Promise<number> => {
    const frame = next()
    const records = recordsOf(frame, frame, compress)
    await setImmediate() // lets lmdb's timers fire
    const before = process.threadCpuUsage()
    replica.apply(records)
    replica.compact()
    const { user, system } = process.threadCpuUsage(before)
    return user + system
  }
  for (let i = 1; i <= window; i++) {
    await applyNext()
    if (i % 1_000 === 0) log(`${i} of ${window} blocks`)
  }
  const { historyBytes } = openStore(kv, { compress })
  return { blocks: window, applyNext, historyBytes, reads: slotReads(replica, world) }
}
