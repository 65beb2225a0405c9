/**
 * Runs state syncers against a growing chain in virtual time. After every block, each key of each replica
 * must be either missing or correct. `npm run sim -- --mutants` plants a bug for each rule of state sync, and
 * these tests must catch it. SEEDS=100 runs more seeds.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { refOf } from '#chain/block/frame.ts'
import { encodeRlp } from '#chain/codec/rlp.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#chain/state-view.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { bigintTo, equalBytes, toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { createPrng } from '#lib/prng.ts'
import { type Fields, silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { type KeyValue, reading, type WriteTx } from '#io/storage/key-value.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { encodeState, type FeedState, UNDISPUTED } from '#feed/fork-choice/machine-state.ts'
import { checkSyncedState } from '#store/base-state/check-synced-state.ts'
import { readSyncMarker } from '#store/base-state/sync-marker.ts'
import type { RepairMarker } from '#store/base-state/corrections.ts'
import { type Entry, FIRST_KEY, fractionBelow, NO_SLOT } from '#store/base-state/entries.ts'
import { decodeJoinPoint } from '#store/base-state/join-point.ts'
import { FIRST_ROW, OVERLAY } from '#store/base-state/local-layer.ts'
import { openStore } from '#store/open-store.ts'
import { encodeFeedProgress } from '#store/progress/feed-progress.ts'
import { removeParts, replaceParts } from '#store/parts.ts'
import { decodeAccount, encodeAccount } from '#store/rows/rows.ts'
import { inSnapshot } from '#store/store.ts'
import { makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createStateRequester } from '#link/codec/state-sync.ts'
import type { SyncProblem } from './failover.ts'
import { findDumpBlock } from './import/dump-block.ts'
import { importSource, markVerified } from './import/import-source.ts'
import { stageDump } from './import/stage-dump.ts'
import { runStateSyncer } from './syncer.ts'
import { createStateServer } from './serve/state-server.ts'
import { stateBefore } from './serve/prestates.ts'
import { memberProofSource, memberSource } from './member-source.ts'
import { clientSource } from './snap/client-source.ts'
import { parseEnode } from './snap/enode.ts'
import { dialSnap, readPeerHello } from './snap/peer.ts'
import { blockToRead, ownChain, type ProofSource, type Source, type SourceCandidate } from './source.ts'
import { withSyncedState } from './store-reads.ts'
import { codeOf, createChangingChain, KEYS, type TestBlock, viewOf } from './testing/changing-chain.ts'
import { dumpOf, rowsOf, textsOf } from './testing/dump.ts'
import { ENODE, type SnapNode, snapDialer } from './testing/snap-node.ts'
import { rewriteCopy } from './testing/rewrite-copy.ts'
import { runTrieBuilder, type TrieBuilderDeps } from './trie/trie-builder.ts'

const SEEDS = Array.from({ length: Number(process.env['SEEDS'] ?? 2) }, (_, i) => i)
const BLOCK_MS = 1_000
const BLOCKS_MAX = 600

for (const seed of SEEDS) {
  test(`state sync reaches the head's state root through kills, reorgs and pruned states (${seed})`, async () => {
    const world = new World(seed, { finality: 8, kept: 10 })
    const [r1, r2] = [new Replica(world), new Replica(world)]
    r1.start()
    r2.start(r1)
    await world.untilSynced(() => {
      if (world.prng.chance(0.2)) world.reorg(world.prng.between(1, 8))
      if (world.prng.chance(0.1)) r1.start()
      if (world.prng.chance(0.1)) r2.start(r1)
    })
    // Blocks deliver the same bytecode, so only the synced state shows whether it was fetched.
    for (const { copy } of [r1, r2])
      assert.ok(copy.read().seek('code', Uint8Array.of(0)), 'the copy has codes')
    assert.ok(world.forgotten > 0, 'the client forgot a state that was being read')
    assert.deepEqual([...r1.warnings, ...r2.warnings], [], 'no copy began again')
  })

  test(`a client that alters its responses delays state sync but cannot corrupt it (${seed})`, async () => {
    const world = new World(seed)
    const { prng } = world
    world.node.tamper = ({ code, data }) => {
      if (data.length < 8 || !prng.chance(0.3)) return { code, data }
      const at = prng.between(6, data.length - 1)
      return { code, data: data.with(at, (data[at] as number) ^ 1) }
    }
    new Replica(world).start()
    await world.untilSynced()
  })

  test(`a replica that starts later fetches the changes in between and serves them to others (${seed})`, async () => {
    const world = new World(seed)
    let older = new Replica(world).start()
    await world.untilSynced()
    for (let generation = 0; generation < 2; generation++) {
      await world.blocks(10)
      older = new Replica(world).start(older)
      await world.untilSynced()
    }
  })
}

test('a store that is filled again ignores the synced state until it has applied the blocks it was read at', async () => {
  const world = new World(0)
  const r1 = new Replica(world).start()
  await world.untilSynced()
  r1.stop()
  const again = new Replica(world, { first: 0, copy: r1.copy }).start()
  for (let number = 0; number < world.chain.length; number++) {
    again.follow(number)
    await world.clock.advance(BLOCK_MS)
    again.compare()
  }
  assert.deepEqual([again.isWhole(), again.warnings], [true, []])
})

test('a replica that is behind rejects ranges that another replica read at a later block', async () => {
  const world = new World(0)
  const r1 = new Replica(world).start()
  await world.untilSynced()
  const behind = new Replica(world, { first: 0 }).start(r1)
  await world.clock.advance(60_000)
  assert.equal(behind.share(), 0)
  assert.match(behind.problem?.reason ?? '', /has not applied/)
})

test('state sync restarts when the store is reset to a newer block', async () => {
  const world = new World(0)
  const r1 = new Replica(world).start()
  await world.untilSynced()
  r1.stop() // its store plays a snapshot taken before the reset
  const first = reading(r1.copy, readSyncMarker)?.readAt.number
  const younger = new Replica(world, { first, copy: r1.copy })
  younger.compare()
  younger.start()
  await world.untilSynced()
  assert.match(younger.warnings.join(), /reset to a newer block/)
})

test('without finality, state sync reads 64 blocks below the head and restarts after a deeper reorg', async () => {
  const world = new World(0, { finality: 1_000, kept: 128 })
  await world.blocks(100)
  const r1 = new Replica(world, { first: 0 })
  r1.follow()
  r1.start()
  await world.untilSynced()
  world.reorg(64)
  assert.ok(r1.isWhole())
  world.reorg(100)
  assert.ok(!r1.isWhole())
  await world.untilSynced()
  assert.match(r1.warnings.join(), /no longer canonical/)
})

const HANDSHAKES: Record<string, Partial<SnapNode>> = {
  ...Object.fromEntries(
    [68, 69, 70, 71, 72].map((version) => [`eth/${version}`, { capabilities: [`eth/${version}`, 'snap/1'] }]),
  ),
  'newer and other protocols': { capabilities: ['eth/67', 'eth/71', 'eth/73', 'snap/1', 'snap/2', 'wit/1'] },
  "bor's Status": { keepsDifficulty: true },
}
for (const [name, handshake] of Object.entries(HANDSHAKES))
  test(`state sync completes the handshake with a peer that has ${name}`, async () => {
    const world = new World(0)
    Object.assign(world.node, handshake)
    const r1 = new Replica(world).start()
    await world.clock.advance(5_000)
    assert.ok((r1.share() ?? 0) > 0)
  })

test('readPeerHello reports whether state can be synced from a peer', async () => {
  const { node, clock } = new World(0)
  const offers = {
    'eth/69 snap/1': true,
    'eth/68 eth/69': false,
    'eth/71 snap/2': false,
    'eth/67 snap/1': false,
  }
  for (const [offer, servesState] of Object.entries(offers)) {
    const capabilities = offer.split(' ')
    const deps = { clock, dialer: snapDialer({ ...node, capabilities }, clock) }
    const hello = await readPeerHello(parseEnode(ENODE), deps, new AbortController().signal)
    assert.deepEqual(hello, { clientId: 'Node/v1', capabilities, servesState })
  }
})

const FAILURES: Record<string, [RegExp, (world: World) => void]> = {
  'a client at its peer limit': [
    /too many peers/,
    ({ node }) => (node.tamper = () => ({ code: 1, data: encodeRlp([Uint8Array.of(4)]) })),
  ],
  'an unresponsive client': [
    /timed out/,
    ({ node }) => (node.tamper = (sent) => (sent.code > 32 ? undefined : sent)),
  ],
  'a client without the state': [/does not serve the state/, ({ node }) => (node.stateOf = () => undefined)],
  'a client that returns wrong bytecode': [
    /did not return the bytecode/,
    ({ node }) => (node.codeOf = () => Uint8Array.of(1)),
  ],
  'a full disk': [/disk is full/, (world) => (world.hasFreeSpace = false)],
}
for (const [name, [reason, begin]] of Object.entries(FAILURES))
  test(`${name} stalls state sync with a reason, and sync resumes afterwards`, async () => {
    const world = new World(0)
    const healthy = { ...world.node, tamper: undefined }
    begin(world)
    const r1 = new Replica(world).start()
    await world.clock.advance(200_000)
    assert.equal(r1.problem?.kind, 'stalled')
    assert.match(r1.problem.reason, reason)
    Object.assign(world.node, healthy)
    world.hasFreeSpace = true
    await world.clock.advance(200_000)
    assert.deepEqual([r1.isWhole(), r1.problem], [true, undefined])
  })

test('state sync names and skips each peer that cannot serve it, and survives the loss of the one in use', async () => {
  const world = new World(0)
  const r1 = new Replica(world)
  const peers: Record<string, Partial<SnapNode>> = {
    'no snap': { capabilities: ['eth/68', 'eth/69'] },
    'other chain': { genesisHash: toHex(new Uint8Array(32).fill(9)) },
    liar: { stateOf: () => createChangingChain(createPrng(99)).first.served },
    dying: { tamper: (sent) => ((r1.share() ?? 0) > 0.1 ? { code: 1, data: Uint8Array.of(8) } : sent) },
  }
  r1.preferred = Object.entries(peers).map(([name, node]) => r1.peer(name, { ...world.node, ...node }))
  r1.start()
  await world.untilSynced(() => assert.equal(r1.problem, undefined))
  assert.deepEqual(r1.skipped, [
    'no snap: peer/no-snap',
    'other chain: peer/other-chain',
    'liar: chain/range-proof',
    'dying: peer/lost',
  ])
})

test('without a source, replicas say so at once, dial rarely, and use a source that appears later', async () => {
  const world = new World(0)
  let dials = 0
  Object.assign(world.node, { capabilities: ['eth/69'], onDial: () => dials++ })
  const r1 = new Replica(world).start()
  const r2 = new Replica(world).start(r1)
  await world.clock.advance(5_000)
  assert.deepEqual([r1.problem?.kind, r2.problem?.kind], ['no-source', 'no-source'])
  assert.match(r1.problem?.reason ?? '', /the client: Node\/v1 does not serve state: it offers eth\/69,/)
  await world.clock.advance(300_000)
  assert.deepEqual([dials, r1.skipped.length], [6, 1])
  world.node.capabilities = ['eth/69', 'snap/1']
  await world.clock.advance(200_000)
  assert.deepEqual([r1.isWhole(), r2.isWhole(), r1.problem, r2.problem], [true, true, undefined, undefined])
})

test('a dump completes a state sync that is under way, and other replicas copy the result', async () => {
  const world = new World(0, { finality: 4, kept: 20 })
  const r1 = new Replica(world).start()
  await world.blocks(10)
  assert.ok(!r1.isWhole() && (r1.share() ?? 0) > 0)
  world.node.capabilities = []
  world.node.tamper = () => ({ code: 1, data: Uint8Array.of(8) })
  const r2 = new Replica(world).start(r1)
  await r1.import(world.chain[3] as TestBlock)
  await world.untilSynced()
  assert.equal(r2.problem, undefined)
})

test('a replica discards a dump whose block has been reorged out', async () => {
  const world = new World(0, { finality: 1_000, kept: 1 })
  world.node.capabilities = []
  const r1 = new Replica(world)
  await world.blocks(3)
  await r1.import(world.chain[3] as TestBlock)
  world.reorg(3)
  r1.start()
  await world.blocks(3)
  assert.deepEqual([r1.share(), r1.preferred, r1.problem?.kind], [0, [], 'no-source'])
})

test('a join point is offered only at a finalized canonical block', async () => {
  const world = new World(0, { finality: 8, kept: 20 })
  const r1 = new Replica(world).start()
  await assert.rejects(r1.request('joinPoint', {}), /no join point yet/)
  await world.untilSynced()
  const offered = new Set<number>()
  for (let i = 0; i < 45; i++) {
    if (i % 15 === 3) world.reorg(7)
    await world.blocks(1)
    const response = await r1.request('joinPoint', {}).catch(() => undefined)
    if (response === undefined) continue
    const { header, joined } = decodeJoinPoint(response.point)
    assert.equal(header.hash, world.chain[header.number]?.header.hash)
    assert.ok(header.number <= world.finalized(), `block ${header.number} is finalized`)
    offered.add(joined.position)
  }
  assert.ok(offered.size > 1, 'a newer join point replaces the first')
})

test('after a fence, a replica serves no state from void frames although their blocks stay canonical', async () => {
  const world = new World(0, { finality: 8, kept: 20 })
  const r1 = new Replica(world).start()
  await world.untilSynced()
  await world.blocks(3)
  const voidFrom = world.chain.length - 6
  world.trust = { revision: 1, voidFrom }
  await world.blocks(12)
  await assert.rejects(r1.request('joinPoint', {}), /no join point/)
  await assert.rejects(r1.request('rows', { from: FIRST_ROW }), /dispute/)
  const block = { rlp: new Uint8Array(0), senders: [], chainConfig: '', revision: 2 }
  await assert.rejects(r1.request('prestate', block), /same fences/)
  const before = (number: number) =>
    inSnapshot(r1.store, (snapshot) =>
      stateBefore((world.chain[number] as TestBlock).header, snapshot, new Map()),
    )
  before(voidFrom)
  assert.throws(() => before(voidFrom + 1), /has not applied the parent/)
  assert.deepEqual(
    await createStateRequester(createStateServer(r1.store, r1.copy, { prove: 'root' }))('prestate', block),
    {
      rows: [],
    },
  )
})

test('a replica that starts later does not write its overlay to a full disk', async () => {
  const world = new World(0)
  const r1 = new Replica(world).start()
  await world.untilSynced()
  world.hasFreeSpace = false
  const r2 = new Replica(world).start(r1)
  await world.blocks(40)
  assert.deepEqual([r2.problem?.reason, r2.copy.bytes(OVERLAY)], ['a member: disk is full', 0])
})

test('the store check detects corrupt synced state and rejects an incomplete sync', async () => {
  const world = new World(0)
  const r1 = new Replica(world).start()
  assert.throws(() => r1.check(), { code: 'check/incomplete' })
  await world.clock.advance(200_000)
  r1.copy.write((tx) => {
    const { key, value } = tx.seek('storage', new Uint8Array(1)) ?? assert.fail()
    tx.put('storage', key.slice(), value.with(-1, (value.at(-1) as number) ^ 2))
  })
  assert.match(JSON.stringify(r1.check()), /differs.*the state root/)
  r1.copy.clear('code')
  assert.match(JSON.stringify(r1.check()), /differs.*the code of/)
})

test('the state server rejects malformed requests with a Fault', async () => {
  const { request } = new Replica(new World(0)).start()
  const wrong = new Uint8Array(600)
  await assert.rejects(request('range', { from: wrong }), { code: 'state-sync/malformed' })
  await assert.rejects(request('rows', { from: wrong }), { code: 'state-sync/malformed' })
  await assert.rejects(request('codes', { hashes: [wrong] }), { code: 'state-sync/malformed' })
  await assert.rejects(request('enode', {}), /check its address/)
})

type Corruption = (entries: readonly Entry[]) => readonly Entry[]
const [CONTRACT, NEVER_USED] = [keccak256(makeAddress(1)), makeAddress(99)]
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

/** Returns a world whose client responds quickly, and a replica that has a complete copy but no trie yet. */
async function synced(): Promise<{ world: World; r1: Replica }> {
  const world = new World(0, { finality: 2, kept: 100 })
  Object.assign(world.node, { pageSize: () => 200, delayMs: () => 50 })
  const r1 = new Replica(world).start()
  await world.clock.advance(3_000)
  assert.ok(r1.isWhole())
  return { world, r1 }
}

for (const [name, corruption] of Object.entries(CORRUPTIONS))
  test(`the trie's build finds ${name}, and repairs the copy in place for the replica and its peers`, async () => {
    const { world, r1 } = await synced()
    rewriteCopy(r1.copy, corruption)
    await r1.buildTrie().untilVerdict('wrongBase')
    await assert.rejects(r1.request('range', { from: FIRST_KEY }), /found its state to be wrong/)
    assert.deepEqual(r1.conditions, ['trie/mismatch'])
    await r1.untilVerdict('trusted')
    assert.deepEqual([r1.store.keepsTrie(), r1.conditions], [true, []])
    assert.ok(r1.warnings.includes('corrected wrong state') && !r1.warnings.join().includes('discarding'))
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
    const read = () => inSnapshot(r1.store, (snapshot) => snapshot.stateAt(0).code(hash))
    r1.copy.write((tx) => damage(tx, hash))
    assert.equal(read(), undefined)
    r1.buildTrie()
    await world.clock.advance(3_000)
    assert.deepEqual([r1.store.keepsTrie(), read()], [true, codeOf(toHex(hash))])
  })

test('a repair survives kills, reorgs and a lying node, and takes its proofs from another replica', async () => {
  const { world, r1 } = await synced()
  const r2 = new Replica(world).start(r1)
  r1.buildTrie()
  await world.clock.advance(3_000)
  rewriteCopy(r2.copy, CORRUPTIONS['a missing contract'] as Corruption)
  const liar = r2.peer('liar', {
    ...world.node,
    stateOf: () => createChangingChain(createPrng(99)).first.served,
  })
  const sources = [liar, r2.proofsOf(r1)]
  await r2.buildTrie(sources).untilVerdict('wrongBase')
  for (let i = 0; i < 4; i++) {
    world.reorg(Math.min(i, 2))
    await world.clock.advance(100 * i)
    r2.buildTrie(sources).compare()
  }
  await r2.untilVerdict('trusted')
  assert.ok(r2.warnings.includes('corrected wrong state') && !r2.warnings.join().includes('discarding'))
})

test('without proofs a replica copies the state again, but only once if its source is wrong itself', async () => {
  const { world, r1 } = await synced()
  const [unlucky, r2] = [new Replica(world).start(r1), new Replica(world)]
  await world.clock.advance(3_000)
  rewriteCopy(unlucky.copy, wrongSlot)
  unlucky.buildTrie([unlucky.proofsOf(r1)])
  await world.clock.advance(5_000)
  assert.ok(unlucky.store.keepsTrie() && unlucky.warnings.includes('discarding the copy of the state'))
  unlucky.compare()
  unlucky.stop()

  rewriteCopy(r1.copy, wrongSlot)
  world.replicas.delete(r1)
  const sources = [r2.proofsOf(r1)]
  r2.start(r1).buildTrie(sources)
  await world.clock.advance(120_000)
  assert.equal(r2.warnings.filter((message) => message.startsWith('discarding')).length, 1)
  assert.match(r2.warnings.join(), /cannot repair the copy/)
  r2.compare()
  sources.push(r2.peer('the client', world.node))
  await world.clock.advance(70_000)
  assert.ok(r2.store.keepsTrie())
})

test('a replica goes out of service if the wrong value came with a block', async () => {
  const { world, r1 } = await synced()
  const block = world.builder.next(world.builder.first)
  const { slots } = block.frame?.delta ?? assert.fail()
  slots.values.fill(0xab, 0, 32)
  world.chain.push(block)
  r1.follow()
  r1.buildTrie()
  await world.clock.advance(10_000)
  assert.deepEqual([r1.store.keepsTrie(), r1.conditions], [false, ['replica/wrong-state', 'trie/mismatch']])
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

class World {
  readonly clock = createVirtualClock()
  readonly replicas = new Set<Replica>()
  readonly prng
  readonly builder
  readonly chain: TestBlock[]
  readonly node: SnapNode
  readonly #finality: number
  hasFreeSpace = true
  trust: Partial<FeedState> = UNDISPUTED
  /** Counts requests for a state that the client had already pruned. */
  forgotten = 0

  constructor(seed: number, { finality, kept } = { finality: 2, kept: 8 }) {
    this.prng = createPrng(seed)
    this.builder = createChangingChain(this.prng.child('chain'))
    this.chain = [this.builder.first]
    this.#finality = finality
    this.node = {
      genesisHash: this.builder.identity.genesisHash,
      capabilities: ['eth/69', 'snap/1'],
      codeOf,
      stateOf: (root) => {
        const block = this.chain.slice(-kept).find(({ header }) => toHex(header.stateRoot) === root)
        if (block === undefined) this.forgotten++
        return block?.served
      },
      pageSize: () => this.prng.between(1, 6),
      delayMs: () => this.prng.between(1, BLOCK_MS),
    }
  }

  requireFreeSpace(): void {
    if (!this.hasFreeSpace) throw new Fault('state-sync/disk-low', 'disk is full')
  }

  finalized(head = this.chain.length - 1): number {
    return Math.max(0, head - this.#finality)
  }

  /** Replaces the newest `depth` blocks with a branch that is one block longer. */
  reorg(depth: number): void {
    const { length } = this.chain
    this.chain.length = Math.max(1, length - depth)
    while (this.chain.length <= length) this.chain.push(this.builder.next(this.chain.at(-1) as TestBlock))
    for (const replica of this.replicas) replica.follow()
  }

  async blocks(count: number): Promise<void> {
    for (let i = 0; i < count; i++) {
      this.reorg(0)
      await this.clock.advance(BLOCK_MS)
      this.compareAll()
    }
  }

  compareAll(): void {
    for (const replica of this.replicas) replica.compare()
  }

  async untilSynced(injectFault = (): void => {}): Promise<void> {
    while (![...this.replicas].every((replica) => replica.isWhole())) {
      assert.ok(this.chain.length < BLOCKS_MAX, 'the copy ends')
      injectFault()
      await this.blocks(1)
    }
    for (const replica of this.replicas) assert.partialDeepStrictEqual(replica.check(), { kind: 'equal' })
  }
}

class Replica {
  readonly warnings: string[] = []
  readonly copy: KeyValue
  readonly store
  readonly request
  readonly #world: World
  #running = new AbortController()
  #building = new AbortController()
  conditions: readonly string[] = []
  problem: SyncProblem | undefined
  /** Sources to try before the one that `start` chooses. */
  preferred: SourceCandidate[] = []
  readonly skipped: string[] = []
  readonly #log = {
    ...silent,
    error: (message: string) => void this.warnings.push(message),
    warn: (message: string, fields?: Fields) => {
      this.warnings.push(message)
      if (fields?.['source']) this.skipped.push(`${fields['source']}: ${fields['code']}`)
    },
  }

  constructor(
    world: World,
    {
      first = world.finalized(),
      copy = memoryKeyValue(),
    }: { first?: number | undefined; copy?: KeyValue } = {},
  ) {
    this.#world = world
    this.copy = copy
    this.store = openStore(memoryKeyValue(), { compress: stored, copy })
    const { header } = world.chain[first] as TestBlock
    this.store.initialise(world.builder.identity, { header, hashesBelow: new Uint8Array(0) })
    this.request = createStateRequester(
      createStateServer(this.store, copy, {
        prove: 'receipts',
        hasNoSource: () => this.problem?.kind === 'no-source',
      }),
    )
    world.replicas.add(this)
  }

  /** Kills the running syncer and starts a new one that syncs from the client or from `server`. */
  start(server?: Replica): this {
    this.#running.abort()
    const { signal } = (this.#running = new AbortController())
    const { store, copy } = this
    const deps = {
      store,
      clock: this.#world.clock,
      meter: createMeterRegistry(),
      sources: () => [
        ...this.preferred,
        server ? this.#member(server) : this.peer('the client', this.#world.node),
      ],
      // A kill can come between any two transactions, so reads must be correct there too.
      copy: { ...copy, clear: (table) => (copy.clear(table), this.#world.compareAll()) } satisfies KeyValue,
      log: this.#log,
      onProblem: (problem: SyncProblem | undefined) => (this.problem = problem),
      requireFreeSpace: () => this.#world.requireFreeSpace(),
    }
    void runStateSyncer({ joinEveryMs: BLOCK_MS }, deps, signal).catch((error: unknown) => {
      if (!signal.aborted) throw error
    })
    return this
  }

  stop(): void {
    this.#running.abort()
    this.#building.abort()
  }

  /** Kills the running trie builder and starts a new one. */
  buildTrie(sources: SourceCandidate<ProofSource>[] = [this.peer('the client', this.#world.node)]): this {
    this.#building.abort()
    const { signal } = (this.#building = new AbortController())
    const { store } = this
    if (store.trieStatus().kind === 'none') store.rebuildTrie()
    const deps: TrieBuilderDeps = {
      store,
      commit: (change) => store.commit(change) > 0,
      canWrite: () => true,
      sources: () =>
        sources.map(({ name, open }) => ({
          name,
          open: (until) => this.#world.clock.sleep(100, until).then(() => open(until)),
        })),
      requireFreeSpace: () => this.#world.requireFreeSpace(),
      sharedStatus: { setTrieConditions: (codes) => (this.conditions = codes), setTrieSecondsLeft() {} },
      condition: { set() {} },
      clock: this.#world.clock,
      log: this.#log,
      meter: createMeterRegistry(),
    }
    void runTrieBuilder({ syncDutyCyclePercent: 10, mayFindState: true }, deps, signal).catch(
      (error: unknown) => {
        if (!signal.aborted) throw error
      },
    )
    return this
  }

  /** Adds a block every second, and checks all reads from the first mismatch on. */
  async untilVerdict(wanted: RepairMarker['verdict']): Promise<void> {
    for (let ticks = 1; this.#verdict() !== wanted; ticks++) {
      assert.ok(ticks < 1_000, `the verdict becomes ${wanted}`)
      if (wanted === 'trusted' && ticks % 20 === 0) await this.#world.blocks(1)
      else await this.#world.clock.advance(50)
    }
    this.compare()
  }

  #verdict(): RepairMarker['verdict'] {
    return inSnapshot(this.store, (snapshot) => snapshot.repairMarker().verdict)
  }

  proofsOf(server: Replica): SourceCandidate<ProofSource> {
    const { node, clock } = this.#world
    return {
      name: 'a member',
      open: async (signal) =>
        memberProofSource('a member', (name, request) =>
          clock.sleep(node.delayMs(), signal).then(() => server.request(name, request)),
        ),
    }
  }

  peer(name: string, node: SnapNode): SourceCandidate<Source & ProofSource> {
    const { clock } = this.#world
    const open = async (signal: AbortSignal) => {
      const deps = { clock, dialer: snapDialer(node, clock), chain: withSyncedState(this.store, ownChain) }
      const request = await dialSnap(parseEnode(ENODE), deps, signal)
      return clientSource(name, request, () => withSyncedState(this.store, blockToRead))
    }
    return { name, open }
  }

  #member(server: Replica): SourceCandidate {
    const { node, clock } = this.#world
    const open: SourceCandidate['open'] = async (signal) => {
      const later = () => clock.sleep(node.delayMs(), signal)
      return memberSource(
        'a member',
        (name, request) => later().then(() => server.request(name, request)),
        this,
      )
    }
    return { name: 'a member', open }
  }

  /** Verifies a dump of `block` and offers it to the syncer, as `drover state import` does. */
  async import(block: TestBlock): Promise<void> {
    const staging = memoryKeyValue()
    const state = await stageDump(dumpOf(textsOf(rowsOf(block))), { staging, onProgress() {} })
    markVerified(staging, refOf(findDumpBlock(this.store, state, undefined)))
    const dump = { exists: () => true, open: () => staging, remove: () => (this.preferred = []) }
    this.preferred = [importSource(dump, { store: this.store, clock: this.#world.clock })]
  }

  follow(to = this.#world.chain.length - 1): void {
    const { chain } = this.#world
    this.store.commit((writer) => {
      while (writer.head().hash !== chain[writer.head().number]?.header.hash) writer.undo()
      for (const { frame } of chain.slice(writer.head().number + 1, to + 1))
        writer.apply(frame ?? assert.fail())
      const finalized = refOf((chain[this.#world.finalized(to)] as TestBlock).header)
      writer.setFinality({ finalized, safe: finalized, verified: finalized })
      const machine = encodeState({
        state: { ...this.#world.trust, producers: new Map() } as FeedState,
        side: [],
      })
      writer.setMachine(
        to + 1,
        encodeFeedProgress({ decidedAt: to, lastDigest: new Uint8Array(32), machine }),
      )
    })
  }

  share(): number | undefined {
    return inSnapshot(this.store, (snapshot) => {
      const mark = snapshot.stateSyncMarker()
      return mark && fractionBelow(mark.next)
    })
  }

  isWhole(): boolean {
    return this.share() === 1 && this.#verdict() === 'trusted'
  }

  check() {
    const parts = { scratch: memoryKeyValue, onProgress() {} }
    return inSnapshot(this.store, (snapshot) => checkSyncedState(snapshot, this.copy, parts))
  }

  /** Checks the replica's state at the head and at its oldest block. */
  compare(): void {
    const isWhole = this.isWhole()
    inSnapshot(this.store, (snapshot) => {
      for (const number of [snapshot.historyFrom, snapshot.heads.head.number]) {
        const expected = valuesOf(viewOf(this.#world.chain[number] as TestBlock))
        for (const [i, value] of valuesOf(snapshot.stateAt(number)).entries())
          if (isWhole || value !== Lookup.missing)
            assert.equal(value, expected[i], `key ${i} at block ${number}`)
      }
    })
  }
}

function valuesOf(view: Pick<StateView, 'account' | 'slot'>): (string | Lookup)[] {
  const out = new Uint8Array(ACCOUNT_BYTES)
  const shown = (found: Lookup, length: number) => (found === Lookup.found ? toHex(out, 0, length) : found)
  return KEYS.flatMap(({ address, slots }) => [
    shown(view.account(address, out), ACCOUNT_BYTES),
    ...slots.map((slot) => shown(view.slot(address, slot, out), 32)),
  ])
}
