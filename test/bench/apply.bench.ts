/**
 * Benchmark: the CPU time that the production applier spends on a block of profile M1 (m1/blocks.ts). It
 * covers decoding, verifying and committing the frame, and then all deferred work.
 *
 * Stores of equal size alternate block by block. The baseline writes the same rows with plain LMDB puts or,
 * with --beside DIR, is the applier of another checkout. --trie 1 adds a store with a state trie, and
 * --horizon N keeps N blocks of state history.
 */
import { join, resolve } from 'node:path'
import '#test/support/wasm.ts'
import { createZstd } from '#io/node/compress/zstd.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { openScope, type Scope } from '#lib/scope.ts'
import { type KeyValue, TABLES } from '#io/storage/key-value.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench, BenchOptions } from './bench.ts'
import { recordWrites, writeRows } from './m1/baseline.ts'
import { createBlocks } from './m1/blocks.ts'
import { createMeters, type Meters } from './m1/cpu.ts'
import { genesis, preloadedStores, removeStores } from './m1/preload.ts'
import { type BenchReplica, recordsOf, startReplica } from './m1/replica.ts'
import { rootAfter } from './m1/root-after.ts'
import { createWorld } from './m1/world.ts'

const SERVE = 'until served'
const IDLE = 'merge, index and pruning'
const STEP = 'one idle step'
const OWN = { preloadedStores, startReplica }
const compress = createZstd()

interface Subject {
  readonly server: string
  readonly kv: KeyValue
  apply(records: readonly Uint8Array[], meters: Meters): void
}

export const bench: Bench = {
  name: 'apply',
  summary: 'CPU time to apply an M1 block vs. plain LMDB puts of the same rows, or vs. another checkout',
  flags: ['slots', 'blocks', 'horizon', 'trie', 'beside'],
  async run(options) {
    const { flags, quick, log } = options
    const slots = integerFlag(flags, 'slots', quick ? 500_000 : 10_000_000)
    // A multiple of the number of blocks in one merge.
    const blocks = integerFlag(flags, 'blocks', quick ? 64 : 256)
    const horizon = integerFlag(flags, 'horizon', quick ? 32 : 128)
    // Warm up until the state history has reached its full length and the code is compiled.
    const warmUpBlocks = Math.min(horizon, 128) + 32
    await using scope = openScope('apply')
    const subjects = await startSubjects({ ...options, slots, horizon }, scope)
    const proven = subjects.find(({ server }) => server.endsWith('--trie'))
    const next = createBlocks(createWorld(slots), genesis.header, {
      rootOf: proven && rootAfter(proven.kv, compress),
    })
    const before = subjects.map(bytesOf)
    const meters = createMeters()
    for (let i = 0; i < warmUpBlocks + blocks; i++) {
      const frame = next()
      const records = recordsOf(frame, frame, compress)
      for (const { apply } of i % 2 === 0 ? subjects : subjects.toReversed())
        apply(records, i >= warmUpBlocks ? meters : createMeters())
      if ((i + 1) % 100 === 0) log(`${i + 1} of ${warmUpBlocks + blocks} blocks`)
    }
    const rows = meters.rows()
    const ms = (what: string): number =>
      Number(rows.find((row) => row.what === what && row.server === 'replica')?.['mean_us']) / 1_000
    const sizes = subjects.map((subject, i) => ({
      what: 'table growth',
      server: subject.server,
      kb_a_block: (bytesOf(subject) - (before[i] as number)) / (warmUpBlocks + blocks) / 1_000,
    }))
    return { rows: [...rows, ...sizes], more: { slots, served_ms: ms(SERVE), all_ms: ms(SERVE) + ms(IDLE) } }
  },
}

async function startSubjects(
  { flags, log, slots, horizon }: BenchOptions & { readonly slots: number; readonly horizon: number },
  scope: Scope,
): Promise<Subject[]> {
  const options = { horizon: { kind: 'blocks', blocks: horizon }, compress } as const
  const open = async (code = OWN, trie?: 'trie'): Promise<KeyValue> => {
    const { folder, paths } = await code.preloadedStores(slots, ['store'], log, trie)
    const kv = openLmdb({ path: paths[0] as string, mode: 'writer', durable: false })
    scope.defer(() => kv.close().finally(() => removeStores(folder)))
    return kv
  }
  const replica = async (server: string, code = OWN, trie?: 'trie'): Promise<Subject> => {
    const kv = await open(code, trie)
    const applier = await code.startReplica(kv, options)
    const apply: Subject['apply'] = (records, meters) => {
      meters.time(SERVE, server, () => applier.apply(records))
      // Another checkout may lack `compactOnce`.
      meters.time(
        IDLE,
        server,
        code === OWN ? () => compactInSteps(applier, meters, server) : applier.compact,
      )
    }
    return { server, kv, apply }
  }
  const bare = async (server: string): Promise<Subject> => {
    const [kv, recorded] = [await open(), recordWrites(await open())]
    const applier = await startReplica(recorded.kv, options)
    const apply: Subject['apply'] = (records, meters) => {
      const [serve, idle] = [recorded.rowsOf(() => applier.apply(records)), recorded.rowsOf(applier.compact)]
      meters.time(SERVE, server, () => writeRows(kv, serve))
      meters.time(IDLE, server, () => writeRows(kv, idle))
    }
    return { server, kv, apply }
  }
  return [
    await replica('replica'),
    await (flags['beside'] === undefined
      ? bare('bare lmdb')
      : replica('beside', await loadCheckout(flags['beside']))),
    ...(flags['trie'] === undefined ? [] : [await replica('replica --trie', OWN, 'trie')]),
  ]
}

/**
 * Runs all deferred work and times each step. Unlike a real replica, it neither checks for a new block
 * between steps nor spreads a merge over several blocks.
 */
function compactInSteps(applier: BenchReplica, meters: Meters, server: string): void {
  let isMore = true
  while (isMore) meters.time(STEP, server, () => (isMore = applier.compactOnce()))
}

async function loadCheckout(checkout: string): Promise<typeof OWN> {
  const load = (file: string) => import(join(resolve(checkout), 'test', file))
  await load('support/wasm.ts')
  return { ...(await load('bench/m1/preload.ts')), ...(await load('bench/m1/replica.ts')) }
}

function bytesOf({ kv }: Subject): number {
  return TABLES.reduce((sum, table) => sum + kv.bytes(table), 0)
}
