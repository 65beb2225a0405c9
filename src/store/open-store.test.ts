import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { faultCode } from '#base/lib/fault.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { concatBytes, utf8 } from '#base/lib/bytes.ts'
import { sized } from '#test/support/size.ts'
import { openStore } from './open-store.ts'
import type { Store } from './store.ts'
import { comparable, dumpTables } from './testing/dump.ts'
import { EAGER_MERGES } from './testing/eager-merges.ts'
import { createChainBuilder, makeAddress } from './testing/frame-builder.ts'
import { memoryKeyValue } from './testing/memory-key-value.ts'
import { command, type Outcome, runAgainstModel } from './testing/state-model.ts'
import { stored } from './testing/stored.ts'

const open = (kv: KeyValue): Store => openStore(kv, { compress: stored, policy: EAGER_MERGES })

test('the store matches the model at every retained block after any sequence of commands', async () => {
  await fc.assert(
    fc.property(fc.array(command, { maxLength: 14 }), async (commands) => {
      const kv = memoryKeyValue()
      const subject = { open: () => open(kv), close: () => Promise.resolve() }
      const outcome = await runAgainstModel(subject, commands)
      assert.deepEqual(comparable(dumpTables(kv)), comparable(dumpTables(builtDirectly(outcome))))
    }),
    { numRuns: sized(50, 150) },
  )
})

/** Builds a store by applying only the blocks that remained canonical. */
function builtDirectly({ frames, genesis, identity, historyFrom }: Outcome): KeyValue {
  const kv = memoryKeyValue()
  const store = open(kv)
  store.initialise(identity, genesis)
  for (const frame of frames) store.commit((writer) => writer.apply(frame))
  store.commit((writer) => assert.ok(writer.pruneHistory(historyFrom, 1_000_000)))
  return kv
}

test('a reorg is atomic: readers see either the old branch or the new one', () => {
  const { store, builder } = started()
  const a1 = builder.next({ extra: 'a' })
  const a2 = builder.next({ extra: 'a' })
  const b1 = builder.next({ parent: builder.genesis, extra: 'b' })
  store.commit((writer) => {
    writer.apply(a1)
    writer.apply(a2)
  })
  const before = store.view()
  store.commit((writer) => {
    assert.deepEqual(writer.undo(), a2)
    assert.deepEqual(writer.undo(), a1)
    writer.apply(b1)
    assert.equal(writer.head().hash, b1.block.header.hash)
  })
  const after = store.view()
  assert.equal(before.heads.head.hash, a2.block.header.hash)
  assert.equal(before.hashAt(1), a1.block.header.hash)
  assert.equal(after.heads.head.hash, b1.block.header.hash)
  assert.equal(after.hashAt(2), undefined)
  assert.equal(after.numberOf(a1.block.header.hash), undefined)
  assert.equal(after.sequence, before.sequence + 1)
  before.release()
  after.release()
})

test('commit stores and replaces finality, fork-choice state and side-chain frames of any size', () => {
  const { store, builder } = started()
  const first = builder.next()
  const ref = { number: 1, hash: first.block.header.hash }
  const large = new Uint8Array(10_000).fill(7)
  store.commit((writer) => {
    writer.apply(first)
    writer.setFinality({ safe: ref, finalized: ref, verified: ref })
    writer.setMachine(42, large)
    writer.putSide(utf8('a'), large)
    writer.putSide(utf8('a\0'), utf8('other'))
  })
  const storeView = store.view()
  assert.deepEqual(storeView.heads, { head: ref, safe: ref, finalized: ref, verified: ref })
  assert.equal(storeView.position, 42)
  assert.deepEqual(storeView.machine(), large)
  assert.deepEqual(storeView.side(utf8('a')), large)
  assert.deepEqual(storeView.side(utf8('a\0')), utf8('other'))
  storeView.release()
  store.commit((writer) => {
    writer.setMachine(43, utf8('small'))
    writer.removeSide(utf8('a'))
    assert.equal(writer.side(utf8('a')), undefined)
    assert.deepEqual(writer.side(utf8('a\0')), utf8('other'))
  })
  const later = store.view()
  assert.deepEqual(later.machine(), utf8('small'))
  assert.equal(later.side(utf8('a')), undefined)
  later.release()
})

test('a stored receipt includes its gas used, first log index and contract address', () => {
  const { store, builder } = started()
  const log = { address: makeAddress(1), topics: [], data: utf8('x') }
  store.commit((writer) => writer.apply(builder.next({ logs: [[log, log], [], [log]] })))
  const storeView = store.view()
  const receipts = storeView.receipts(1) ?? []
  assert.deepEqual(
    receipts.map(({ gasUsed, firstLogIndex, logs }) => ({ gasUsed, firstLogIndex, logs: logs.length })),
    [
      { gasUsed: 21_000n, firstLogIndex: 0, logs: 2 },
      { gasUsed: 21_000n, firstLogIndex: 2, logs: 0 },
      { gasUsed: 21_000n, firstLogIndex: 2, logs: 1 },
    ],
  )
  assert.equal(receipts[0]?.contractAddress?.length, 20)
  assert.equal(receipts[1]?.contractAddress, undefined)
  assert.equal(storeView.transactionHashes(1)?.length, 3 * 32)
  storeView.release()
})

test('StoreView.receipt agrees with StoreView.receipts for logs of any length', () => {
  const { store, builder } = started()
  const log = (bytes: number, topics: number) => ({
    address: makeAddress(bytes),
    topics: Array.from({ length: topics }, (_, i) => new Uint8Array(32).fill(i + topics)),
    data: Uint8Array.from({ length: bytes }, (_, i) => i),
  })
  const logs = [
    [log(0, 0), log(7_000, 4)],
    [],
    [log(1_888 - 25, 0), log(1_888 - 57, 1), log(64, 3)],
    [log(9, 2)],
  ]
  store.commit((writer) => writer.apply(builder.next({ logs })))
  const storeView = store.view()
  const all = storeView.receipts(1) ?? []
  assert.deepEqual(
    all.map((receipt) => receipt.logs),
    logs,
  )
  for (const [index, receipt] of all.entries()) assert.deepEqual(storeView.receipt(1, index), receipt)
  assert.equal(storeView.receipt(1, all.length), undefined)
  const context = storeView.logContext(1)
  assert.equal(context?.hash, storeView.hashAt(1))
  assert.equal(context?.timestamp, storeView.header(1)?.timestamp)
  assert.deepEqual(
    concatBytes(...all.map((_, i) => context?.transactionHash(i) as Uint8Array)),
    storeView.transactionHashes(1),
  )
  storeView.release()
})

test('transactions with the same hash prefix are both found, and undo removes only one', () => {
  const { store, builder } = started()
  const first = builder.next({ logs: [[]] })
  const second = builder.next({ logs: [[]] })
  const firstHash = first.block.transactions[0]?.hash ?? new Uint8Array()
  const hash = firstHash.slice()
  hash[31] = (hash[31] as number) ^ 1
  const [transaction] = second.block.transactions
  const alike = {
    ...second,
    block: { ...second.block, transactions: [{ ...transaction, hash }] },
  } as typeof second
  store.commit((writer) => {
    writer.apply(first)
    writer.apply(alike)
  })
  const storeView = store.view()
  assert.deepEqual(storeView.transaction(firstHash), {
    number: 1,
    index: 0,
  })
  assert.deepEqual(storeView.transaction(hash), { number: 2, index: 0 })
  storeView.release()
  store.commit((writer) => void writer.undo())
  const later = store.view()
  assert.deepEqual(later.transaction(firstHash), {
    number: 1,
    index: 0,
  })
  assert.equal(later.transaction(hash), undefined)
  later.release()
})

test('initialise rejects a store with another identity and reports both identities', () => {
  const { store, builder, kv } = started()
  open(kv).initialise(builder.identity, builder.genesis)
  assert.deepEqual(store.identity(), builder.identity)
  const genesisHash = builder.next().block.header.hash
  const others = [
    { cluster: 'other' },
    { chainId: 1n },
    { genesisHash },
    { generation: 2 },
    { feed: 'other' },
  ]
  for (const other of others) {
    assert.throws(
      () => store.initialise({ ...builder.identity, ...other }, builder.genesis),
      (error) => faultCode(error) === 'store/foreign',
    )
  }
})

test('openStore rejects a newer schema, and those of development builds', () => {
  const cases = [
    ['{"version":4}', /schema 4, but this release reads schema 3: run the release that wrote it/],
    ['{"version":1}', /schema 1, but this release reads schema 3: .* remove its directory/],
    ['{"schema":1}', /development build .* remove its directory/],
  ] as const
  for (const [identity, message] of cases) {
    const { kv } = started()
    kv.write((tx) => tx.put('meta', Uint8Array.of(...utf8('identity'), 0, 0), utf8(identity)))
    assert.throws(() => open(kv), { code: 'store/schema', message })
  }
})

test('initialise rewrites a partly written genesis from the start', () => {
  const account = (n: number) => ({
    address: makeAddress(n),
    after: { nonce: 0n, balance: BigInt(n), codeHash: new Uint8Array(32).fill(1) },
  })
  const builder = createChainBuilder({ accounts: Array.from({ length: 30_100 }, (_, i) => account(i)) })
  const whole = memoryKeyValue()
  open(whole).initialise(builder.identity, builder.genesis)
  const kv = memoryKeyValue()
  let writes = 0
  const dying: KeyValue = {
    ...kv,
    write: (change) => {
      if (++writes > 3) throw new Error('killed') // after the first accounts
      return kv.write(change)
    },
  }
  assert.throws(() => open(dying).initialise(builder.identity, builder.genesis), /killed/)
  const store = open(kv)
  assert.equal(store.identity(), undefined)
  assert.ok(dumpTables(kv).accounts.length > 0)
  store.initialise(builder.identity, builder.genesis)
  assert.deepEqual(dumpTables(kv), dumpTables(whole))
})

function started(): { store: Store; kv: KeyValue; builder: ReturnType<typeof createChainBuilder> } {
  const builder = createChainBuilder()
  const kv = memoryKeyValue()
  const store = open(kv)
  store.initialise(builder.identity, builder.genesis)
  return { store, kv, builder }
}
