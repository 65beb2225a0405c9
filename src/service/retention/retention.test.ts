import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import '#test/support/wasm.ts'
import { type Fields, silent } from '#base/io/logger.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { parseHorizon } from '#base/lib/units.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { parseOptions } from '#service/options/parse.ts'
import { replicaCommandOptions } from '#service/options/roles/replica.ts'
import { openStore } from '#store/open-store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import {
  recallRetention,
  recordedShortage,
  recordRestoredRetention,
  type Retention,
  settleRetention,
  writeRetention,
} from './retention.ts'

const OLDER_DEFAULTS = {
  stateHistory: parseHorizon('10000,32GB'),
  blockHistory: parseHorizon('30d'),
  backfills: false,
  trie: false,
}
const DEFAULTS = { ...OLDER_DEFAULTS, fitsDisk: true }

/** A data directory whose store has `blocks` finalized blocks, or is still empty. */
function directory(t: TestContext, { blocks, trie = false }: { blocks?: number; trie?: boolean } = {}) {
  const dataPath = mkdtempSync(join(tmpdir(), 'drover-retention-'))
  t.after(() => rmSync(dataPath, { recursive: true }))

  const kv = memoryKeyValue()
  if (blocks !== undefined) fill(openStore(kv, { compress: stored, trie }), blocks)

  const start = async (...args: string[]) => {
    const warnings: (Fields | undefined)[] = []
    const log = { ...silent, warn: (_: string, fields?: Fields) => void warnings.push(fields) }
    const { values, origins } = parseOptions(replicaCommandOptions, { args, environment: {} })
    const options = { ...values, dataPath }

    const recalled = recallRetention(options, origins, silent)
    const store = openStore(kv, { compress: stored })
    const kept = await settleRetention({ ...options, ...recalled }, { store, log })
    return { recalled, kept, warnings }
  }
  const restore = () => recordRestoredRetention(dataPath, openStore(kv, { compress: stored }), silent)
  return { dataPath, start, restore }
}

function fill(store: ReturnType<typeof openStore>, blocks: number): void {
  const builder = createChainBuilder({ stateRoot: fromHex(EMPTY_TRIE_ROOT) })
  store.initialise(builder.identity, builder.genesis)
  store.commit((writer) => {
    let head = refOf(builder.genesis.header)
    for (let i = 0; i < blocks; i++) {
      const frame = builder.next()
      writer.apply(frame)
      head = refOf(frame.block.header)
    }
    writer.setFinality({ safe: head, finalized: head, verified: head })
  })
}

test('a new store gets the defaults', async (t) => {
  const { kept, warnings } = await directory(t).start()
  assert.deepEqual(kept, DEFAULTS)
  assert.deepEqual(warnings, [])
})

test('the disk limits neither the block history of an older store, nor one that was set', async (t) => {
  const older = directory(t, { blocks: 300 })
  await writeRetention({ dataPath: older.dataPath, serve: 'all' }, OLDER_DEFAULTS as Retention)
  assert.deepEqual((await older.start()).kept, OLDER_DEFAULTS)

  const { start } = directory(t)
  await start()
  await start('--block-history', '30d')
  assert.deepEqual((await start()).kept, { ...OLDER_DEFAULTS, backfills: true })
})

test('the duration of a shortage of disk space outlasts a restart, but not a restore', async (t) => {
  const { dataPath, start, restore } = directory(t)
  const restart = async () => recordedShortage({ dataPath, serve: 'all' }, (await start()).kept, silent)

  await (await restart()).record(600_000)
  assert.equal((await restart()).lastedMs, 600_000)

  await restore()
  assert.equal((await restart()).lastedMs, 0)
})

test('an absent option keeps what the store was last given', async (t) => {
  const { start } = directory(t)
  const told = await start('--state-history', 'all', '--block-history', '90d', '--trie')
  assert.deepEqual(told.kept, {
    stateHistory: { kind: 'all' },
    blockHistory: parseHorizon('90d'),
    backfills: true,
    trie: true,
  })

  const { kept, recalled, warnings } = await start()
  assert.deepEqual(kept, told.kept)
  assert.deepEqual(
    [recalled.horizon, recalled.history, recalled.trie],
    [{ kind: 'all' }, kept.blockHistory, true],
  )
  assert.deepEqual(warnings, [])
})

test('a default block history is remembered, but still starts no backfill', async (t) => {
  const { start } = directory(t)
  await start()
  assert.equal((await start()).recalled.history, undefined)
})

test('an explicit value replaces the remembered one, also if it equals the default', async (t) => {
  const { start } = directory(t)
  await start('--state-history', 'all', '--trie')
  await start('--state-history', '10000,32GB', '--no-trie')
  assert.deepEqual((await start()).kept, DEFAULTS)
})

test('every narrowing is logged, and no widening', async (t) => {
  for (const [from, to, isNarrower] of [
    ['all', '90d', true],
    ['90d', '60d', true],
    ['90d', '90d,1GB', true],
    ['90d', '1000000', true],
    ['5000', '4000', true],
    ['20GB', '10GB', true],
    ['90d,1GB', '90d', false],
    ['4000', '5000', false],
    ['60d', '60d', false],
    ['60d', 'all', false],
  ] as const)
    for (const option of ['--state-history', '--block-history']) {
      const { start } = directory(t)
      await start(option, from)
      const { warnings } = await start(option, to)
      assert.deepEqual(
        warnings.map((one) => one?.['option']),
        isNarrower ? [option] : [],
        `${from} to ${to}`,
      )
    }
})

test('a store without a usable record keeps the state history that exceeds the default', async (t) => {
  const { start, dataPath } = directory(t, { blocks: 10_300 })
  assert.deepEqual((await start()).kept, { ...OLDER_DEFAULTS, stateHistory: { kind: 'all' } })

  writeFileSync(join(dataPath, 'retention'), 'damaged')
  assert.deepEqual((await start()).kept.stateHistory, { kind: 'all' })
})

test('a store without a record keeps its trie, and the defaults if it is within them', async (t) => {
  assert.deepEqual((await directory(t, { blocks: 0, trie: true }).start()).kept, {
    ...OLDER_DEFAULTS,
    trie: true,
  })
  assert.deepEqual((await directory(t, { blocks: 300 }).start()).kept, OLDER_DEFAULTS)
})

test('a restored store fits its disk like a new one, unless its directory has a record', async (t) => {
  const restored = directory(t, { blocks: 300 })
  await restored.restore()
  assert.deepEqual((await restored.start()).kept, DEFAULTS)

  const older = directory(t, { blocks: 300 })
  await older.start()
  await older.restore()
  assert.deepEqual((await older.start()).kept, OLDER_DEFAULTS)
})

test('a store without a record logs a value only if that shortens its history', async (t) => {
  const warningsOf = async (value: string) =>
    (await directory(t, { blocks: 300 }).start('--state-history', value)).warnings.length
  assert.deepEqual([await warningsOf('200'), await warningsOf('400')], [1, 0])
})

test('a directory that is reused for another part of the chain starts from the defaults', async (t) => {
  const { start } = directory(t)
  await start('--trie')
  assert.deepEqual((await start('--serve', 'index')).kept, {
    ...OLDER_DEFAULTS,
    blockHistory: { kind: 'all' },
  })
})
