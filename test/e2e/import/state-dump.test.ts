/** Stages drawn state dumps in memory: intact, split, interrupted and damaged ones, and one that reth wrote. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { concatBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { findDumpBlock } from '#replica/state-sync/import/dump-block.ts'
import {
  decodeAccountRow,
  decodeCodeRow,
  type Dump,
  DUMP_TABLES,
} from '#replica/state-sync/import/dump-tables.ts'
import { matchDump } from '#replica/state-sync/import/match-dump.ts'
import { readDumpRange, stageDump } from '#replica/state-sync/import/stage-dump.ts'
import { createChangingChain, type TestBlock } from '#replica/state-sync/testing/changing-chain.ts'
import { byTable, dumpOf, rowsOf, textsOf } from '#replica/state-sync/testing/dump.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { FIRST_KEY } from '#store/base-state/entries.ts'
import { hasCode } from '#store/base-state/synced-state.ts'
import { codeHashIn } from '#store/rows/rows.ts'
import { openStore } from '#store/open-store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { sized } from '#test/support/size.ts'

const builder = createChangingChain(createPrng('dump'))
const chain = [builder.first]
while (chain.length < 8) chain.push(builder.next(chain.at(-1) as TestBlock))
const BLOCK = chain[4] as TestBlock
const ROWS = rowsOf(BLOCK)
const TEXTS = textsOf(ROWS)
const REFUSED = /^state-import\/(malformed|mismatch)$/
const RUNS = { numRuns: sized(200, 5_000) }

/** Follows the chain from block 2, and has finalized block 4. */
const store = openStore(memoryKeyValue(), { compress: stored })
store.initialise(builder.identity, { header: (chain[2] as TestBlock).header, hashesBelow: new Uint8Array(0) })
store.commit((writer) => {
  for (const { frame } of chain.slice(3, 7)) writer.apply(frame ?? assert.fail())
  const finalized = refOf(BLOCK.header)
  writer.setFinality({ finalized, safe: finalized, verified: finalized })
})

const steps = fc.record({
  pieceBytes: fc.integer({ min: 1, max: 4_000 }),
  rangeEntries: fc.integer({ min: 1, max: 60 }),
})
const table = fc.constantFrom(...DUMP_TABLES)

async function blockOf(dump: Dump, deps: Partial<Parameters<typeof stageDump>[1]> = {}): Promise<number> {
  const state = await stageDump(dump, { staging: memoryKeyValue(), onProgress() {}, ...deps })
  return findDumpBlock(store, state).number
}

function entriesIn(staging: KeyValue) {
  return readDumpRange(staging, { from: FIRST_KEY, packsMax: 1_000 }).entries
}

test('a dump is recognized by its root, however it is indented, split into files and preceded by log lines', () =>
  fc.assert(
    fc.property(
      steps,
      fc.nat(2),
      fc.integer({ min: 1, max: 80 }),
      fc.boolean(),
      async (steps, indent, perFile, hasLog) => {
        const log = hasLog
          ? '\u001b[2m2026-01-01T00:00:00Z\u001b[0m INFO Opening storage in ["/é"], ["a"]\n'
          : ''
        const files = byTable((name) =>
          Array.from(
            { length: Math.ceil(ROWS[name].length / perFile) + 1 },
            (_, i) => log + JSON.stringify(ROWS[name].slice(i * perFile, (i + 1) * perFile), null, indent),
          ).concat(''),
        )
        assert.equal(await blockOf(dumpOf(files), { steps }), 4)
      },
    ),
    { numRuns: sized(40, 1_000) },
  ))

test('an import that is interrupted between any two transactions resumes to the same state', () =>
  fc.assert(
    fc.property(steps, fc.array(fc.nat(12), { maxLength: 12 }), async (steps, lifetimes) => {
      const staging = memoryKeyValue()
      for (let writes of lifetimes) {
        const write: KeyValue['write'] = (change) => {
          if (writes-- === 0) throw new Error('killed')
          return staging.write(change)
        }
        await blockOf(dumpOf(TEXTS), { steps, staging: { ...staging, write } }).catch((error: Error) =>
          assert.equal(error.message, 'killed'),
        )
      }
      assert.equal(await blockOf(dumpOf(TEXTS), { steps, staging }), 4)
    }),
    { numRuns: sized(40, 1_000) },
  ))

test('a dump with any digit of its state changed is refused', () => {
  // The last byte of a bytecode is revm's padding.
  const digitsIn = (text: string): number[] =>
    [...text.matchAll(/(?<="bytecode": "0x)\w*(?=00")|(?<=(?<!"bytecode": )"0x)\w+|(?<=": )\d+/g)].flatMap(
      ({ index, 0: digits }) => Array.from(digits, (_, i) => index + i),
    )
  const digits = byTable((name) => digitsIn(TEXTS[name]))
  return fc.assert(
    fc.property(table, fc.nat(), fc.integer({ min: 1, max: 15 }), async (name, drawn, change) => {
      const text = TEXTS[name]
      const at = digits[name][drawn % digits[name].length] as number
      const digit = (Number.parseInt(text.charAt(at), 16) ^ change).toString(16)
      const dump = dumpOf({ ...TEXTS, [name]: text.slice(0, at) + digit + text.slice(at + 1) })
      await assert.rejects(blockOf(dump), { code: REFUSED })
    }),
    RUNS,
  )
})

test('a dump with any byte replaced is refused, unless it still holds the same state', async () => {
  const intact = memoryKeyValue()
  await blockOf(dumpOf(TEXTS), { staging: intact })
  const byte = fc.oneof(fc.constantFrom(...'[]{},:" \n-.e0x'.split('')), fc.nat(255).map(String.fromCharCode))
  await fc.assert(
    fc.property(steps, table, fc.nat(), byte, async (steps, name, drawn, character) => {
      const text = TEXTS[name]
      const at = drawn % TEXTS[name].length
      const staging = memoryKeyValue()
      const dump = dumpOf({ ...TEXTS, [name]: text.slice(0, at) + character + text.slice(at + 1) })
      await blockOf(dump, { steps, staging }).then(
        () => assert.deepEqual(entriesIn(staging), entriesIn(intact)),
        (error: unknown) => assert.match(faultCode(error) ?? String(error), REFUSED),
      )
    }),
    RUNS,
  )
})

test('a dump that is cut short at any byte is refused', () =>
  fc.assert(
    fc.property(steps, table, fc.nat(), async (steps, name, drawn) => {
      const text = TEXTS[name].slice(0, drawn % TEXTS[name].trimEnd().length)
      await assert.rejects(blockOf(dumpOf({ ...TEXTS, [name]: text }), { steps }), { code: REFUSED })
    }),
    RUNS,
  ))

test('a dump without any one of its rows, or with an account or slot twice, is refused', async () => {
  for (const name of DUMP_TABLES)
    for (const [i, row] of ROWS[name].entries()) {
      const changes = [
        ROWS[name].toSpliced(i, 1),
        ...(name === 'Bytecodes' ? [] : [ROWS[name].toSpliced(i, 0, row)]),
      ]
      for (const rows of changes)
        await assert.rejects(blockOf(dumpOf(textsOf({ ...ROWS, [name]: rows }))), { code: REFUSED })
    }
})

test('a dump of a block that the replica cannot use is refused with a remedy', async () => {
  const stateAt = (number: number) =>
    stageDump(dumpOf(textsOf(rowsOf(chain[number] as TestBlock))), {
      staging: memoryKeyValue(),
      onProgress() {},
    })
  const cases: [dumped: number, RegExp][] = [
    [0, /matches none of this replica's blocks, 2 to 6.*take a new one/],
    [7, /newer than block 6, let the replica catch up/],
  ]
  for (const [dumped, message] of cases) {
    const state = await stateAt(dumped)
    assert.throws(() => findDumpBlock(store, state), { message })
  }
  assert.equal(findDumpBlock(store, await stateAt(2)).number, 2)
})

test('a dump whose tables are of different blocks is corrected to the state of one, unless it is also damaged', async () => {
  const rowsAt = (number: number) => rowsOf(chain[number] as TestBlock)
  const match = (rows: typeof ROWS, staging = memoryKeyValue()) =>
    matchDump(dumpOf(textsOf(rows)), { store, staging, onProgress() {} })

  for (const accounts of [2, 3, 4, 5, 6])
    for (const slots of [2, 3, 4, 5, 6]) {
      const rows = { ...rowsAt(accounts), HashedStorages: rowsAt(slots).HashedStorages }
      const staging = memoryKeyValue()
      const intact = memoryKeyValue()
      await match(rows, staging)
      const { header } = await match(rows, staging) // as after an interruption
      await match(rowsAt(header.number), intact)

      const entries = entriesIn(staging)
      assert.deepEqual(entries, entriesIn(intact), `accounts of ${accounts}, slots of ${slots}`)
      for (const { slot, value } of entries) {
        const hash = slot.length === 0 ? codeHashIn(value) : undefined
        assert.ok(!hash || reading(staging, (tx) => hasCode(tx, hash)))
      }

      const stray = [`0x${'ff'.repeat(32)}`, { nonce: 1, balance: '0x1', bytecode_hash: null }] as const
      await assert.rejects(match({ ...rows, HashedAccounts: [...rows.HashedAccounts, [...stray]] }), {
        code: 'state-import/mismatch',
      })
    }
})

test('a dump may hold the largest nonce, plain code and a delegation', async () => {
  const account = `[["${toHex(FIRST_KEY)}", {"nonce": 18446744073709551615, "balance": "0x0", "bytecode_hash": null}]]`
  const staging = memoryKeyValue()
  await stageDump(dumpOf({ HashedAccounts: account, HashedStorages: '[]', Bytecodes: '[]' }), {
    staging,
    onProgress() {},
  })
  const exact = decodeAccountRow(FIRST_KEY, {
    nonce: `0x${'f'.repeat(16)}`,
    balance: '0x0',
    bytecode_hash: null,
  })
  assert.deepEqual(entriesIn(staging), [exact])
  const address = new Uint8Array(20).fill(7)
  const code = concatBytes(fromHex('0xef0100'), address)
  for (const value of [toHex(code), { Eip7702: { delegated_address: toHex(address) } }])
    assert.deepEqual(decodeCodeRow(keccak256(code), value), code)
})

test('a dump that reth 2.5.1 wrote has the state root of its block', async () => {
  // Block 39 of `reth node --dev`. It has a delegation, a nonce of 2^64 - 2 and code that ends inside a PUSH.
  const folder = new URL('../../../src/replica/state-sync/testdata/reth-dump/', import.meta.url)
  const dump = dumpOf(byTable((name) => readFileSync(new URL(`${name}.json`, folder), 'utf8')))
  const steps = { pieceBytes: 500, rangeEntries: 50 }
  const { root } = await stageDump(dump, { staging: memoryKeyValue(), onProgress() {}, steps })
  assert.equal(toHex(root), '0x385807e8e695c1a5a0a3618fdbf0af078ddb5106f950c769e0b865199e6acaa5')
})
