/** Runs the trie builder on wrong copies and snapshots in virtual time, and checks every read of the repaired state. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { preimagesOf } from '#ethereum/chain/delta/delta-builder.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, equalBytes, toHex } from '#base/lib/bytes.ts'
import { codeKey } from '#store/chunks/keys.ts'
import { type KeyValue, reading, type WriteTx } from '#base/io/storage/key-value.ts'
import { compareEntries, type Entry, FIRST_KEY, NO_SLOT } from '#store/base-state/entries.ts'
import { emptyTables } from '#store/base-state/empty-tables.ts'
import { chunksOf } from '#store/testing/trie-bases.ts'
import { canRebaseOnto } from '#cluster/snapshot/restore/rebase.ts'
import { removeParts, replaceParts } from '#store/parts.ts'
import { decodeAccount, encodeAccount, encodeSlot } from '#store/rows/rows.ts'
import { withView } from '#store/store.ts'
import { makeAddress, withoutPreimages } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { codeOf, KEYS, type TestBlock } from '#replica/state-sync/testing/changing-chain.ts'
import { rewriteCopy } from '#replica/state-sync/testing/rewrite-copy.ts'
import { Replica, World } from '#replica/state-sync/testing/world.ts'

type Corruption = (entries: readonly Entry[]) => readonly Entry[]
const CONTRACT = keccak256(makeAddress(1))
const NEVER_USED = makeAddress(99)
const isContract = ({ account }: Entry): boolean => equalBytes(account, CONTRACT)
const isOwner = (entry: Entry): boolean => isContract(entry) && entry.slot.length === 0
const withFlippedField =
  (at: number): Corruption =>
  (entries) =>
    entries.map((entry) => {
      if (!isOwner(entry)) return entry
      const fields = new Uint8Array(ACCOUNT_BYTES)
      decodeAccount(entry.value, fields)
      fields[at] = (fields[at] as number) ^ 1
      return {
        ...entry,
        value: encodeAccount(fields.subarray(0, 8), fields.subarray(8, 40), fields.subarray(40)),
      }
    })
const lastSlot = (entries: readonly Entry[]): number => entries.findLastIndex(isContract)
const extra = (account: Uint8Array, slot: Uint8Array = NO_SLOT): Entry => ({
  account,
  slot,
  value: Uint8Array.of(0x01, 0x01),
})
const wrongSlot: Corruption = (all) => all.with(lastSlot(all), extra(CONTRACT, all[lastSlot(all)]?.slot))
const ZERO_SLOT = keccak256(new Uint8Array(32))
const CORRUPTIONS: Record<string, Corruption> = {
  'a wrong nonce': withFlippedField(6),
  'a wrong balance': withFlippedField(20),
  'a wrong code hash': withFlippedField(50),
  'a wrong slot': wrongSlot,
  'a missing slot': (all) => all.toSpliced(lastSlot(all), 1),
  'an extra slot': (all) => [...all, extra(CONTRACT, keccak256(bigintTo(90n, 32)))],
  'a missing account whose slots are there': (all) => all.filter((entry) => !isOwner(entry)),
  'a missing contract': (all) => all.filter((entry) => !isContract(entry)),
  'an extra contract': (all) => [
    ...all,
    extra(keccak256(NEVER_USED)),
    extra(keccak256(NEVER_USED), ZERO_SLOT),
  ],
  'a slot without an account': (all) => [...all, extra(keccak256(NEVER_USED), ZERO_SLOT)],
  'only wrong values': (all) => all.map(({ account, slot }) => extra(account, slot)),
}

const repairsOf = ({ warnings }: Replica): number =>
  warnings.filter((one) => one.endsWith('replacing it')).length

/** Returns a world whose node responds quickly, and a replica that has a complete copy but no trie yet. */
async function synced(): Promise<{ world: World; r1: Replica }> {
  const world = new World(0, { finality: 2, kept: 100 })
  Object.assign(world.node, { pageSize: () => 200, delayMs: () => 50 })
  const r1 = new Replica(world).start()
  await world.clock.advance(3_000)
  assert.ok(r1.isWhole())
  return { world, r1 }
}

for (const [name, corruption] of Object.entries(CORRUPTIONS))
  test(`the trie's build finds ${name}, and the state is copied again`, async () => {
    const { world, r1 } = await synced()
    rewriteCopy(r1.copy, corruption)
    await r1.buildTrie().untilVerdict('wrongBase')
    await assert.rejects(r1.request('range', { from: FIRST_KEY }), { code: 'state-sync/not-ready' })
    assert.deepEqual(r1.conditions, ['trie/mismatch'])
    await r1.untilVerdict('trusted')
    assert.deepEqual([r1.store.keepsTrie(), r1.conditions], [true, []])
    assert.equal(repairsOf(r1), 1)
    new Replica(world, { first: 0 }).start(r1)
    await world.untilSynced()
  })

for (const [name, damage] of Object.entries({
  missing: (tx: WriteTx, hash: Uint8Array) => removeParts(tx, 'code', hash),
  damaged: (tx: WriteTx, hash: Uint8Array) => replaceParts(tx, 'code', hash, Uint8Array.of(1)),
}))
  test(`${name} code is never served, and the trie's build replaces it`, async () => {
    const { world, r1 } = await synced()
    const hash = reading(r1.copy, (tx) => tx.seek('code', FIRST_KEY)?.key.slice(0, 32)) ?? assert.fail()
    const read = () => withView(r1.store, (storeView) => storeView.stateAt(0).code(hash))
    r1.copy.write((tx) => damage(tx, hash))
    assert.equal(read(), undefined)
    r1.buildTrie()
    await world.clock.advance(3_000)
    assert.deepEqual([r1.store.keepsTrie(), read()], [true, codeOf(toHex(hash))])
  })

for (const where of ['a diff layer', 'the tables'])
  test(`a wrong slot of the copy is not served below a newer value in ${where}, nor after a reorg`, async () => {
    const { world, r1 } = await synced()
    world.reorg(0)
    const { accountHashes, hashes } = world.chain[1]?.frame?.delta.slots ?? assert.fail()
    const wrong = extra(accountHashes.slice(0, 32), hashes.slice(0, 32))
    rewriteCopy(r1.copy, (all) => [...all.filter((entry) => compareEntries(entry, wrong) !== 0), wrong])
    if (where === 'the tables') r1.store.flushDiffLayers()
    r1.buildTrie()
    await world.clock.advance(3_000)
    assert.deepEqual([r1.store.keepsTrie(), repairsOf(r1)], [true, 0])
    r1.compare()
    world.reorg(1)
    assert.ok(r1.store.keepsTrie())
    r1.compare()
  })

test('a repair survives kills and reorgs', async () => {
  const { world, r1 } = await synced()
  const r2 = new Replica(world).start(r1)
  await world.clock.advance(3_000)
  rewriteCopy(r2.copy, CORRUPTIONS['a missing contract'] as Corruption)
  await r2.buildTrie().untilVerdict('wrongBase')
  for (let i = 0; i < 4; i++) {
    world.reorg(Math.min(i, 2))
    await world.clock.advance(100 * i)
    r2.start(r1).buildTrie().compare()
  }
  await r2.untilVerdict('trusted')
  assert.equal(repairsOf(r2), 1)
})

test('a replica whose copies keep going wrong stops replacing them, even across restarts', async () => {
  const { world, r1 } = await synced()
  const r2 = new Replica(world)
  for (let i = 0; i < 3; i++) {
    r2.stop()
    r2.start(r1)
    while (r2.share() !== 1) await world.clock.advance(1_000)
    r2.stop()
    rewriteCopy(r2.copy, wrongSlot)
    r2.buildTrie()
    await world.clock.advance(30_000)
  }
  assert.deepEqual([repairsOf(r2), r2.conditions], [2, ['replica/wrong-state', 'trie/mismatch']])
  r2.compare()
})

test('a replica discards its own rows if the wrong value came with a block', async () => {
  const { world, r1 } = await synced()
  const block = world.builder.next(world.builder.first)
  const frame = withoutPreimages(block.frame ?? assert.fail())
  // Write a slot that no later block overwrites.
  frame.delta.slots.values.fill(0xab, -32)
  frame.delta.slots.hashes.fill(0xff, -32)
  world.chain.push({ ...block, frame })
  r1.follow()
  world.replicas.delete(r1) // it has the wrong value
  r1.buildTrie()
  await world.clock.advance(10_000)
  assert.deepEqual([r1.store.keepsTrie(), r1.conditions], [false, ['trie/mismatch']])

  // The state can start over only at a block that is settled.
  for (let i = 0; i < 2; i++) world.reorg(0)
  r1.follow()
  await world.clock.advance(10_000)
  assert.deepEqual([r1.store.keepsTrie(), r1.conditions, repairsOf(r1)], [true, [], 2])
  r1.compare()
})

test('the trie builder reports that there is no state, or no disk space, until there is', async () => {
  const world = new World(0)
  const r1 = new Replica(world).buildTrie()
  await world.clock.advance(20_000)
  assert.deepEqual(r1.conditions, ['trie/no-state'])
  r1.start()
  await world.clock.advance(1_000)
  world.hasFreeSpace = false
  await world.clock.advance(1_000)
  assert.deepEqual(r1.conditions, ['trie/stalled'])
  world.hasFreeSpace = true
  await world.clock.advance(100_000)
  assert.deepEqual([r1.store.keepsTrie(), r1.conditions], [true, []])
})

test('after a repair, no state from before a change that a delta omitted is served', async () => {
  const { world, r1 } = await synced()
  const { first } = world.builder
  const block = world.builder.next(first)
  const frame = block.frame ?? assert.fail()
  const { slots } = frame.delta
  const before = frame.before ?? assert.fail()
  assert.ok(slots.count > 0)
  const none = new Uint8Array(0)
  const delta = {
    ...frame.delta,
    slots: { count: 0, accountHashes: none, hashes: none, values: none },
    preimages: { ...preimagesOf(frame.delta), slotAddresses: none, slotKeys: none },
  }
  world.chain.push({ ...block, frame: { ...frame, delta, before: { ...before, slotValues: none } } })
  r1.follow()
  await r1.buildTrie().untilVerdict('wrongBase')
  await r1.untilVerdict('trusted')
  assert.equal(repairsOf(r1), 1)
  const window = () => withView(r1.store, ({ historyFrom, prunedTo }) => [historyFrom, prunedTo])
  assert.deepEqual(window(), [world.chain.length - 1, 0])

  // A reorg can still undo that block, which makes the new copy wrong in turn.
  world.reorg(world.chain.length - 1)
  await world.clock.advance(10_000)
  assert.deepEqual([r1.store.keepsTrie(), r1.conditions], [true, []])
  r1.compare()
})

test('a second copy of the state is verified too, and a large trie is deleted in steps', async () => {
  const world = new World(0, { finality: 2, kept: 100 })
  Object.assign(world.node, { pageSize: () => 200, delayMs: () => 500 })
  const inner = memoryKeyValue()
  const hasRows = (): boolean => reading(inner, (tx) => tx.seek('trie', Uint8Array.of(0)) !== undefined)
  const kv: KeyValue = {
    ...inner,
    bytes: (table) => (table === 'trie' && hasRows() ? 2 ** 40 : inner.bytes(table)),
    clear(table) {
      assert.ok(table !== 'trie' || !hasRows(), 'a large table is not dropped')
      inner.clear(table)
    },
  }
  const r1 = new Replica(world, { kv }).start().buildTrie()
  await world.clock.advance(30_000)
  assert.ok(r1.store.keepsTrie())
  const source = new Replica(world).start()
  await world.clock.advance(30_000)
  emptyTables(r1.copy)
  r1.start(source)
  while (r1.share() !== 1) await world.clock.advance(1)
  rewriteCopy(r1.copy, wrongSlot)
  await r1.untilVerdict('wrongBase')
  r1.start()
  await world.clock.advance(30_000)
  assert.ok(r1.store.keepsTrie())
  r1.compare()
})

/** Bases a replica on a snapshot with these entries. */
function rebase(world: World, { store }: Replica, block: TestBlock, entries: readonly Entry[]): void {
  const id = String(world.snapshots.size).padStart(64, '0')
  const chunks = chunksOf([entries], 16)
  const codes = new Map(block.accounts.map(({ code }) => [toHex(codeKey(keccak256(code))), code]))
  const read = (key: Uint8Array) => codes.get(toHex(key)) ?? chunks(key)
  world.snapshots.set(id, Object.assign(read, { range: chunks.range }))
  store.commit((writer) => writer.setBaseSnapshot({ id, block: refOf(block.header) }))
}

function entriesAt({ accounts }: TestBlock): Entry[] {
  const entries = KEYS.flatMap(({ address, slots: keys }, i) => {
    const { balance, code, slots } = accounts[i] ?? assert.fail()
    const account = keccak256(address)
    const value = encodeAccount(bigintTo(1n, 8), bigintTo(balance, 32), keccak256(code))
    const rows = slots.map((word, at) => ({
      account,
      slot: keccak256(keys[at] as Uint8Array),
      value: encodeSlot(bigintTo(word, 32)),
    }))
    return balance === 0n ? [] : [{ account, slot: NO_SLOT, value }, ...rows]
  })
  return entries.filter(({ value }) => value.length > 0).sort(compareEntries)
}

for (const name of ['a wrong slot', 'a missing contract', 'a slot without an account'])
  test(`${name} in a base snapshot is not served, and a later snapshot replaces it`, async () => {
    const world = new World(0, { finality: 2, kept: 100 })
    Object.assign(world.node, { pageSize: () => 200, delayMs: () => 50 })
    const r1 = new Replica(world)
    const { first } = world.builder
    rebase(world, r1, first, (CORRUPTIONS[name] as Corruption)(entriesAt(first)).toSorted(compareEntries))
    for (let i = 0; i < 2; i++) world.reorg(0)
    r1.buildTrie()
    await world.clock.advance(20_000)
    assert.deepEqual([r1.store.keepsTrie(), r1.conditions], [false, ['trie/mismatch']])
    assert.equal(repairsOf(r1), 1)
    r1.store.commit((writer) =>
      writer.sweep(
        (id) => world.snapshots.get(id) ?? assert.fail(),
        () => true,
      ),
    )
    await world.blocks(5)

    // The store has given up its state at block 4, and block 5 is finalized.
    const usable = world.chain.map(({ header }) =>
      withView(r1.store, (view) =>
        canRebaseOnto({ block: refOf(header), feed: '', hasPlainKeys: false }, view),
      ),
    )
    assert.deepEqual(usable, [false, false, false, false, true, true, false, false])
    const newer = world.chain[5] as TestBlock
    rebase(world, r1, newer, entriesAt(newer))
    await world.blocks(2)
    assert.deepEqual([r1.store.keepsTrie(), r1.conditions], [true, []])
  })

test('a replica on a wrong snapshot copies the state from a node if no later snapshot comes', async () => {
  const world = new World(0, { finality: 2, kept: 100 })
  Object.assign(world.node, { pageSize: () => 200, delayMs: () => 50 })
  const r1 = new Replica(world)
  const { first } = world.builder
  rebase(world, r1, first, wrongSlot(entriesAt(first)))
  for (let i = 0; i < 2; i++) world.reorg(0)
  r1.start().buildTrie()
  await world.clock.advance(20_000)
  assert.deepEqual(r1.conditions, ['trie/mismatch'])

  await world.blocks(20)
  assert.deepEqual([r1.store.keepsTrie(), r1.conditions], [true, []])
  r1.compare()
})

test('a rebase does not return a replica with wrong rows to service', () => {
  const world = new World(0)
  const r1 = new Replica(world)
  r1.store.commit((writer) => writer.repair({ verdict: 'wrongRows' }))
  rebase(world, r1, world.builder.first, entriesAt(world.builder.first))
  assert.equal(
    withView(r1.store, (view) => view.repairMarker().verdict),
    'wrongRows',
  )
})
