/**
 * Runs state syncers against a growing chain in virtual time. After every block, each key of each replica
 * must be either missing or correct. SEEDS=100 runs more seeds.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { reading } from '#base/io/storage/key-value.ts'
import { readSyncMarker } from '#store/base-state/sync-marker.ts'
import { FIRST_KEY } from '#store/base-state/entries.ts'
import { decodeJoinPoint } from '#store/base-state/join-point.ts'
import { FIRST_ROW, OVERLAY } from '#store/base-state/local-layer.ts'
import { Tag } from '#store/rows/rows.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { RoundTrip } from '#cluster/net/round-trip.ts'
import { Failover } from './failover.ts'
import { memberSource } from './member-source.ts'
import { fetchAccounts } from './snap/pages.ts'
import { parseEnode } from '#ethereum/devp2p/enode.ts'
import { requireSnap } from '#ethereum/devp2p/peer.ts'
import { createChangingChain, type TestBlock } from './testing/changing-chain.ts'
import { ENODE, type SnapNode, snapDialer } from '#ethereum/devp2p/testing/snap-node.ts'
import { BLOCK_MS, Replica, World } from './testing/world.ts'

const SEEDS = Array.from({ length: Number(process.env['SEEDS'] ?? 2) }, (_, i) => i)

for (const seed of SEEDS) {
  test(`state sync reaches the head's state root through kills, reorgs and pruned states (${seed})`, async () => {
    const world = new World(seed, { finality: 8, kept: 10 })
    const r1 = new Replica(world)
    const r2 = new Replica(world)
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
    assert.ok(world.forgotten > 0, 'the node forgot a state that was being read')
    assert.deepEqual([...r1.warnings, ...r2.warnings], [], 'no copy began again')
  })

  test(`a node that alters its responses delays state sync but cannot corrupt it (${seed})`, async () => {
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

  test(`state that is copied while blocks clear storage is exact, also when it is passed on (${seed})`, async () => {
    const world = new World(seed, { finality: 4, clearChance: 0.04 })
    let older: Replica | undefined
    for (let generation = 0; generation < 3; generation++) {
      older = new Replica(world).start(older)
      await world.untilSynced(() => world.prng.chance(0.2) && world.reorg(world.prng.between(1, 4)))
      await world.blocks(10)
    }
    assert.ok(world.chain.some(({ frame }) => frame?.delta.cleared.length))
  })
}

test('state sync discards the changes from one replica if it resumes from another that started later', async () => {
  const world = new World(0, { clearChance: 0.01 })
  const early = new Replica(world).start()
  await world.untilSynced()
  // Only the early replica has the slots that were written since a clearing as rows.
  while (world.chain.filter(({ frame }) => frame?.delta.cleared.length).length < 6) await world.blocks(1)
  await world.blocks(10)
  const late = new Replica(world).start(early)
  await world.untilSynced()
  await world.blocks(5)
  const resumed = new Replica(world)
  let pages = 0
  const onlyMarkers = (async (name, request) => {
    if (name !== 'rows') return early.request(name, request)
    if (pages++ > 0) throw new Fault('net/lost', 'the replica has stopped')
    const { rows, ...page } = await early.request('rows', { from: FIRST_ROW })
    const markers = rows.filter(({ key }) => key[0] === Tag.cleared)
    return { ...page, rows: markers, next: rows[markers.length]?.key }
  }) as typeof early.request
  resumed.preferred = [{ name: 'early', open: async () => memberSource('early', onlyMarkers, resumed) }]
  resumed.start(late)
  await world.untilSynced()
  assert.ok(pages > 1)
})

for (const percent of [10, 100])
  test(`state sync pipelines its requests, stores ranges meanwhile, and keeps the node busy for ${percent} % of the time`, async () => {
    const world = new World(0)
    const { clock, node } = world
    const load = { busyMs: 0, untilMs: 0, queuedMax: 0, writes: 0, overlapped: 0 }
    node.delayMs = () => {
      const ms = world.prng.between(1, 100)
      load.busyMs += ms
      load.untilMs = Math.max(load.untilMs, clock.nowMs()) + ms // like geth, it serves a peer in order
      return load.untilMs - clock.nowMs()
    }
    let queued = 0
    node.onRequest = () => (load.queuedMax = Math.max(load.queuedMax, ++queued))
    node.tamper = (response) => ((queued = Math.max(0, queued - 1)), response)
    const kv = memoryKeyValue()
    const write: typeof kv.write = (...args) => {
      load.writes++
      if (queued > 0) load.overlapped++
      return kv.write(...args)
    }
    const r1 = Object.assign(new Replica(world, { copy: { ...kv, write } }), {
      dutyCyclePercent: percent,
    }).start()
    await clock.advance(200_000)
    assert.deepEqual([r1.isWhole(), load.queuedMax], [true, 2])
    assert.ok(load.overlapped > load.writes / 3, JSON.stringify(load))
    assert.ok(Math.abs((100 * load.busyMs) / load.untilMs - percent) < 1, JSON.stringify(load))
  })

test('pipelined requests do not time out while they wait for each other', async () => {
  const world = new World(0)
  const { clock, node } = world
  let untilMs = 0
  let dials = 0
  node.delayMs = () => (untilMs = Math.max(untilMs, clock.nowMs()) + 20_000) - clock.nowMs()
  node.tamper = (message) => ((dials += Number(message.code === 0)), message)
  Object.assign(new Replica(world), { dutyCyclePercent: 100 }).start()
  await clock.advance(400_000)
  assert.equal(dials, 1)
})

test('state sync names accounts with extra fields as the reason why it cannot copy a chain', async () => {
  const none = new Uint8Array(0)
  const { header } = createChangingChain(createPrng(0)).first
  const page = [[[new Uint8Array(32), [none, none, none, none, [none]]]], []]
  await assert.rejects(
    fetchAccounts(async () => page, header, FIRST_KEY),
    /accounts are not supported: one has 5 fields/,
  )
})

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
  "BNB Smart Chain's UpgradeStatus": { capabilities: ['bsc/2', 'eth/68', 'snap/1'], upgradesStatus: true },
  'further fields in its Status': { keepsDifficulty: true, extraStatus: [Uint8Array.of(7), []] },
}
for (const [name, handshake] of Object.entries(HANDSHAKES))
  test(`state sync completes the handshake with a peer that has ${name}`, async () => {
    const world = new World(0)
    Object.assign(world.node, handshake)
    const r1 = new Replica(world).start()
    await world.clock.advance(5_000)
    assert.ok((r1.share() ?? 0) > 0)
  })

test('requireSnap reports whether state can be synced from a peer', async () => {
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
    const checking = requireSnap(parseEnode(ENODE), deps, new AbortController().signal)
    const refusal = { code: 'peer/no-snap', detail: { capabilities: capabilities.join(', ') } }
    await (servesState ? checking : assert.rejects(checking, refusal))
  }
})

const FAILURES: Record<string, [RegExp, (world: World) => void]> = {
  'a node at its peer limit': [
    /too many peers/,
    ({ node }) => (node.tamper = () => ({ code: 1, data: encodeRlp([Uint8Array.of(4)]) })),
  ],
  'an unresponsive node': [
    /timed out/,
    ({ node }) => (node.tamper = (sent) => (sent.code > 32 ? undefined : sent)),
  ],
  'a node without the state': [/does not serve the state/, ({ node }) => (node.stateOf = () => undefined)],
  'a node that returns wrong bytecode': [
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
  assert.match(r1.problem?.reason ?? '', /the node: Node\/v1 does not serve state: it offers eth\/69,/)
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

test('a replica gives its changes to no other replica and no master once masters differ about a block', async () => {
  const world = new World(0, { finality: 8, kept: 20 })
  const r1 = new Replica(world).start()
  await world.untilSynced()
  await world.blocks(3)
  await r1.request('rows', { from: FIRST_ROW })
  const block = (world.chain[1] as TestBlock).header
  world.mismatch = {
    block: { number: block.number, hash: block.hash },
    producer: 'm2',
    level: 'root',
    against: 'm1',
    levelAgainst: 'root',
  }
  await world.blocks(1)
  await assert.rejects(r1.request('rows', { from: FIRST_ROW }), /masters differ/)
  const prestate = await r1.request('prestate', { rlp: new Uint8Array(), senders: [], chainConfig: '' })
  assert.deepEqual(prestate.rows, [])
})

test('a replica that starts later does not write its overlay to a full disk', async () => {
  const world = new World(0)
  const r1 = new Replica(world).start()
  await world.untilSynced()
  world.hasFreeSpace = false
  const r2 = new Replica(world).start(r1)
  await world.blocks(40)
  assert.deepEqual([r2.problem?.reason, r2.copy.bytes(OVERLAY)], ['disk is full', 0])
})

test("a copy of mainnet's state starts only if it fits, and claims what remains", async () => {
  const world = new World(0)
  const genesisHash = '0xd4e56740f876aef8c010b86a40d5f56745a118d0906a34e69aec8c0db1cb8fa3'
  for (const one of [world.builder.identity, world.node]) Object.assign(one, { genesisHash })
  let spareBytes = 131e9
  const claims: number[] = []
  world.space.hold = (bytes) => void claims.push(bytes)
  world.space.check = (bytes) => {
    if (bytes > spareBytes) throw new Fault('store/disk-low', 'it does not fit')
  }
  const r1 = new Replica(world).start()
  await world.clock.advance(200_000)
  assert.deepEqual([r1.problem, claims], [{ kind: 'stalled', reason: 'it does not fit' }, []])
  spareBytes = 132e9
  await world.clock.advance(200_000)
  assert.deepEqual([r1.isWhole(), r1.problem, claims.at(-1)], [true, undefined, 0])
  assert.ok(claims.some((bytes) => bytes > 0 && bytes < spareBytes))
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

test('a download moves to a nearer source, unless that is about as near or has failed', () => {
  const at = (roundTripMs: number) => {
    const roundTrip = new RoundTrip()
    roundTrip.add(roundTripMs)
    return { name: `at ${roundTripMs} ms`, roundTrip, open: () => assert.fail() }
  }
  const far = at(80)
  const near = at(3)
  const nearest = at(1)
  const sources = () => [far, near, nearest]
  const failover = new Failover({ sources, onProblem() {}, clock: createVirtualClock(), log: silent })
  assert.deepEqual([failover.hasBetterThan(far), failover.hasBetterThan(near)], [true, false])
  for (const source of [near, nearest]) failover.failed(new Fault('net/lost', 'lost'), source)
  assert.equal(failover.hasBetterThan(far), false)
})

test("a copy of unknown size stops once its samples show that it cannot fit, and a master's counts the trie", async () => {
  const refused: number[] = []
  for (const needsTrie of [false, true]) {
    const world = new World(0)
    let spareBytes = 0
    world.space.check = world.space.hold = (bytes) => {
      if (bytes > spareBytes) throw new Fault('store/disk-low', `${bytes}`)
    }
    const r1 = Object.assign(new Replica(world), { needsTrie }).start()
    await world.clock.advance(200_000)
    assert.deepEqual([r1.isWhole(), r1.problem?.kind], [false, 'stalled'])
    refused.push(Number(r1.problem?.reason))
    spareBytes = 1e6
    await world.clock.advance(200_000)
    assert.ok(r1.isWhole())
  }
  assert.ok(Number(refused[1]) > 3 * Number(refused[0]))
})

test('the import of a trie waits while the disk is below the floor', async () => {
  const world = new World(0)
  const r1 = new Replica(world)
  let hasResumed = false
  r1.importTrie = async (pace) => {
    world.hasFreeSpace = false
    await pace()
    hasResumed = true
  }
  r1.start()
  await world.untilSynced()
  r1.buildTrie()
  await world.clock.advance(5_000)
  assert.deepEqual([hasResumed, r1.conditions], [false, ['trie/stalled']])
  world.hasFreeSpace = true
  await world.clock.advance(5_000)
  assert.deepEqual([hasResumed, r1.conditions], [true, []])
})
