import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { sized } from '#test/support/size.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { stateRoot } from '#ethereum/chain/block/roots.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, compareBytes, concatBytes, toHex, utf8 } from '#base/lib/bytes.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { compareEntries, END_KEY, type Entry, keyOf, NO_SLOT } from '#store/base-state/entries.ts'
import { addCodes } from '#store/base-state/synced-state.ts'
import { putStatus, readStatus } from '#store/meta.ts'
import { openStore } from '#store/open-store.ts'
import { replaceParts } from '#store/parts.ts'
import { blockRows } from '#store/rows/block-rows.ts'
import { encodeAccount } from '#store/rows/rows.ts'
import { withView, type Store } from '#store/store.ts'
import { dumpTables } from '#store/testing/dump.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { Killed } from '#store/testing/kill-after.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { chunksOf, entriesOf, fillSyncedState } from '#store/testing/trie-bases.ts'
import {
  ADDRESSES,
  after,
  contents,
  difference,
  FIRST,
  genesisWorld,
  rootOf,
  worldBuilder,
} from '#store/testing/trie-world.ts'
import { stateRootOf } from '#store/trie/block-trie.ts'
import { BATCH_LEAVES_MAX } from '#store/trie/bulk-trie.ts'
import { checkState } from '#store/trie/check.ts'
import type { TrieStep } from '#store/trie/trie-status.ts'
import { type Base, walkTrie } from './trie-walk.ts'

const SEEDS = sized(10, 300)
const inStages = (events: string[], stages: string[]) =>
  events.flatMap((event) => stages.map((stage) => `${event} in ${stage}`))
const ATTACHED = [
  'range',
  'undo below the build',
  'wipe undone without a change set',
  ...inStages(['block', 'undo', 'wipe', 'kill', 'new base'], ['storage', 'accounts', 'local', 'verified']),
]
const CASES: Record<Base, string[]> = {
  genesis: [
    'undo below the build',
    ...inStages(['block', 'undo', 'wipe', 'bulk', 'kill'], ['local', 'verified']),
  ],
  'synced state': [...ATTACHED, ...inStages(['bulk'], ['storage', 'local', 'verified'])],
  snapshot: [...ATTACHED, 'import', 'kill in import'],
}

function walkAll(base: Base): void {
  const seen = new Set<string>()
  for (let seed = 1; seed <= SEEDS; seed++)
    try {
      walkTrie(base, { seed, operations: 200 }, seen)
    } catch (cause) {
      throw new Error(`seed ${seed} failed`, { cause })
    }
  assert.deepEqual(
    CASES[base].filter((name) => !seen.has(name)),
    [],
    'the walk must reach these cases',
  )
}

test('a trie built over a genesis is correct in any interleaving', () => walkAll('genesis'))
test('a trie built over a synced state is correct in any interleaving', () => walkAll('synced state'))
test('a trie built over a snapshot is correct in any interleaving', () => walkAll('snapshot'))

function attached(builder: ReturnType<typeof worldBuilder>, entries: readonly Entry[]) {
  const kv = memoryKeyValue()
  const copy = memoryKeyValue()
  const { header } = builder.genesis
  const store = openStore(kv, { compress: stored, trie: true, copy })
  store.initialise(builder.identity, { header, hashesBelow: new Uint8Array(0) })
  assert.deepEqual(build(store), { kind: 'waiting', reason: 'base-state' })
  fillSyncedState(copy, refOf(header), entries)
  return { kv, copy, store }
}

function build(store: Store, leavesMax = 20): TrieStep {
  for (;;) {
    const step = store.buildTrie(leavesMax)
    if (step.kind !== 'building') return step
  }
}

test('the build finds any changed, missing or extra entry, and its range alone repairs the trie', () => {
  const entries = entriesOf(genesisWorld)
  const stranger = keccak256(utf8('stranger'))
  const copies = entries.flatMap((entry, i): [Entry, Entry[]][] => {
    const extra = {
      ...entry,
      ...(entry.slot.length > 0 ? { slot: stranger } : { account: keccak256(entry.account) }),
    }
    return [
      [entry, entries.with(i, { ...entry, value: concatBytes(entry.value, Uint8Array.of(1)) })],
      [entry, entries.toSpliced(i, 1)],
      [extra, [...entries, extra].sort(compareEntries)],
    ]
  })
  const orphan = { account: stranger, slot: stranger, value: Uint8Array.of(1) }
  copies.push([orphan, [...entries, orphan].sort(compareEntries)])
  for (const [wrong, copied] of copies) {
    const builder = worldBuilder()
    const { copy, store } = attached(builder, copied)
    const from = keyOf(wrong)
    assert.equal(build(store).kind, 'mismatch', toHex(from))
    assert.equal(build(store).kind, 'mismatch', 'a second look must not accept the trie')
    assert.ok(withView(store, (view) => !view.trieRows() && !view.proofsAt(FIRST)))
    fillSyncedState(copy, refOf(builder.genesis.header), entries)
    store.rebuildTrie({ from, to: entries.map(keyOf).find((key) => compareBytes(key, from) > 0) ?? END_KEY })
    let leaves = 0
    for (let step = store.buildTrie(20); step.kind === 'building'; step = store.buildTrie(20))
      leaves = step.leaves
    assert.equal(store.trieStatus().kind, 'verified', toHex(from))
    assert.equal(leaves, 1)
  }
})

test('building any range again keeps the slots of an account that was cleared and created again', () => {
  const builder = worldBuilder()
  const { store } = attached(builder, entriesOf(genesisWorld))
  const flat = openStore(memoryKeyValue(), { compress: stored })
  flat.initialise(builder.identity, builder.genesis)
  let world = genesisWorld
  for (const balance of [0, 1]) {
    const next = after(world, [
      {
        who: 5,
        balance,
        slots: [
          [1, 2],
          [9, 2],
        ],
      },
    ])
    const frame = builder.next({ ...difference(world, next), stateRoot: rootOf(next) })
    const before = withView(flat, (view) => valuesBefore(frame.delta, view.stateAt(view.heads.head.number)))
    for (const each of [flat, store]) each.commit((writer) => writer.apply({ ...frame, before }))
    world = next
  }
  assert.equal(build(store).kind, 'verified')
  const keys = entriesOf(genesisWorld).map(keyOf)
  for (const [i, from] of keys.entries()) {
    store.rebuildTrie({ from, to: keys[i + 1] ?? END_KEY })
    assert.equal(build(store).kind, 'verified', toHex(from))
  }
})

test('a mismatched trie follows blocks, and is verified only while a block hides the wrong value', () => {
  const builder = worldBuilder()
  const { kv, store } = attached(
    builder,
    entriesOf(after(genesisWorld, [{ who: 3, balance: 5, slots: [[1, 9]] }])),
  )
  const flat = openStore(memoryKeyValue(), { compress: stored })
  flat.initialise(builder.identity, builder.genesis)
  assert.equal(build(store).kind, 'mismatch')
  const world = after(genesisWorld, [{ who: 3, balance: 5, slots: [[1, 2]] }])
  const frame = builder.next({ ...difference(genesisWorld, world), stateRoot: rootOf(world) })
  const before = withView(flat, (view) => valuesBefore(frame.delta, view.stateAt(FIRST)))
  store.commit((writer) => writer.apply({ ...frame, before: { ...before, slotValues: bigintTo(8n, 32) } }))
  assert.deepEqual(build(store), { kind: 'verified', from: FIRST + 1 })
  // The frame's previous value was wrong too.
  store.commit((writer) => void writer.undo())
  assert.deepEqual(store.trieStatus(), { kind: 'mismatch', from: FIRST })
  assert.deepEqual(dumpTables(kv).trieChanges, [])
})

/** Accounts with the longest encoding, whose hashes start with each nibble, so that one row holds them all. */
function largestAccounts(codeOf: (i: number) => Uint8Array) {
  const addresses = new Map(
    Array.from({ length: 200 }, (_, i) => [(keccak256(makeAddress(i))[0] as number) >> 4, makeAddress(i)]),
  )
  const accounts = [...addresses.values()].map((address, i) => ({
    address,
    after: { nonce: 2n ** 64n - 1n, balance: 2n ** 256n - 1n, codeHash: keccak256(codeOf(i)) },
  }))
  const entries = accounts.map(({ address, after: { nonce, balance, codeHash } }) => ({
    account: keccak256(address),
    slot: NO_SLOT,
    value: encodeAccount(bigintTo(nonce, 8), bigintTo(balance, 32), codeHash),
  }))
  return { accounts, entries: entries.sort(compareEntries) }
}

test('the build waits for code that is missing or damaged', () => {
  const codeOf = (i: number) => new Uint8Array(6_000).fill(i)
  const { accounts, entries } = largestAccounts(codeOf)
  const { kv, store, copy } = attached(createChainBuilder({ stateRoot: stateRoot(accounts, []) }), entries)
  addCodes(copy, accounts.map((_, i) => codeOf(i)).slice(1))
  const [
    {
      address,
      after: { codeHash },
    },
  ] = accounts as [(typeof accounts)[number]]
  const missing = { kind: 'missingCode', account: keccak256(address), codeHash }
  assert.deepEqual(build(store), missing)
  copy.write((tx) => replaceParts(tx, 'code', codeHash, codeOf(99)))
  assert.deepEqual(build(store), missing)
  copy.write((tx) => replaceParts(tx, 'code', codeHash, codeOf(0)))
  kv.write((tx) => replaceParts(tx, 'code', codeHash, codeOf(99)))
  assert.deepEqual(build(store), missing, "the store's own code hides that of the synced state")
  kv.write((tx) => replaceParts(tx, 'code', codeHash, codeOf(0)))
  assert.equal(build(store).kind, 'verified')
})

test('a branch of sixteen of the largest accounts can be stored, changed and restored', () => {
  const { accounts } = largestAccounts(() => utf8('code'))
  const builder = createChainBuilder({ accounts, stateRoot: stateRoot(accounts, []) })
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: stored, trie: true })
  store.initialise(builder.identity, builder.genesis)
  const rows = dumpTables(kv).trie
  const changed = accounts.map((account) => ({
    ...account,
    after: { ...account.after, balance: 2n ** 255n },
  }))
  store.commit((writer) =>
    writer.apply(builder.next({ accounts: changed, stateRoot: stateRoot(changed, []) })),
  )
  store.commit((writer) => void writer.undo())
  assert.deepEqual(dumpTables(kv).trie, rows)
})

test('a range of a snapshot continues across pages, index pages, chunks and layers', () => {
  const state = (salt: number): Entry[] =>
    Array.from({ length: 12_000 }, (_, i) => ({
      account: keccak256(bigintTo(BigInt(i % 50 === 0 ? i + 100_000 * salt : i), 4)),
      slot: NO_SLOT,
      value: new Uint8Array(40).fill(i % 7 === 0 ? salt : 9),
    })).sort(compareEntries)
  const newest = state(2)
  const reader = chunksOf([state(1), newest], 9_000)
  const lines: string[] = []
  for (let from: Uint8Array | undefined = new Uint8Array(32); from !== undefined;) {
    const range: ReturnType<typeof reader.range> = reader.range(from, 7)
    assert.ok(range !== undefined && range.rows.length < 500)
    for (const { key, value } of range.rows) if (key.length === 32) lines.push(toHex(key) + toHex(value))
    from = range.to
  }
  assert.deepEqual(
    lines,
    newest.map(({ account, value }) => toHex(account) + toHex(value)),
  )
})

test('a trie is built again if an older release wrote it or wrote to its store, or if the store restarts', () => {
  const builder = worldBuilder()
  const reference = memoryKeyValue()
  openStore(reference, { compress: stored, trie: true }).initialise(builder.identity, builder.genesis)
  for (const hasNewTrie of [false, true]) {
    const kv = memoryKeyValue()
    openStore(kv, { compress: stored, trie: hasNewTrie }).initialise(builder.identity, builder.genesis)
    kv.write((tx) => {
      if (!hasNewTrie) tx.put('meta', utf8('trie'), utf8('kept'))
      for (const table of ['trie', 'trieChanges', 'trieHistory'] as const)
        tx.put(table, new Uint8Array(22).fill(1), utf8('old'))
      putStatus(tx, { ...readStatus(tx), tracksTrie: false })
    })
    const store = openStore(kv, { compress: stored })
    assert.equal(
      withView(store, (view) => view.trieRows()),
      undefined,
    )
    store.initialise(builder.identity, builder.genesis)
    assert.deepEqual(dumpTables(kv), dumpTables(reference))
  }
  const { kv, store } = attached(builder, entriesOf(genesisWorld))
  assert.equal(build(store).kind, 'verified')
  store.commit((writer) =>
    writer.restartAt({ header: builder.next().block.header, hashesBelow: new Uint8Array(0) }),
  )
  store.finishRestart()
  assert.deepEqual(build(store), { kind: 'waiting', reason: 'base-state' })
  assert.equal(
    reading(kv, (tx) => tx.seek('trie', new Uint8Array(1))),
    undefined,
  )
})

test('initialise rejects a genesis whose state does not match its header, and leaves the store empty', () => {
  const { identity, genesis } = worldBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored, trie: true })
  assert.throws(() => store.initialise(identity, { ...genesis, slots: [] }), { code: 'store/state-root' })
  assert.equal(store.identity(), undefined)
})

test('a bulk run that is killed between two batches of trie rows is completed by running it again', () => {
  const { accounts } = contents(genesisWorld)
  const builder = createChainBuilder({ accounts, stateRoot: stateRoot(accounts, []) })
  const slots = Array.from({ length: BATCH_LEAVES_MAX + 100 }, (_, i) => ({
    address: ADDRESSES[i % 2] as Uint8Array,
    key: bigintTo(BigInt(i), 32),
    value: bigintTo(1n, 32),
  }))
  const frame = builder.next({ slots, stateRoot: stateRoot(accounts, slots) })
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: stored, trie: true })
  store.initialise(builder.identity, builder.genesis)
  const run = (writer: Store): void => {
    const bulk = writer.bulk()
    bulk.add(blockRows(frame, stored))
    bulk.finish(() => {})
  }
  const bytes = kv.bytes('trie')
  const write: KeyValue['write'] = (change) => {
    if (kv.bytes('trie') > bytes) throw new Killed()
    return kv.write(change)
  }
  assert.throws(() => run(openStore({ ...kv, write }, { compress: stored })), Killed)
  assert.notDeepEqual(reading(kv, stateRootOf), frame.block.header.stateRoot)
  run(store)
  assert.equal(reading(kv, (tx) => checkState(tx, { onProgress() {} })).kind, 'equal')
})
