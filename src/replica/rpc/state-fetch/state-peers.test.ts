/** Serves requests from a replica without state whose peers supply it, and compares them with a complete replica's. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import '#test/support/wasm.ts'
import type { ChannelMessage } from '#base/io/channel.ts'
import { silent } from '#base/io/logger.ts'
import { mailboxPair } from '#base/io/testing/mailbox-pair.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { bigintTo, fromHex, fromUtf8, type Hex, joinParts, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { encodeState, type FeedState } from '#cluster/feed/fork-choice/machine-state.ts'
import {
  createStateRequester,
  createStateResponder,
  type ValuesRequest,
} from '#cluster/link/codec/state-sync.ts'
import type { Exchange } from '#cluster/net/exchange.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { dropInstances } from '#ethereum/revm/evm.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { createTestHandler } from '#replica/testing/test-handler.ts'
import {
  CANCELLED_BYTES,
  type ComputeJob,
  type ComputeJobResult,
  createCancelFlag,
} from '#replica/rpc/compute/compute-messages.ts'
import { createComputeQueue } from '#replica/rpc/compute/compute-queue.ts'
import { startComputeWorker } from '#replica/rpc/compute/compute-worker.ts'
import { createOffload } from '#replica/rpc/compute/offload.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { createStateSupplierFactory } from '#replica/rpc/trace-state/state-supplier.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { createRevisionReader, withInvalidation } from '#replica/rpc/view/revision.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { openBaseStore } from '#store/base-state/base.ts'
import type { BaseMarker } from '#store/chunks/base-marker.ts'
import type { FeedCursor } from '#store/identity.ts'
import { openStore } from '#store/open-store.ts'
import { encodeFeedProgress } from '#store/progress/feed-progress.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { type Store, withView } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { ColdDisk } from '#test/support/cold-disk.ts'
import { CODE_BYTES_MAX, createKeyServer } from './key-server.ts'
import { KeySuppliers, POLL_INTERVAL_MS, SILENT_MS_MAX } from './key-suppliers.ts'
import { type MissingKeys, PEER_KEYS_MAX } from './missing-keys.ts'
import { createPeerSupplierFactory, UNPAID_ROUNDS } from './peer-supplier.ts'
import { createStateFetcher } from './state-fetcher.ts'
import { BEHIND, PEER_TIMEOUT_MS, PROBE_INTERVAL_MS, StatePeers } from './state-peers.ts'

const OPTIONS = { ...REPLICA_DEFAULTS, clientVersion: 'test' }
const BLOCKS = 12
const SLOTS = 1_000
const HOLDERS = 100
const LARGE_CODE_BYTES = 24_000
const word = (n: number): Uint8Array => bigintTo(BigInt(n), 32)
const quantity = (n: number): Hex => `0x${n.toString(16)}`
const holder = (i: number): Uint8Array => makeAddress(0x1000 + i)

/** Each takes a count `n` as its calldata. Slot `i` of each holds `i + 1`. */
const CONTRACTS = {
  /** Returns the sum of slots 1 to n. */
  sum: '0x5f5f355b80548201915060019003806003575f5260205260206020f3',
  /** Follows n slots, each of which names the next. */
  list: '0x5f5f355b9054906001900380600357505f5260205ff3',
  /** Returns the total code size of holders 1 to n. */
  codes: '0x5f5f355b80611000013b8201915060019003806003575f5260205260206020f3',
  /** Like `sum`, but block 8 clears its storage. */
  cleared: '0x5f5f355b80548201915060019003806003575f5260205260206020f300',
}
type Contract = keyof typeof CONTRACTS
const NAMES = Object.keys(CONTRACTS) as Contract[]
const addressOf = (name: Contract): Uint8Array => makeAddress(0x100 + NAMES.indexOf(name))
const inputOf = (name: Contract, n: number) => ({ to: toHex(addressOf(name)), data: toHex(word(n)) })

const accounts = [
  ...NAMES.map((name) => ({ address: addressOf(name), code: fromHex(CONTRACTS[name] as Hex) })),
  ...Array.from({ length: HOLDERS + 1 }, (_, i) => ({
    address: holder(i),
    code: new Uint8Array(LARGE_CODE_BYTES + i),
  })),
].map(({ address, code }, i) => ({
  address,
  code,
  after: { nonce: 1n, balance: 10n ** 18n + BigInt(i), codeHash: keccak256(code) },
}))
const chain = createChainBuilder({
  accounts,
  codes: accounts.map(({ code }) => ({ hash: keccak256(code), code })),
  slots: NAMES.flatMap((name) =>
    Array.from({ length: SLOTS }, (_, i) => ({ address: addressOf(name), key: word(i), value: word(i + 1) })),
  ),
})
/** Each block changes a slot and the balances of three holders, whose code it does not carry. */
const nextBlock = (i: number, more: Parameters<typeof chain.next>[0] = {}): Frame =>
  chain.next({
    slots: [{ address: addressOf('sum'), key: word(2 + (i % 7)), value: word(1_000 + i) }],
    accounts: accounts
      .slice(NAMES.length + 3 * i, NAMES.length + 3 * i + 3)
      .map(({ address, after }) => ({ address, after: { ...after, balance: 7_000n } })),
    cleared: i === 7 ? [addressOf('cleared')] : [],
    ...more,
  })
const frames = Array.from({ length: BLOCKS }, (_, i) => nextBlock(i))
const sibling = nextBlock(BLOCKS + 1, { parent: frames.at(-2) as Frame, extra: 'sibling' })

function completeStore(applied: readonly Frame[] = frames, disk?: ColdDisk): Store {
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  for (const frame of applied) store.commit((writer) => writer.apply(frame))
  return disk ? openStore(disk.mount(kv), { compress: stored }) : store
}
const complete = completeStore()

function partialStore(applied = frames, base = openBaseStore(memoryKeyValue()), joined?: FeedCursor): Store {
  const store = openStore(memoryKeyValue(), { compress: stored, base })
  const start = { header: chain.genesis.header, hashesBelow: new Uint8Array(0), ...(joined && { joined }) }
  store.initialise(chain.identity, start)
  for (const [i, frame] of applied.entries()) {
    const before = withView(complete, (view) => valuesBefore(frame.delta, view.stateAt(i)))
    store.commit((writer) => writer.apply({ ...frame, before }))
  }
  return store
}

function readyStatus() {
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  return sharedStatus
}

const serve = (store: Pick<Store, 'view'> = complete, sharedStatus = readyStatus()): Exchange =>
  createStateResponder(createKeyServer(store, sharedStatus))

type Call = readonly [method: string, ...params: unknown[]]
const call = (name: Contract, n: number): Call => ['eth_call', inputOf(name, n), 'latest']

/** A replica with a compute worker. Without `exchanges` it is complete, and otherwise it has those peers. */
function replica(exchanges?: Exchange[], applied = frames, joined?: FeedCursor, baseKv = memoryKeyValue()) {
  dropInstances()
  const base = openBaseStore(baseKv)
  const store = exchanges ? partialStore(applied, base, joined) : complete
  const sharedStatus = readyStatus()
  const timers = createVirtualClock()
  const counts = { node: 0, peer: 0, units: 0 }
  const errors: unknown[] = []
  const log = { ...silent, error: (...logged: unknown[]) => void errors.push(logged) }
  const { signal } = new AbortController()
  const suppliers = new KeySuppliers({
    base,
    connect: async (address) =>
      createStateRequester((bytes) => (exchanges?.[Number(address)] ?? lost)(bytes)),
    hasPeer: sharedStatus.hasStatePeer,
    clock: timers,
    log,
    signal,
  })
  suppliers.listed(Object.keys(exchanges ?? []))
  const peers = new StatePeers({
    onSupplied: (address, stateId) => suppliers.supplied(address, stateId),
    connect: async (address) =>
      createStateRequester((bytes) => (counts.peer++, (exchanges?.[Number(address)] ?? lost)(bytes))),
    onChange: sharedStatus.setHasStatePeer,
    clock: timers,
    random: { unit: () => 0 },
    log,
    signal,
  })
  peers.update(Object.keys(exchanges ?? []))
  const atNode: (readonly unknown[])[] = []
  const request = async (_: string, params: readonly unknown[]): Promise<undefined> => {
    counts.node++
    atNode.push(params)
  }
  const fetcher = createStateFetcher({ base, request, log, kept: { add() {} } })
  const fromNode = createStateSupplierFactory({ request, fetcher, clock: timers })
  const missed = (keys: MissingKeys): void => (peers.isAvailable ? undefined : fetcher.enqueue(keys))
  const clock = { ...timers, sleep: () => nextTurn() }
  const deps = {
    sharedStatus,
    config: chain.genesis.config,
    clock,
    log,
    meter: createMeterRegistry(),
    missed,
  }
  const queue = createComputeQueue(OPTIONS, {
    ...deps,
    onWorkers: sharedStatus.setComputeThreads,
    supply: createPeerSupplierFactory({ peers, fetcher, fromNode, clock }),
  })
  const [box, workerEnd] = mailboxPair<ComputeJob, ComputeJobResult>()
  const cancelled = createCancelFlag(new SharedArrayBuffer(CANCELLED_BYTES))
  queue.addWorker({ box, cancelled, kill: () => assert.fail() })
  startComputeWorker(OPTIONS, { ...deps, openStore: () => store, cancelled, queue: workerEnd })
  const [ours, theirs] = mailboxPair<ChannelMessage>()
  queue.addRpcThread(ours)
  const handler = createTestHandler(OPTIONS, {
    ...deps,
    store,
    offload: createOffload(theirs),
    nextTurn: setImmediate,
  })
  /** Returns the response, or the reason for which the call is forwarded. */
  const send = async ([method, ...params]: Call): Promise<string> => {
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
    const response = await handler.handle(body, { signal, onFetch: (units) => (counts.units += units) })
    const [item] = 'items' in response ? response.items : []
    assert.deepEqual(errors, [])
    assert.ok(item !== undefined && (!item.usedClient || counts.node > 0 || !peers.isAvailable))
    if (item.kind === 'forward') return item.reason
    if ('json' in item) return item.json
    return 'parts' in item ? fromUtf8(joinParts(item.parts)) : item.kind
  }
  /** Sends a batch as a gateway does, and returns how many of its calls are handed over. */
  const handedOver = async (...calls: Call[]): Promise<number> => {
    const body = calls.map(([method, ...params], id) => ({ jsonrpc: '2.0', id, method, params }))
    const head = withView(store, servedHeadOf)
    const response = await handler.handle(utf8(JSON.stringify(body)), { signal, head })
    assert.ok('items' in response)
    return response.items.filter((item) => item.kind === 'forward' && item.reason === 'missing_state').length
  }
  return { send, handedOver, counts, atNode, timers, peers, suppliers, base, meter: deps.meter }
}

function servedHeadOf({ heads }: StoreView): HeadContext {
  return { ...heads, position: 0 }
}

/** One example of each way in which a method reads state. */
function drawCalls(random: Prng): Call[] {
  const block = (): string => random.pick(['latest', quantity(random.between(1, BLOCKS))])
  const input = () => inputOf(random.pick(NAMES), random.pick([1, 3, 40]))
  const account = (): Hex => toHex(holder(random.between(0, 2 * HOLDERS)))
  const slot = (): Hex => toHex(word(random.between(0, 12)))
  return [
    ...['eth_call', 'eth_estimateGas', 'eth_createAccessList'].map((name): Call => [name, input(), block()]),
    ['eth_call', input(), block(), { [input().to]: { stateDiff: { [slot()]: slot() } } }],
    ['eth_callMany', [{ transactions: [input(), input()] }], { blockNumber: block() }],
    ['eth_fillTransaction', { ...input(), from: toHex(holder(40)), nonce: '0x1', gasPrice: '0x7' }],
    ['debug_traceCall', input(), block(), { tracer: random.pick(['callTracer', 'prestateTracer']) }],
    ['trace_call', input(), ['trace', 'stateDiff'], block()],
    ['trace_callMany', [input(), input()].map((one) => [one, ['trace']]), block()],
    ...['Balance', 'TransactionCount', 'Code'].map((what): Call => [`eth_get${what}`, account(), block()]),
    ['eth_getAccountInfo', account(), block()],
    ['eth_getStorageAt', input().to, slot(), block()],
    ['eth_getStorageValues', { [input().to]: [slot(), slot()] }, block()],
  ]
}

test('drawn calls get the responses of a complete replica, and none reaches the node', async () => {
  const reference = replica()
  for (let seed = 0; seed < 8; seed++) {
    const random = createPrng(seed)
    const disk = new ColdDisk()
    const { send, counts } = replica([serve(seed % 2 ? complete : completeStore(frames, disk))])
    disk.evict(random, 0.5, ['accounts', 'storage', 'code'])
    const calls = drawCalls(random)
    const expected = await Promise.all(calls.map(reference.send))
    for (const text of expected) assert.match(text, /^[^{]*\{[^{]*"result":[^n]/)
    assert.deepEqual(await Promise.all(calls.map(send)), expected, `seed ${seed}`)
    const requests = counts.peer
    assert.deepEqual(await Promise.all(calls.map(send)), expected, `seed ${seed}, cached`)
    assert.deepEqual([counts.node, counts.peer, disk.counts.blockingReads], [0, requests, 0], `seed ${seed}`)
  }
})

for (const [name, request, requestsMax, unitsMin] of [
  ['1,000 slots', call('sum', SLOTS), 2, 15],
  ['an estimate', ['eth_estimateGas', inputOf('sum', SLOTS)], 2, 15],
  ['more slots than one request has', call('sum', PEER_KEYS_MAX + 100), 3, 32],
  ['more code than one response has', call('codes', HOLDERS), 3, 8],
] as const)
  test(`the keys of ${name} travel in batches, and count against the caller`, async () => {
    assert.ok(HOLDERS * LARGE_CODE_BYTES > CODE_BYTES_MAX)
    const { send, counts } = replica([serve()])
    assert.equal(await send(request), await replica().send(request))
    assert.ok(counts.peer <= requestsMax && counts.units >= unitsMin, JSON.stringify(counts))
  })

test('a call that needs too many rounds is forwarded without asking the node, and its keys are kept', async () => {
  const { send, counts } = replica([serve()])
  const roundsMax = replicaRpcLimits.peerFetchRoundsMax.value
  const request = call('list', roundsMax + 10)
  assert.deepEqual([await send(request), counts.peer, counts.node], ['missing_state', roundsMax, 0])
  assert.equal(await send(request), await replica().send(request))
})

test('a call counts as a miss if it fetches from a peer or is passed on, and otherwise as a hit', async () => {
  for (const [{ send, meter }, calls, expected] of [
    [replica([serve()]), 3, /"hit"\} 2\n.*"miss"\} 1\n/],
    [replica([]), 1, /"hit"\} 0\n.*"miss"\} 1\n/],
  ] as const) {
    for (let i = 0; i < calls; i++) await send(call('sum', 20))
    assert.match(meter.render(), new RegExp(`partial_state_calls_total.*${expected.source}`))
  }
})

test('a replica that has just started at the head serves calls before its first block, if it has rules', async () => {
  const expected = await replica().send(['eth_call', inputOf('sum', 9), '0x0'])
  assert.equal(await replica([serve()], []).send(call('sum', 9)), expected)
  const start = refOf(chain.genesis.header)
  const machine = encodeFeedProgress({ decidedAt: 0, lastDigest: word(0), machine: new Uint8Array(0) })
  const joined = {
    position: 0,
    machine,
    finality: { safe: start, finalized: start },
    side: [],
  }
  assert.equal(
    await replica([serve()], [], { ...joined, isWithoutRules: true }).send(call('sum', 9)),
    'no_rules',
  )
})

const altered = (change: Partial<StoreView>): Pick<Store, 'view'> => ({
  view: () => ({ ...complete.view(), ...change }),
})
const withStatus = (change: Partial<ReturnType<typeof readyStatus>>) => ({ ...readyStatus(), ...change })
const lost: Exchange = () => Promise.reject(new Fault('net/lost', 'lost'))
const MISMATCH = encodeFeedProgress({
  decidedAt: 0,
  lastDigest: new Uint8Array(32),
  machine: encodeState({ state: { mismatch: {}, producers: new Map() } as FeedState, side: [] }),
})
/** Responds as release 0.4.0 does. */
const withoutStateId = createStateResponder({
  values: async (request) => ({
    ...(await createStateRequester(serve())('values', request)),
    stateId: undefined,
  }),
})
const SNAPSHOT = { block: refOf(chain.genesis.header) } as BaseMarker

for (const [name, exchange] of Object.entries<Exchange>({
  'has no full state': serve(partialStore()),
  'is still restoring a snapshot': serve(altered({ hasPartialState: true, baseMarker: () => SNAPSHOT })),
  'stores only the index': serve(altered({ holds: 'index' })),
  'is catching up': serve(complete, withStatus({ isReady: () => false })),
  'does not match the state root': serve(complete, withStatus({ conditions: () => ['trie/mismatch'] })),
  'repairs its state': serve(
    altered({ repairMarker: () => ({ verdict: 'trusted', attempts: 1, copyNumberMin: 0 }) }),
  ),
  'has read that masters differ': serve(altered({ machine: () => MISMATCH })),
  'follows another feed': serve(altered({ identity: () => ({ ...chain.identity, feed: 'other' }) })),
  'has an older release': createStateResponder({}),
  'sends a malformed value': createStateResponder({
    values: () => ({ head: 0, values: [new Uint8Array(5)], codes: [], stateId: '' }),
  }),
  'has not verified its state': serve(altered({ isVerified: () => false })),
  'has a release that does not verify its state': withoutStateId,
  'is gone': lost,
}))
  test(`a peer that ${name} leaves the keys to the next one, or to the node if there is none`, async () => {
    const withNext = replica([exchange, serve()])
    assert.equal(await withNext.send(call('sum', 9)), await replica().send(call('sum', 9)))
    assert.deepEqual([withNext.counts.node, withNext.counts.peer], [0, 3])
    const alone = replica([exchange])
    await alone.send(call('sum', 9))
    assert.deepEqual([await alone.send(call('sum', 9)), alone.counts.node], ['missing_state', 1])
  })

test('a replica has no values for a block that is not its own, or whose state it lacks', async () => {
  const block = refOf((frames.at(-1) as Frame).block.header)
  const request: ValuesRequest = { feed: chain.identity.feed, block, keys: [holder(1)] }
  const count = async (store: Pick<Store, 'view'>): Promise<number> =>
    (await createStateRequester(serve(store))('values', request)).values.length
  assert.equal(await count(complete), 1)
  for (const store of [
    completeStore(frames.slice(0, -1)),
    completeStore([...frames.slice(0, -1), sibling]),
    altered({ isInGap: () => true }),
    altered({ historyFrom: block.number + 1 }),
    altered({ catchingUpTo: block.number }),
  ])
    assert.equal(await count(store), 0)
  for (const keys of [[new Uint8Array(21)], Array.from({ length: PEER_KEYS_MAX + 1 }, () => holder(1))])
    await assert.rejects(createStateRequester(serve())('values', { ...request, keys }), /wrong length/)
})

for (const [name, applied] of Object.entries({
  'a block behind': frames.slice(0, -1),
  'ten blocks behind': frames.slice(0, -10),
  'on another branch': [...frames.slice(0, -1), sibling],
}))
  test(`a peer that is ${name} supplies the keys at an earlier block`, async () => {
    const { send, counts } = replica([serve(completeStore(applied))])
    for (const request of [call('sum', 40), call('codes', 40), call('cleared', 3)])
      assert.equal(await send(request), await replica().send(request))
    assert.equal(counts.node, 0)
  })

test('a call waits for a peer that has not reached the base state, but not for long', async () => {
  const late = completeStore(frames.slice(0, -1))
  const block = refOf((frames.at(-1) as Frame).block.header)
  const wanted = { first: block.hash, feed: chain.identity.feed, blocks: [block], keys: [toHex(holder(1))] }
  const { peers, timers } = replica([serve(late)])
  const given = peers.fetch(wanted, undefined)
  await timers.advance(BEHIND.waitMs + PROBE_INTERVAL_MS + BEHIND.pollMs)
  assert.deepEqual([await given, peers.isAvailable], [undefined, false])
  const other = replica([serve(late)])
  const awaited = other.peers.fetch(wanted, undefined)
  await other.timers.advance(BEHIND.waitMs / 2)
  late.commit((writer) => writer.apply(frames.at(-1) as Frame))
  await Promise.all([other.timers.advance(BEHIND.pollMs), timers.advance(PROBE_INTERVAL_MS)])
  assert.deepEqual([(await awaited)?.length, peers.isAvailable], [2, true])
})

test('a silent peer is given up, and is used again once it responds to a probe', async () => {
  const exchanges: Exchange[] = [() => new Promise(() => {})]
  const { send, counts, timers } = replica(exchanges)
  const first = send(call('sum', 9))
  while (counts.peer === 0) await nextTurn()
  await timers.advance(PEER_TIMEOUT_MS.last)
  assert.deepEqual([await first, counts.node], ['missing_state', 0])
  exchanges[0] = serve()
  await timers.advance(PROBE_INTERVAL_MS)
  assert.deepEqual([await send(call('sum', 9)), counts.node], [await replica().send(call('sum', 9)), 0])
})

test('a peer that has restarted is dialled again without a call to the node', async () => {
  const exchanges = [serve()]
  const { send, counts } = replica(exchanges)
  await send(call('sum', 9))
  exchanges[0] = (bytes) => ((exchanges[0] = serve()), lost(bytes))
  assert.deepEqual([await send(call('list', 3)), counts.node], [await replica().send(call('list', 3)), 0])
})

/** How long a stalled replica delays a request at the gateway. */
const STALL_MS = 400

const slotRead = (i: number): Call => ['eth_getStorageAt', toHex(addressOf('list')), toHex(word(i)), 'latest']

test("a gateway's call is handed over at its first miss, and its keys are fetched when it comes again", async () => {
  const { handedOver, counts } = replica([serve()])
  assert.deepEqual([await handedOver(call('list', 20)), counts.peer], [1, 0])
  assert.deepEqual([await handedOver(call('list', 20)), counts.peer], [0, 21])
  assert.deepEqual([await handedOver(call('list', 20)), counts.peer], [0, 21])
})

test('a trace is handed over like any other call', async () => {
  const { handedOver, counts } = replica([serve()])
  const trace: Call = ['debug_traceCall', call('list', 200)[1], 'latest', { tracer: 'callTracer' }]
  assert.equal(await handedOver(trace), 1)
  assert.ok(counts.peer < 100, `${counts.peer} rounds`)
})

test('trace_* is not handed over, but fetches at its first miss', async () => {
  const { handedOver, counts } = replica([serve()])
  assert.equal(await handedOver(['trace_call', call('list', 20)[1], ['trace'], 'latest']), 0)
  assert.ok(counts.peer > 20, `${counts.peer} rounds`)
})

test('keys that are each read twice cost the peers no more than the budget', async () => {
  const { handedOver, counts } = replica([serve()])
  for (let i = 0; i < UNPAID_ROUNDS.burst + 50; i++) await handedOver(slotRead(i), slotRead(i))
  assert.equal(counts.peer, UNPAID_ROUNDS.burst)
})

test('a batch stops fetching after its time, and hands the rest over', async () => {
  const slow: Exchange = async (bytes) => {
    await stage.timers.advance(60)
    return serve()(bytes)
  }
  const stage = replica([slow])
  const batch = Array.from({ length: 500 }, (_, i) => slotRead(Math.floor(i / 2)))
  const rounds = Math.floor(replicaRpcLimits.requestFetchTimeMaxMs.value / 60)
  assert.deepEqual([await stage.handedOver(...batch), stage.counts.peer], [500 - rounds, rounds + 1])
})

test("the last peer's silence delays a gateway's call only for the request's time", async () => {
  const { handedOver, counts, timers } = replica([() => new Promise(() => {})])
  const batch = handedOver(slotRead(1), slotRead(1))
  while (counts.peer === 0) await nextTurn()
  await timers.advance(STALL_MS)
  assert.equal(await batch, 2)
})

test('a frozen peer delays a call only briefly if there is another', async () => {
  const { send, counts, timers } = replica([() => new Promise(() => {}), serve()])
  const first = send(call('sum', 9))
  while (counts.peer === 0) await nextTurn()
  await timers.advance(STALL_MS)
  assert.equal(await first, await replica().send(call('sum', 9)))
})

test('without a peer, all keys of a call are requested together, once it has missed them twice', async () => {
  const exchanges = [serve()]
  const { send, atNode, peers } = replica(exchanges)
  await send(call('list', 1))
  await send(call('sum', 1))
  peers.update([])

  assert.deepEqual([await send(call('sum', 30)), atNode], ['missing_state', []])
  await send(call('sum', 30))
  const slots = atNode.flatMap(([, keys]) => keys as Hex[])
  assert.ok(atNode.length <= 2 && slots.length >= 20, JSON.stringify(atNode))
})

/** Creates a peer whose store has a wrong balance for one holder, until `repair` is called. */
function wrongPeer() {
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  for (const frame of frames) store.commit((writer) => writer.apply(frame))

  const flip = (): void =>
    kv.write((tx) => {
      const row = tx.get('accounts', keccak256(holder(HOLDERS)))?.slice() ?? assert.fail()
      tx.put('accounts', keccak256(holder(HOLDERS)), row.with(-1, Number(row.at(-1)) ^ 1))
    })
  flip()

  const exchange = serve({ view: () => openStore(kv, { compress: stored }).view() })
  const distrust = () => store.commit((writer) => writer.repair({ verdict: 'wrongBase', attempts: 1 }))
  const repair = (): void => {
    distrust()
    flip()
    store.commit((writer) => writer.repair({ verdict: 'trusted', attempts: 0 }))
  }
  return { exchange, distrust, repair }
}
const BALANCE: Call = ['eth_getBalance', toHex(holder(HOLDERS)), 'latest']

for (const event of ['distrust', 'repair'] as const)
  test(`a key from a peer is dropped after a mismatch there, also if the poll sees only its ${event}`, async () => {
    const right = await replica().send(BALANCE)
    const peer = wrongPeer()
    const { send, timers, peers } = replica([peer.exchange, serve()])
    const wrong = await send(BALANCE)
    assert.notEqual(wrong, right)

    await timers.advance(10 * POLL_INTERVAL_MS)
    assert.equal(await send(BALANCE), wrong)

    peer[event]()
    await timers.advance(POLL_INTERVAL_MS)
    assert.deepEqual([await send(BALANCE), peers.isAvailable], [right, true])
  })

test('a drop of the keys clears the cached results, which include replayed transactions', () => {
  const base = openBaseStore(memoryKeyValue())
  const store = partialStore(frames, base)
  const revisionOf = createRevisionReader({ forksRevision: () => 0 })
  const cacheAt = withInvalidation(createResultCache(10_000, createMeterRegistry()), revisionOf)
  const cachedAfterCommit = (value: number) => {
    store.commit(() => {})
    return withView(store, (view) => cacheAt(view).get('step', () => Uint8Array.of(value))?.[0])
  }
  assert.deepEqual([cachedAfterCommit(1), cachedAfterCommit(2)], [1, 1])

  base.drop()
  assert.deepEqual([cachedAfterCommit(3), cachedAfterCommit(4)], [3, 3])
})

test('keys from a peer do not survive a restart, because that peer may have found a mismatch meanwhile', async () => {
  const kv = memoryKeyValue()
  await replica([wrongPeer().exchange], frames, undefined, kv).send(BALANCE)
  assert.equal(await replica([], frames, undefined, kv).send(BALANCE), 'missing_state')
})

test('keys outlast a short silence of their supplier, and a long one only while there is no other peer', async () => {
  for (const hasOther of [true, false]) {
    const exchanges = [serve()]
    const { send, timers, peers, base } = replica(exchanges)
    await send(BALANCE)
    exchanges[0] = lost
    peers.update(hasOther ? ['1'] : [])

    await timers.advance(SILENT_MS_MAX[hasOther ? 'withPeer' : 'alone'] - POLL_INTERVAL_MS)
    assert.equal(base.isEmpty(), false)
    await timers.advance(POLL_INTERVAL_MS)
    assert.equal(base.isEmpty(), true)
  }
})

test('keys of unknown origin stay until a peer has checked its state', async () => {
  for (const [exchanges, isDropped] of [
    [[], false],
    [[serve(altered({ isVerified: () => false }))], false],
    [[serve()], true],
    [
      [serve(altered({ repairMarker: () => ({ verdict: 'wrongBase', attempts: 1, copyNumberMin: 0 }) }))],
      true,
    ],
  ] as const) {
    const kv = memoryKeyValue()
    openBaseStore(kv).insert(chain.genesis.header.hash, [
      { kind: 'account', address: holder(1), account: undefined },
    ])
    const { timers, base } = replica([...exchanges], frames, undefined, kv)
    await timers.advance(2 * SILENT_MS_MAX.alone)
    assert.equal(base.isEmpty(), isDropped)
  }
})
