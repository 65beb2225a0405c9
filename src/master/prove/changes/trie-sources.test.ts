/** Compares random states through a simulated node. test/e2e/geth/adversarial does so with a real geth. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'
import { deltaFromDiffs } from '#ethereum/chain/delta/state-diff.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { serveTrie } from '#ethereum/chain/proof/testing/served-trie.ts'
import { decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { slotLeaf } from '#ethereum/chain/trie/state-trie.ts'
import { parseEnode } from '#ethereum/devp2p/enode.ts'
import { ENODE, type SnapNode, snapDialer } from '#ethereum/devp2p/testing/snap-node.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault, toFaultCode } from '#base/lib/fault.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { TimeSlices } from '#base/io/time-slices.ts'
import { inlineWorkers } from '#base/io/workers.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { assertIpcMethod } from '#master/client/ipc-allowlist.ts'
import type { BlockWithParent, ChangeSource } from './change-source.ts'
import {
  createNodeCache,
  type DiffLimits,
  diffStates,
  type MissingNode,
  type NodeSource,
  pathOf,
} from './diff-states.ts'
import { createTrieSources, createTrieTasks, type TrieSourceDeps } from './trie-sources.ts'
import '#test/support/wasm.ts'

interface Account {
  readonly balance: number
  readonly code: Uint8Array
  /** By hashed key. */
  readonly slots: ReadonlyMap<Hex, number>
}
/** By hashed address. */
type State = ReadonlyMap<Hex, Account>

const NEVER = new AbortController().signal
const NOTHING: Uint8Array = new Uint8Array(0)
const hashOf = (key: Hex): Hex => toHex(keccak256(fromHex(key)))

/** Half of the new keys differ from another in one bit, so there are extensions, and nodes shorter than a hash. */
function mutate<T>(from: ReadonlyMap<Hex, T>, prng: Prng, change: (old?: T) => T): Map<Hex, T> {
  const to = new Map(from)
  for (const [key, value] of from)
    if (prng.chance(0.15)) to.delete(key)
    else if (prng.chance(0.2)) to.set(key, change(value))
  for (let added = prng.between(0, 4); added > 0; added--) {
    const near = to.size > 0 && prng.chance(0.5) ? fromHex(prng.pick([...to.keys()])) : prng.bytes(32)
    const at = prng.pick([0, 1, 15, 31])
    to.set(toHex(near.with(at, (near[at] as number) ^ (1 << prng.between(0, 7)))), change())
  }
  return to
}

function nextState(state: State, prng: Prng): State {
  return mutate(state, prng, (old) => ({
    balance: old && prng.chance(0.5) ? old.balance : prng.between(0, 9),
    code: old && prng.chance(0.7) ? old.code : prng.pick([NOTHING, Uint8Array.of(1), prng.bytes(9)]),
    slots: mutate(old?.slots ?? new Map<Hex, number>(), prng, () => prng.between(1, 300)),
  }))
}

function serve(state: State, extraFields: readonly RlpItem[] = []) {
  const storageOf = ({ slots }: Account) =>
    serveTrie(
      [...slots].map(([key, value]) => ({ key: fromHex(key), value: slotLeaf(word(value)) ?? NOTHING })),
    )
  const storages = new Map([...state].map(([hash, account]) => [hash, storageOf(account)]))
  const leafOf = (hash: Hex) => {
    const account = state.get(hash)
    const storageRoot = storages.get(hash)?.root ?? NOTHING
    return (
      account && {
        nonce: NOTHING,
        balance: rlpOf(account.balance),
        storageRoot,
        codeHash: keccak256(account.code),
      }
    )
  }
  const accounts = serveTrie(
    [...state.keys()].map((hash) => ({
      key: fromHex(hash),
      value: encodeRlp([...Object.values(leafOf(hash) ?? {}), ...extraFields]),
    })),
  )
  return { state, accounts, storages, leafOf }
}
type Served = ReturnType<typeof serve>

function word(value = 0): Uint8Array {
  return bigintTo(BigInt(value), 32)
}

/** The reference: it lists every key of both states. */
function expectedChanges(before: Served, after: Served) {
  const keysOf = (...maps: (ReadonlyMap<Hex, unknown> | undefined)[]) => [
    ...new Set(maps.flatMap((map) => [...(map?.keys() ?? [])])),
  ]
  return deltaFromDiffs(
    keysOf(before.state, after.state).map((hash) => {
      const old = before.state.get(hash)
      const now = after.state.get(hash)
      const slots = keysOf(old?.slots, now?.slots).map((slot) => ({
        hash: fromHex(slot),
        before: word(old?.slots.get(slot)),
        after: word(now?.slots.get(slot)),
      }))
      return {
        hash: fromHex(hash),
        before: before.leafOf(hash),
        after: after.leafOf(hash),
        code: now?.code,
        slots,
      }
    }),
  )
}

/** A node with a block and its parent. */
class World {
  readonly clock = createVirtualClock()
  readonly calls: string[] = []
  readonly connections: AbortSignal[] = []
  readonly served: readonly [Served, Served]
  readonly block: BlockWithParent
  readonly node: SnapNode
  readonly methods: Record<string, (...params: never[]) => unknown>

  constructor(before: Served, after: Served) {
    this.served = [before, after]
    const headerOf = ({ accounts: { root } }: Served, number: number) => {
      const rlp = encodeRlp([root])
      const fields = { number, timestamp: number, stateRoot: root, beneficiary: new Uint8Array(20) }
      return { ...fields, rlp, hash: toHex(keccak256(rlp)) } as Header
    }
    const parent = headerOf(before, 1)
    const header = headerOf(after, 2)
    this.block = { parent, header, body: { ommers: [], transactions: [{} as never] } }
    this.node = {
      genesisHash: toHex(word(1)),
      capabilities: ['eth/69', 'snap/1'],
      onDial: (_, signal) => this.connections.push(signal),
      stateOf: (root) => this.served.find(({ accounts }) => toHex(accounts.root) === root),
      codeOf: (hash) => [...after.state.values()].find(({ code }) => toHex(keccak256(code)) === hash)?.code,
      pageSize: () => 3,
      delayMs: () => 0,
    }
    this.methods = {
      admin_nodeInfo: () => ({ enode: ENODE }),
      eth_getCode: (address: Hex) => toHex(after.state.get(hashOf(address))?.code ?? NOTHING),
      eth_getProof(address: Hex, slots: Hex[], at: { blockHash: Hex }) {
        const { accounts, storages } = at.blockHash === header.hash ? after : before
        const proofOf = (trie: Served['accounts'] | undefined, key: Hex) =>
          trie?.proof(fromHex(hashOf(key))).map((node) => toHex(node))
        const storageProof = slots.map((slot) => ({ proof: proofOf(storages.get(hashOf(address)), slot) }))
        return { accountProof: proofOf(accounts, address), storageProof, codeHash: toHex(word()) }
      },
    }
  }

  sources(peer: 'with a peer' | 'without a peer', workers?: TrieSourceDeps['workers']) {
    const request: ExecutionClient['request'] = async (method, params) => {
      assertIpcMethod(method)
      this.calls.push(method)
      const result = this.methods[method]?.(...(params as never[]))
      return result === undefined ? { error: { code: -32601, message: 'method not found' } } : { result }
    }
    const call: ExecutionClient['call'] = async (method, params) => {
      const outcome = await request(method, params)
      if ('error' in outcome) throw new Fault('master/client-error', `rejected ${method}`)
      return outcome.result
    }
    const { clock } = this
    const options = { dialer: snapDialer(this.node, clock), clientHost: '127.0.0.1' }
    const deps = { clock, workers, log: silent, peer: peer === 'with a peer' ? options : undefined }
    return createTrieSources({ request, call, connected: () => true, run: async () => {} }, deps, NEVER)
  }

  /** Returns `plain` or `hashed` if the source finds the right changes, or else why they are unavailable. */
  async fetch(source: ChangeSource, waitMs = 0): Promise<string> {
    const fetching = source.fetch(this.block, NEVER)
    await this.clock.advance(waitMs)
    const found = await fetching
    assert.ok(found !== 'gap' && !('claims' in found))
    if ('unavailable' in found) return found.unavailable
    const expected = expectedChanges(...this.served)
    assert.deepEqual([deltaHash(found.delta), found.before], [deltaHash(expected.delta), expected.before])
    return found.delta.preimages === undefined ? 'hashed' : 'plain'
  }
}

function diff(roots: readonly [Uint8Array, Uint8Array], source: NodeSource, more: object = {}) {
  const slices = new TimeSlices(createVirtualClock(), NEVER)
  return diffStates(
    { before: roots[0], after: roots[1] },
    { source, slices, cache: createNodeCache(), ...more },
  )
}

/** Serves exactly the nodes that are requested, and records them. */
function exactSource(
  served: Readonly<Record<'before' | 'after', Served>>,
  requested: MissingNode[] = [],
): NodeSource {
  return {
    nodes(missing, received) {
      requested.push(...missing)
      return received.add(
        missing.map((node) => {
          const { accounts, storages } = served[node.side]
          const path = Uint8Array.from(pathOf(node).slice(2), (digit) => Number.parseInt(digit, 16))
          return (node.owner ? storages.get(toHex(node.owner)) : accounts)?.nodeAt(path) ?? NOTHING
        }),
      )
    },
    codes: (_, received) => received.add([...served.after.state.values()].map(({ code }) => code)),
  }
}

test('diffStates finds the changes between random states, and needs only the paths to them', async () => {
  const prng = createPrng('diff')
  const cache = createNodeCache()
  const counts = { before: 0, after: 0, cleared: 0 }
  let before = serve(new Map())
  for (let block = 0; block < 40; block++) {
    const after = serve(nextState(before.state, prng))
    const requested: MissingNode[] = []
    const source = exactSource({ before, after }, requested)
    const found = await diff([before.accounts.root, after.accounts.root], source, { cache })
    const changes = deltaFromDiffs(found)
    assert.deepEqual(changes, expectedChanges(before, after), `block ${block}`)
    for (const node of requested) {
      const owner = found.find(({ hash }) => node.owner && toHex(hash) === toHex(node.owner))
      assert.ok(node.owner === undefined || owner?.after, 'the storage of a deleted account is not read')
      assert.ok((owner?.slots ?? found).some(({ hash }) => toHex(hash).startsWith(pathOf(node))))
      counts[node.side]++
    }
    counts.cleared += changes.delta.cleared.length
    before = after
  }
  assert.ok(counts.cleared > 0)
  assert.ok(counts.before < counts.after / 10, 'the cache has the nodes of the parent')
})

/** A token and its holder change, among many accounts and slots that do not. */
const TOKEN = `0x${'a1'.repeat(20)}` as const
const HOLDER = `0x${'b2'.repeat(20)}` as const
const SLOT = `0x${'c3'.repeat(32)}` as const
function transfer(holder: Hex = HOLDER): [Served, Served] {
  // Each key has a neighbour that shares eight nibbles with it, so that no other key's proof reaches its leaf.
  const withNeighbour = <T>(key: Hex, value: T, other: T): [Hex, T][] => [
    [hashOf(key), value],
    [`${hashOf(key).slice(0, 10)}${'5'.repeat(56)}` as Hex, other],
  ]
  const plain: Account = { balance: 1, code: NOTHING, slots: new Map() }
  const stateOf = (step: number): State =>
    new Map([
      ...withNeighbour(holder, { ...plain, balance: step }, plain),
      ...withNeighbour(
        TOKEN,
        { balance: 0, code: word(step), slots: new Map(withNeighbour(SLOT, step, 9)) },
        plain,
      ),
    ])
  return [serve(stateOf(1)), serve(stateOf(2))]
}
const TRANSFER = transfer()
const TOUCHED = { [TOKEN]: { storage: { [SLOT]: toHex(word(1)) } }, [HOLDER]: {} }

test('walk finds the same changes on several workers, and spreads large tries over all of them', async () => {
  for (const count of [2, 3, 4]) {
    const prng = createPrng(`workers ${count}`)
    const randomMap = <T>(size: number, value: (i: number) => T) =>
      new Map(Array.from({ length: size }, (_, i) => [toHex(prng.bytes(32)), value(i)]))
    const slotsOf = (i: number) => randomMap(i % 20 === 0 ? 150 : i % 3, () => prng.between(1, 300))
    const state = randomMap(120, (i): Account => ({ balance: 1, code: NOTHING, slots: slotsOf(i) }))
    const next = new Map([
      ...nextState(state, prng),
      ...randomMap(1, () => ({ balance: 0, code: word(), slots: slotsOf(0) })),
    ])
    const world = new World(serve(state), serve(next))

    // Give each worker its own cache, and clone what is sent to it, as between threads.
    const lanes = Array.from({ length: count }, () => inlineWorkers(createTrieTasks(world.clock)))
    const comparisons = lanes.map(() => 0)
    const run: (typeof lanes)[number]['run'] = (name, input, options) => {
      const lane = options?.lane ?? 0
      if (name === 'compareSubtrees') comparisons[lane] = (comparisons[lane] ?? 0) + 1
      return (lanes[lane] ?? assert.fail()).run(name, structuredClone(input), options).then(structuredClone)
    }

    const { walk } = world.sources('with a peer', { count: () => count, useThreads() {}, run })
    assert.equal(await world.fetch(walk), 'hashed')
    // Each worker has a part of the state trie and of the large storage tries, and one has the root too.
    assert.deepEqual(
      comparisons.toSorted((a, b) => a - b),
      [...Array(count - 1).fill(2), 3],
    )
  }
})

test('diffStates stops at each of its limits', async () => {
  const [before, after] = TRANSFER
  const ample: DiffLimits = { pairsMax: 1_000, bytesMax: 1_000_000, roundsMax: 100 }
  const run = (limits: DiffLimits) =>
    diff([before.accounts.root, after.accounts.root], exactSource({ before, after }), { limits })
  await run(ample)
  for (const name of Object.keys(ample))
    await assert.rejects(run({ ...ample, [name]: 2 }), { code: 'master/changes-too-large' }, name)
})

test('diffStates throws only Faults for a state root that commits to damaged nodes', async () => {
  const prng = createPrng('damaged')
  const nodes = TRANSFER[0].accounts.proof(fromHex(hashOf(TOKEN)))
  const samples = [
    ...nodes,
    encodeRlp([NOTHING, NOTHING]),
    encodeRlp([Uint8Array.of(0x20, ...word(1)), word(2)]),
  ]
  for (let i = 0; i < 300; i++) {
    const sample = prng.pick(samples)
    const node = prng.chance(0.3)
      ? sample.slice(0, prng.between(0, sample.length))
      : sample.with(prng.between(0, Math.min(40, sample.length - 1)), prng.between(0, 255))
    const source: NodeSource = {
      nodes: (_, received) => received.add([node, ...nodes]),
      codes: async () => {},
    }
    await assert.rejects(diff([serve(new Map()).accounts.root, keccak256(node)], source), Fault)
  }
})

test('walk finds the changes between random states although responses are cut short', async () => {
  const prng = createPrng('walk')
  let before = serve(nextState(nextState(new Map(), prng), prng))
  for (let block = 0; block < 8; block++) {
    const world = new World(before, serve(nextState(before.state, prng)))
    world.node.pageSize = () => prng.between(1, 4)
    assert.match(await world.fetch(world.sources('with a peer').walk), /^(hashed|plain)$/)
    before = world.served[1]
  }
})

const REFUSALS: Record<string, [RegExp, (world: World) => unknown]> = {
  'has no admin API': [
    /does not serve admin_nodeInfo.*over IPC/,
    ({ methods }) => delete methods['admin_nodeInfo'],
  ],
  'has no snap/1': [
    /offers eth\/69, snap\/2.*snap server/,
    ({ node }) => (node.capabilities = ['eth/69', 'snap/2']),
  ],
  'is full and admits nobody': [
    /no free peer slot.*let the master call admin_addTrustedPeer/,
    ({ node }) => (node.tamper = () => ({ code: 1, data: encodeRlp([rlpOf(4)]) })),
  ],
  'does not respond': [/timed out.*firewall/, ({ node }) => (node.tamper = () => undefined)],
  'responds too slowly': [/did not arrive within/, ({ node }) => (node.delayMs = () => 25_000)],
  'has pruned the state': [
    /did not return the root of the state trie/,
    ({ node }) => (node.stateOf = () => undefined),
  ],
  'serves the parent state for the block': [
    /did not return the root of the state trie after/,
    ({ node }) => (node.stateOf = () => TRANSFER[0]),
  ],
  'serves other code': [/did not return the code/, ({ node }) => (node.codeOf = () => word(3))],
}
for (const [name, [reason, arrange]] of Object.entries(REFUSALS))
  test(`walk is unavailable if the node ${name}`, async () => {
    const world = new World(...TRANSFER)
    arrange(world)
    assert.match(await world.fetch(world.sources('with a peer').walk, 61_000), reason)
  })

test('walk refuses accounts with further fields', async () => {
  const world = new World(TRANSFER[0], serve(TRANSFER[1].state, [rlpOf(1)]))
  assert.match(
    await world.fetch(world.sources('with a peer').walk),
    /accounts are not supported: one has 5 fields/,
  )
})

test('walk dials when it is needed, redials a node that has restarted, and closes an idle connection', async () => {
  const world = new World(...TRANSFER)
  const { walk } = world.sources('with a peer')
  assert.deepEqual([world.calls, world.connections], [[], []])
  assert.deepEqual(await Promise.all([world.fetch(walk), walk.fetch(world.block, NEVER).then(() => 1)]), [
    'hashed',
    1,
  ])
  world.node.tamper = (message) =>
    world.connections.length === 1 ? { code: 1, data: encodeRlp([rlpOf(8)]) } : message
  assert.equal(await world.fetch(walk), 'hashed')
  const open = () => world.connections.map(({ aborted }) => !aborted)
  assert.deepEqual(open(), [false, true])
  await world.clock.advance(120_000)
  assert.deepEqual(open(), [false, false])
  assert.equal(await world.fetch(walk), 'hashed')
})

test('walk gets into a full node that accepts one connection in 30 s, without dialling for every block', async () => {
  const world = new World(...TRANSFER)
  let isTrusted = false
  let throttledUntilMs = 0
  world.methods['admin_addTrustedPeer'] = () => (isTrusted = true)
  world.node.tamper = (message) => (isTrusted ? message : { code: 1, data: encodeRlp([rlpOf(4)]) })
  let dials = 0
  const onDial = () => {
    dials++
    if (world.clock.nowMs() < throttledUntilMs) throw new Fault('peer/lost', 'closed by peer')
    throttledUntilMs = world.clock.nowMs() + 30_000
  }
  Object.assign(world.node, { onDial })
  const { walk } = world.sources('with a peer')
  while ((await world.fetch(walk, 500)) !== 'hashed') assert.ok(world.clock.nowMs() < 40_000)
  assert.ok(dials <= 10, `${dials} dials`)
})

for (const method of ['admin_addTrustedPeer', 'admin_addPeer'])
  test(`walk gets into a full node that admits a complete enode with ${method}`, async () => {
    const world = new World(...TRANSFER)
    let isAdmitted = false
    world.methods[method] = (enode: string) => (isAdmitted = parseEnode(enode).port > 0)
    world.node.tamper = (message) => (isAdmitted ? message : { code: 1, data: encodeRlp([rlpOf(4)]) })

    assert.equal(await world.fetch(world.sources('with a peer').walk), 'hashed')
    assert.equal(world.calls.includes('admin_addPeer'), method === 'admin_addPeer')
  })

test('walk gets past a filter of recent addresses by being trusted, or else names the filter', async () => {
  const world = new World(...TRANSFER)
  const trustedHosts = new Set<string>()
  const onDial = () => {
    if (!trustedHosts.has('10.0.0.7'))
      throw new Fault('peer/lost', 'closed by peer', { localHost: '10.0.0.7' })
  }
  Object.assign(world.node, { onDial })
  assert.match(await world.fetch(world.sources('with a peer').walk), /closed by peer.*FilterPeersByRecentIp/)

  world.methods['admin_addTrustedPeer'] = (enode: string) => trustedHosts.add(parseEnode(enode).host)
  assert.equal(await world.fetch(world.sources('with a peer').walk), 'hashed')
})

const HINTS: Record<string, World['methods']> = {
  'the prestate tracer': { debug_traceBlockByHash: () => [{ result: { pre: {}, post: TOUCHED } }] },
  'a state diff': { trace_replayBlockTransactions: () => [{ stateDiff: TOUCHED }] },
  'the keys that transactions read': {
    debug_traceBlockByHash: (_, { tracerConfig }: { tracerConfig: object }) => [
      { result: 'diffMode' in tracerConfig ? {} : TOUCHED },
    ],
  },
  logs: {
    eth_getBlockReceipts: () => [
      { logs: [{ address: TOKEN, topics: [SLOT, toHex(word()).slice(0, 26) + HOLDER.slice(2)] }] },
    ],
  },
  'a witness': { debug_executionWitness: () => ({ keys: [TOKEN, SLOT, HOLDER] }) },
  'a tracer and the chain config': {
    debug_traceBlockByHash: () => [{ result: { pre: { [TOKEN]: TOUCHED[TOKEN] } } }],
    admin_nodeInfo: () => ({
      config: { bor: { blockAlloc: { 2: { [HOLDER.slice(2).toUpperCase()]: {} } } } },
    }),
  },
  'a tracer and the modified accounts': {
    debug_traceBlockByHash: () => [
      null,
      { error: 'timeout' },
      { result: { post: { [TOKEN]: TOUCHED[TOKEN], x: 1 } } },
    ],
    debug_getModifiedAccountsByHash: () => [HOLDER],
  },
}
for (const [name, methods] of Object.entries(HINTS))
  test(`hints prove a block with the keys from ${name}`, async () => {
    const world = new World(...TRANSFER)
    Object.assign(world.methods, methods)
    assert.equal(await world.fetch(world.sources('without a peer').hints), 'plain')
  })

test("hints trace the events of a state sync as calls, and read withdrawals from the block's JSON", async () => {
  const world = new World(...TRANSFER)
  const raw = Uint8Array.of(0x7f, ...encodeRlp([[rlpOf(9), fromHex(TOKEN), Uint8Array.of(5), word()]]))
  Object.assign(world.block.body, { transactions: [decodeTransaction(raw)] })
  Object.assign(world.block.header, { withdrawalsRoot: word(1) })
  const data = `0x26c53bea${[9, 64, 1].map((value) => toHex(word(value)).slice(2)).join('')}${'05'.padEnd(64, '0')}`
  Object.assign(world.methods, {
    debug_traceCall: (call: { to: Hex; data: Hex }) =>
      call.to === TOKEN && call.data === data ? { [TOKEN]: TOUCHED[TOKEN] } : {},
    eth_getBlockByHash: () => ({ withdrawals: [{ address: HOLDER }] }),
  })
  assert.equal(await world.fetch(world.sources('without a peer').hints), 'plain')
})

test('walk has more than a minute for a block whose nodes keep arriving', async () => {
  const world = new World(...TRANSFER)
  world.node.delayMs = () => 25_000
  // Further nodes in each response stand in for a large block.
  world.node.tamper = (message) => {
    const [id, nodes] = decodeRlp(message.data) as RlpItem[]
    if (message.code < 34 || !Array.isArray(nodes)) return message
    return { ...message, data: encodeRlp([id ?? [], [...nodes, ...Array(5_000).fill(NOTHING)]]) }
  }
  assert.equal(await world.fetch(world.sources('with a peer').walk, 600_000), 'hashed')
})

test('hints know the system accounts and the keys of recent blocks, and then ask for nothing more', async () => {
  const world = new World(...transfer(`0x42${'0'.repeat(36)}1b`))
  world.methods['debug_traceBlockByHash'] = () => [{ result: { pre: { [TOKEN]: TOUCHED[TOKEN] } } }]
  const { hints } = world.sources('with a peer')
  assert.equal(await world.fetch(hints), 'plain')
  world.methods['debug_traceBlockByHash'] = () => []
  assert.equal(await world.fetch(hints), 'plain')
  assert.deepEqual(new Set(world.calls), new Set(['debug_traceBlockByHash', 'eth_getProof', 'eth_getCode']))
})

test('hints notice each key that the tracer hides, and the peer supplies what is missing', async () => {
  const hidden = [{ [TOKEN]: TOUCHED[TOKEN] }, { [HOLDER]: {} }, { [TOKEN]: {}, [HOLDER]: {} }]
  for (const post of hidden) {
    const world = new World(...TRANSFER)
    world.methods['debug_traceBlockByHash'] = () => [{ result: { post } }]
    assert.match(
      await world.fetch(world.sources('without a peer').hints),
      /^no hint names a key below the trie node/,
    )
    assert.equal(await world.fetch(world.sources('with a peer').hints), 'hashed')
  }
})

test('hints go on after a call that is too heavy, but not without the node', async () => {
  const world = new World(...TRANSFER)
  const failWith = (code: string) => () => {
    throw new Fault(toFaultCode(code), code)
  }
  Object.assign(world.methods, HINTS['a witness'], {
    debug_traceBlockByHash: failWith('master/client-timeout'),
  })
  assert.equal(await world.fetch(world.sources('without a peer').hints), 'plain')
  world.methods['eth_getProof'] = failWith('master/client-timeout')
  assert.equal(await world.fetch(world.sources('without a peer').hints), 'master/client-timeout')
  world.methods['eth_getProof'] = failWith('master/client-lost')
  await assert.rejects(world.sources('without a peer').hints.fetch(world.block, NEVER), {
    code: 'master/client-lost',
  })
})
