import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import {
  ommersHash,
  receiptsRootAndBloom,
  transactionsRoot,
  withdrawalsRoot,
} from '#ethereum/chain/block/roots.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import type { Part } from '#ethereum/chain/part.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { repairReason } from '#store/lmdb/set-aside.ts'
import { openStore } from '#store/open-store.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { openRefillable } from './open-refillable.ts'
import { scanBlocksAt } from './scan-blocks.ts'

const LOG = { address: makeAddress(1), topics: [], data: Uint8Array.of(1) }
const CHANGES: Record<string, (frame: Frame) => Frame> = {
  transactionsRoot: ({ block, ...frame }) => ({
    ...frame,
    block: { ...block, transactions: block.transactions.toReversed() },
  }),
  receiptsRoot: ({ receipts, ...frame }) => ({
    ...frame,
    receipts: receipts.map((receipt) => ({ ...receipt, logs: [{ ...LOG, data: Uint8Array.of(2) }] })),
  }),
}

function newDirectory(t: TestContext): string {
  const path = mkdtempSync(join(tmpdir(), 'drover-scan-'))
  t.after(() => rmSync(path, { recursive: true }))
  return path
}

/** Writes a store of three valid blocks, the second of which goes through `change`. */
async function fill(path: string, change = (frame: Frame) => frame, holds: Part = 'all'): Promise<void> {
  const kv = openRefillable({ path, mode: 'writer', durable: true })
  const store = openStore(kv, { compress: createZstd(), holds })
  const builder = createChainBuilder()
  store.initialise(builder.identity, builder.genesis)

  let { header } = builder.genesis
  for (let number = 1; number <= 3; number++) {
    const { block, ...rest } = builder.next({ parent: { header }, logs: [[LOG], [LOG]] })
    header = headerFromFields({
      ...block.header,
      transactionsRoot: transactionsRoot(block.transactions),
      receiptsRoot: receiptsRootAndBloom(rest.receipts).root,
      ommersHash: ommersHash([]),
      withdrawalsRoot: withdrawalsRoot([]),
      gasUsed: rest.receipts.at(-1)?.cumulativeGasUsed ?? 0n,
    })
    const frame = { ...rest, block: { ...block, header } }
    store.commit((writer) => writer.apply(number === 2 ? change(frame) : frame))
  }
  await kv.close()
}

/** Returns the cursor after each step. */
async function scan(path: string, from = ''): Promise<string[]> {
  const cursors: string[] = []
  for await (const { cursor } of scanBlocksAt(path, from)) cursors.push(cursor)
  return cursors
}

test('scanBlocksAt passes intact blocks, and a store that keeps no bodies', async (t) => {
  for (const [holds, cursors] of [
    ['all', ['4']],
    ['state', []],
  ] as const) {
    const path = newDirectory(t)
    await fill(path, undefined, holds)
    assert.deepEqual(await scan(path), cursors)
  }
})

for (const [field, change] of Object.entries(CHANGES))
  test(`scanBlocksAt marks a store as damaged whose block does not match its ${field}`, async (t) => {
    const path = newDirectory(t)
    await fill(path, change)
    await scan(path, '3')
    await assert.rejects(scan(path), { code: 'store/damaged' })
    assert.match(repairReason(path, 'damaged') ?? '', new RegExp(`block 2 is wrong: ${field}`))
  })

test('scanBlocksAt has a store rebuilt only once for a block that its source has wrong too', async (t) => {
  const path = newDirectory(t)
  for (const code of ['store/damaged', 'check/mismatch']) {
    await fill(path, CHANGES['receiptsRoot'])
    await assert.rejects(scan(path), { code })
  }
  assert.equal(repairReason(path, 'damaged'), undefined)
})
