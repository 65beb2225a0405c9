/**
 * Benchmark: eth_getLogs with the log index vs. a bloom scan. It queries one store with blocks of profile M1
 * before and after its index is written. It reports CPU time per returned log, or per block of the range if
 * nothing matches. Flag: --blocks.
 */
import '#test/support/wasm.ts'
import { fromUtf8, toHex } from '#lib/bytes.ts'
import { unpaced } from '#lib/pace.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { logMethods } from '#replica/rpc/methods/logs.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { openStore } from '#store/open-store.ts'
import { inSnapshot, type Store } from '#store/store.ts'
import { stored } from '#store/testing/stored.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { createBlocks } from './m1/blocks.ts'
import { createMeters } from './m1/cpu.ts'
import { genesis, identity, preloadedStores, removeStores } from './m1/preload.ts'
import { addressOf, createWorld, slotKey } from './m1/world.ts'
import { DEFAULT_SETTINGS } from '#rpc/settings.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

/** A small state is enough, because logs have their own tables. */
const SLOTS = 10_000
const ROUNDS = 7
/** Calls per measurement, because the CPU clock has a coarse resolution. */
const INDEXED_REPEATS = 20

export const bench: Bench = {
  name: 'logs',
  summary: 'CPU time of eth_getLogs with the log index vs. a bloom scan',
  flags: ['blocks'],
  async run({ flags, quick, log }) {
    const blocks = integerFlag(flags, 'blocks', quick ? 200 : 1_000)
    const { folder, paths } = await preloadedStores(SLOTS, ['logs'], log)
    const kv = openLmdb({ path: paths[0] as string, mode: 'writer', durable: false })
    try {
      const store = openStore(kv, { compress: stored })
      store.initialise(identity, genesis)
      const next = createBlocks(createWorld(SLOTS), genesis.header)
      for (let i = 0; i < blocks; i++) {
        const frame = next()
        store.commit((writer) => writer.apply(frame))
      }
      const scanned = measure(store, blocks, 'bloom scan')
      while (!indexSome(store));
      return { rows: [...measure(store, blocks, 'index'), ...scanned] }
    } finally {
      await kv.close()
      removeStores(folder)
    }
  },
}

function indexSome(store: Store): boolean {
  let isDone = false
  store.commit((writer) => {
    isDone = writer.index(10_000)
    writer.joinPostings(24_000)
  })
  return isDone && inSnapshot(store, ({ nextMaintenanceTask }) => nextMaintenanceTask()) !== 'joinPostings'
}

function measure(store: Store, blocks: number, server: string): BenchRow[] {
  const toBlock = `0x${blocks.toString(16)}`
  const few = { fromBlock: `0x${(blocks - 15).toString(16)}`, toBlock }
  const all = { fromBlock: '0x1', toBlock }
  const transfer = toHex(slotKey(0, 0))
  const rare = toHex(addressOf(180))
  const queries = {
    'common event, 16 blocks': { ...few, topics: [transfer] },
    'rare contract, all blocks': { ...all, address: rare },
    'rare contract and common event, all blocks': { ...all, address: rare, topics: [transfer] },
    'no match, all blocks': { ...all, address: toHex(addressOf(1_000_000)) },
  }
  return Object.entries(queries).flatMap(([what, filter]) => {
    const meters = createMeters()
    const logs = (JSON.parse(fromUtf8(getLogs(store, filter))) as unknown[]).length
    const repeats = server === 'index' ? INDEXED_REPEATS : 1
    const repeat = (): void => {
      for (let i = 0; i < repeats; i++) getLogs(store, filter)
    }
    for (let round = 0; round < ROUNDS; round++) meters.time(what, server, repeat)
    return meters.rows().map((row) => {
      const us = (row.us ?? 0) / repeats
      return { what, server, us, logs, us_per_log: logs === 0 ? undefined : us / logs, blocks }
    })
  })
}

/** Runs eth_getLogs, and returns the encoded result as a caller would receive it. */
function getLogs(store: Store, filter: object): Uint8Array {
  const snapshot = store.snapshot()
  const { head, safe, finalized } = snapshot.heads
  try {
    return logMethods.eth_getLogs([filter], {
      snapshot,
      head: { position: 0, head, safe, finalized },
      announcedNumber: head.number,
      config: genesis.config,
      gasMax: 0n,
      options: { ...REPLICA_DEFAULTS, callTimeMaxMs: 0 },
      settings: DEFAULT_SETTINGS,
      nowMs: () => 0,
      cache: createResultCache(0, createMeterRegistry()),
      pace: unpaced,
    }).bytes
  } finally {
    snapshot.release()
  }
}
