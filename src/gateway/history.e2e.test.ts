/** A gateway and the masters' real forwarders and history caches, in front of nodes that count their calls. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Link } from '#cluster/link/client.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { createForwarder } from '#master/forwarding/forwarder.ts'
import { HistoryCache } from '#master/forwarding/history-cache.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import type { ClientProfile } from '#master/profile/profile.ts'
import { SharedFinality } from '#master/status/shared-finality.ts'
import { quantityText as hex } from '#ethereum/rpc/encode/encode.ts'
import { methodOf, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { tooManyLogs } from '#ethereum/rpc/server/size-errors.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import { finalizedFor } from './forward/history-masters.ts'
import { openHarness, rpc } from './testing/harness.ts'
import type { StubResponse } from './testing/stub-master.ts'
import { block, headAt, type StubReplica } from './testing/stub-replica.ts'

/** The served head is block 105, block 80 is finalized, and the replica has the blocks from 70 on. */
const FEED_FROM = 70
const FINALIZED = headAt(5).finalized
const ADDRESS = `0x${'ab'.repeat(20)}`
const CACHE_BYTES = 1024 * 1024
type Call = ReturnType<typeof rpc>

const logsOf = (from: number, to: number): Call =>
  rpc('eth_getLogs', [{ fromBlock: hex(from), toBlock: hex(to) }])
const blockAt = (number: number): Call => rpc('eth_getBlockByNumber', [hex(number), true])
const positionOf = ({ number, hash }: BlockRef) => ({ blockNumber: hex(number), blockHash: hash })
const numbersIn = (from: number, to: number): number[] =>
  Array.from({ length: to - from + 1 }, (_, i) => from + i)
const canonicalLogs = (from: number, to: number) =>
  numbersIn(from, to).map((number) => positionOf(block(number)))

/** A node with one log in each block. A block's hash also stands for that of its one transaction. */
class Node {
  head = 105
  finalized = FINALIZED.number
  /** The first block of another branch. */
  forkAt = Infinity
  /** Like reth, it leaves out older logs and receipts without an error. */
  receiptsFrom = 0
  connection = 1
  delayMs = 1
  override: StubResponse | undefined
  readonly calls: string[] = []

  blockAt(number: number): BlockRef {
    return block(number, Number(number >= this.forkAt))
  }

  respond(method: string, params: readonly unknown[]): StubResponse {
    const read = needOf({ method, params })
    const named = read.named && Math.floor(Number(read.named.hash) / 16)
    const { from, to } = read.range ?? { from: named ?? this.head, to: named ?? this.head }
    const isHeader = /^eth_getBlockBy/.test(method)
    if (this.override && !(isHeader && params[1] === false)) return this.override
    if (to > this.head)
      return /^eth_get(Block|Transaction)/.test(method)
        ? { result: null }
        : { error: { code: -32000, message: 'header not found' } }
    const { hash } = this.blockAt(to)
    if (isHeader) return { result: { number: hex(to), hash, transactions: [hash] } }
    if (/^eth_get(Logs|BlockReceipts)$/.test(method))
      return {
        result: numbersIn(from, to).flatMap((n) =>
          n < this.receiptsFrom ? [] : positionOf(this.blockAt(n)),
        ),
      }
    return {
      result: /^eth_getTransaction(By|Receipt)/.test(method) ? positionOf(this.blockAt(to)) : [method, hash],
    }
  }
}

/** Starts a master's forwarder. `poll` and `probe` stand for the loops of its follower. */
function masterOf(node: Node, clock: Clock) {
  const connection = () => ({ id: node.connection, heads: 'polling' as const })
  const own = {
    request: async (method, params) => node.respond(method, params),
    connection,
  } as ExecutionClient
  const finality = new SharedFinality(own, () => FINALIZED)
  const all = { kind: 'offered', oldest: 0 }
  let profile: ClientProfile | undefined
  const metrics = createMasterMetrics(createMeterRegistry())
  const status = () => ({ finality: finality.now(), profile, clientNumber: node.head })
  const forward = createForwarder({
    profile: () =>
      ({
        traceFormat: 'reth',
        stateproofs: { kind: 'offered' },
        witness: { kind: 'refused' },
      }) as ClientProfile,
    client: {
      async request(method, params) {
        node.calls.push(`${method} ${JSON.stringify(params)}`)
        await clock.sleep(node.delayMs)
        return node.respond(method, params)
      },
    },
    callsMax: 32,
    clientState: () => 'connected',
    history: new HistoryCache({ client: status, clock, metrics }, CACHE_BYTES),
    metrics,
  })
  return {
    forward,
    poll: () =>
      finality.observe({
        head: node.blockAt(node.head),
        finalized: node.blockAt(Math.min(node.finalized, node.head)),
        connection: node.connection,
      }),
    probe() {
      const storedReceipts = { ...all, oldest: node.receiptsFrom }
      profile = {
        blocks: all,
        state: all,
        stateproofs: all,
        storedReceipts,
      } as ClientProfile
      const oldest = { blocks: 0, state: 0, stateproofs: 0, tx: 0 }
      return {
        version: '',
        source: '',
        sideChains: 'unknown' as const,
        oldest,
        oldestReceipts: node.receiptsFrom,
      }
    },
  }
}

/** @param oldestBlocks the oldest block of each replica */
async function rig(count = 1, oldestBlocks = [FEED_FROM]) {
  const stage = await openHarness({
    replicas: oldestBlocks.map((chainFrom) => ({
      respond: () => undefined,
      chainFrom,
    })),
    masters: Array(count).fill(() => undefined),
    forwardMethods: ['unboundedCalls'], // so that every method reaches the cache
  })
  const nodes = stage.masters.map(() => new Node())
  const masters = nodes.map((node) => masterOf(node, stage.clock))
  const local = { error: undefined as object | undefined }
  const respondFrom =
    (oldest: number, pruned = {}): StubReplica['respond'] =>
    async (body, { head: { head } }) => {
      const calls = JSON.parse(fromUtf8(body))
      const items = [calls].flat().map(({ id, method, params }): ResponseItem => {
        const text = (response: object): string => JSON.stringify({ jsonrpc: '2.0', id, ...response })
        const range = needOf({ method, params }).range
        if (method === 'eth_getLogs' && range !== undefined && range.from >= oldest)
          return {
            kind: 'responded',
            json: text(
              local.error && range.to > 90
                ? { error: local.error }
                : { result: canonicalLogs(range.from, range.to) },
            ),
          }
        return {
          kind: 'forward',
          reason: 'old_block',
          blocks: [],
          ...pruned,
          otherwise: text({ error: { code: -32000, message: 'not here' } }),
        }
      })
      return { batch: Array.isArray(calls), items, block: head }
    }
  for (const [i, replica] of stage.replicas.entries())
    replica.respond = respondFrom(oldestBlocks[i] as number)
  /** Lets each master poll and probe its node. */
  const refresh = async (): Promise<void> => {
    for (const [i, stub] of stage.masters.entries()) {
      const { forward, poll, probe } = masters[i] as (typeof masters)[number]
      await poll()
      Object.assign(stub, { forward, client: { ...stub.client, number: nodes[i]?.head, profile: probe() } })
      stub.changed()
    }
    await stage.clock.advance(5)
  }
  await refresh()
  const ask = async (body: unknown) => (await stage.post(body)).json
  /** Sends a body, and returns the number of calls that reached the nodes. */
  const cost = async (body: unknown): Promise<number> => {
    for (const node of nodes) node.calls.length = 0
    await ask(body)
    return nodes.flatMap(({ calls }) => calls).length
  }
  const costs = async (body: unknown) => [await cost(body), await cost(body)]
  const prune = (i: number, prunedBelow: number) =>
    Object.assign(stage.replicas[i] ?? {}, { respond: respondFrom(prunedBelow, { prunedBelow }) })
  return { ...stage, prune, nodes, node: nodes[0] as Node, local, refresh, ask, cost, costs }
}

/** Builds a call that selects a block with each of its block parameters, by hash if it must. */
function callAt(method: string, { number, hash }: BlockRef): Call {
  const params: unknown[] = []
  for (const { index, field, by, isHashOnly } of methodOf(method)?.blocks ?? []) {
    const value = by === 'transaction' || isHashOnly || /Hash(AndIndex)?$/.test(method) ? hash : hex(number)
    if (field !== 'blockHash')
      params[index] = field ? { ...(params[index] as object), [field]: value } : value
  }
  return rpc(
    method,
    Array.from(params, (value) => value ?? ADDRESS),
  )
}

const NAMES_NO_BLOCK =
  `net_peerCount eth_pendingTransactions eth_config eth_baseFee eth_gasPrice eth_maxPriorityFeePerGas
  eth_blobBaseFee eth_fillTransaction debug_traceBlock debug_traceBadBlock drover_transactionStatus`.split(
    /\s+/,
  )
const NEVER_CACHED = [
  'eth_createAccessList',
  'eth_feeHistory',
  'eth_callBundle',
  'debug_stateSize',
  'eth_getBlobSidecars',
  'eth_getBlobSidecarByTxHash',
  'base_meterBlockByHash',
  'base_meterBlockByNumber',
]

test('each method that names a finalized block costs two nodes one call, and then none', async () => {
  await using stage = await rig(2)
  const served = Object.entries(METHODS).filter(
    ([, { where, forwarded }]) => where === 'replica' && forwarded,
  )
  const passed = [...PASS_THROUGH].filter(
    ([, { blocks, readsHead, off }]) => blocks.length > 0 && !readsHead && !off,
  )
  const unnamed: string[] = []
  for (const [i, [method]] of [...served, ...passed].entries()) {
    const old = block(1 + (i % (FEED_FROM - 1)))
    const call = callAt(method, old)
    if ((needOf(call).range ?? needOf(call).named) === undefined) {
      unnamed.push(method)
      continue
    }
    // A caller has its hashes from a block. This one has another key than the methods under test.
    await stage.ask(rpc('eth_getBlockByNumber', [hex(old.number), false]))
    const expected = [1, Number(NEVER_CACHED.includes(method))]
    assert.deepEqual(await stage.costs(call), expected, `${JSON.stringify(call)}: ${stage.node.calls.join()}`)
  }
  assert.deepEqual(unnamed.sort(), NAMES_NO_BLOCK.toSorted())
})

test('a hash that the master has not seen costs a lookup only if the result does not name its block', async () => {
  await using stage = await rig(2)
  const methods = {
    eth_getTransactionReceipt: [1, 0],
    eth_getTransactionByHash: [1, 0],
    eth_getBlockByHash: [1, 0],
    debug_traceTransaction: [2, 0],
    debug_traceBlockByHash: [2, 0],
    eth_getRawTransactionByHash: [1, 1], // it may be pending
  }
  for (const [i, [method, expected]] of Object.entries(methods).entries())
    assert.deepEqual(await stage.costs(callAt(method, block(10 + i))), expected, method)
  await stage.clock.advance(60_000)
  assert.equal(await stage.cost(callAt('eth_getBlockByHash', block(12))), 1, 'it may be on a side chain')
  assert.equal(await stage.cost(callAt('eth_getTransactionReceipt', block(10))), 0)
})

test('concurrent and equivalent reads of a slow node share one call, which is not hedged', async () => {
  await using stage = await rig(2)
  for (const node of stage.nodes) node.delayMs = 900
  for (const call of [blockAt(9), callAt('eth_getTransactionReceipt', block(8))])
    assert.equal(await stage.cost(Array(8).fill(call)), 1)
  assert.equal(await stage.cost(rpc('eth_getBlockByHash', [block(9).hash, true])), 0)
  assert.equal(await stage.cost(rpc('eth_call', [{ to: ADDRESS, data: '0xaa' }, '0x9'])), 1)
  assert.equal(
    await stage.cost(rpc('eth_call', [{ data: '0xAA', to: ADDRESS }, { blockHash: block(9).hash }, null])),
    0,
  )
  assert.equal(await stage.cost(rpc('eth_call', [{ to: ADDRESS, data: '0xaa', Data: '0xbb' }, '0x9'])), 1)
  assert.equal(await stage.cost(rpc('eth_call', [{ to: ADDRESS, Data: '0xbb', data: '0xaa' }, '0x9'])), 0)
  assert.deepEqual(await stage.costs(rpc('eth_getBlockByNumber', ['earliest', true])), [1, 0])
})

test('reads of history are cached while the node stands in for the replicas', async () => {
  await using stage = await rig(2)
  await stage.replicas[0]?.port.close()
  await stage.clock.advance(5)
  const cases = [
    [blockAt(9), 1],
    [logsOf(10, 20), 1],
    [rpc('eth_getBalance', [ADDRESS, '0x9']), 1],
    [callAt('eth_getTransactionReceipt', block(21)), 1],
    [callAt('eth_getTransactionByHash', block(22)), 1],
    // The gateway first looks up the number of the block.
    [rpc('eth_getBlockByHash', [block(23).hash, true]), 2],
    [callAt('debug_traceTransaction', block(24)), 2],
  ] as const
  for (const [call, first] of cases) assert.deepEqual(await stage.costs(call), [first, 0], call.method)
})

test('a revert or a pruned state costs one call, and only a response that suggests a rewind costs a check', async () => {
  await using stage = await rig()
  const cases = [
    ['execution reverted', 1],
    ['historical state is not available', 1],
    ['pruned history unavailable', 1],
    ['an unknown message', 2],
  ] as const
  for (const [message, calls] of cases) {
    stage.node.override = { error: { code: -32000, message } }
    assert.equal(
      await stage.cost(rpc('eth_call', [{}, '0x9'])),
      calls,
      `${message}: ${stage.node.calls.join()}`,
    )
  }
})

test('a response that may change is never cached', async () => {
  await using stage = await rig()
  const trace = rpc('debug_traceBlockByNumber', ['0x9'])
  const error = (message: string, code = -32000): StubResponse => ({ error: { code, message } })
  const cases: (readonly [Call, StubResponse?])[] = [
    [blockAt(9), { result: null }],
    [blockAt(9), error('pruned history unavailable', 4444)],
    [callAt('eth_getTransactionReceipt', block(9)), { result: null }],
    [callAt('eth_getTransactionByHash', block(9)), { result: { blockNumber: null } }],
    [rpc('debug_getRawBlock', ['0x9']), { result: '0x' }],
    [rpc('eth_call', [{}, '0x9']), error('execution reverted', 3)],
    [rpc('eth_call', [{}, '0x9']), error('historical state is not available')],
    [trace, { result: [{ result: {} }, { error: 'execution timeout' }] }],
    [trace, { result: [{ error: 'missing trie node' }] }],
    [rpc('eth_getBalance', [ADDRESS, hex(FINALIZED.number + 1)])],
    [callAt('eth_getTransactionReceipt', block(FINALIZED.number + 1))],
    [rpc('eth_getBalance', [ADDRESS])],
    [rpc('trace_filter', [{ fromBlock: '0x9' }])],
  ]
  for (const [call, response] of cases) {
    stage.node.override = response
    assert.ok(
      (await stage.costs(call)).every((calls) => calls > 0),
      JSON.stringify([call, response]),
    )
  }
  stage.node.override = { result: [{ action: {}, error: 'Reverted' }] }
  assert.deepEqual(await stage.costs(rpc('trace_block', ['0x9'])), [1, 0])
})

test('the cache evicts the least recently used, and takes no very large response', async () => {
  await using stage = await rig()
  const code = (number: number): Call => rpc('eth_getCode', [ADDRESS, hex(number)])
  stage.node.override = { result: 'a'.repeat(CACHE_BYTES / 7) }
  assert.deepEqual(await stage.costs(code(60)), [1, 1])
  stage.node.override = { result: 'a'.repeat(CACHE_BYTES / 16) }
  for (const number of numbersIn(1, 20)) await stage.ask([code(1), code(number)])
  assert.deepEqual([await stage.cost(code(1)), await stage.cost(code(2))], [0, 1])
})

test("a pruned node's logs are never returned, and count as pruned only if no node has more", async () => {
  await using stage = await rig(2)
  const [first, second] = stage.nodes as [Node, Node]
  first.receiptsFrom = 50
  await stage.refresh()
  assert.deepEqual(await stage.costs(logsOf(10, 60)), [1, 0])
  assert.deepEqual((await stage.ask(logsOf(10, 60))).result, canonicalLogs(10, 60))
  Object.assign(stage.masters[1]?.client ?? {}, { state: 'maintenance' })
  await stage.refresh()
  assert.equal((await stage.ask(logsOf(10, 20))).error.code, -32005)
  assert.deepEqual((await stage.ask(logsOf(50, 60))).result, canonicalLogs(50, 60))
  Object.assign(stage.masters[1]?.client ?? {}, { state: 'connected' })
  second.receiptsFrom = 50
  await stage.refresh()
  assert.deepEqual(await stage.costs(logsOf(10, 60)), [1, 1])
  for (const to of [20, 60, 105]) assert.equal((await stage.ask(logsOf(10, to))).error.code, 4444)
})

test('reads of blocks that a replica has pruned since its last status go to the node', async () => {
  await using stage = await rig()
  stage.prune(0, FEED_FROM + 5)
  for (const method of ['eth_getTransactionReceipt', 'eth_getTransactionByHash'])
    assert.deepEqual((await stage.ask(rpc(method, [block(72).hash]))).result, positionOf(block(72)))
  assert.deepEqual((await stage.ask(logsOf(60, 105))).result, canonicalLogs(60, 105))
  assert.equal(stage.node.calls.at(-1), `eth_getLogs ${JSON.stringify(logsOf(60, 74).params)}`)
})

test('reads of blocks that a replica has pruned since its last status go to one that has them', async () => {
  await using stage = await rig(1, [FEED_FROM, FEED_FROM])
  stage.prune(0, FEED_FROM + 5)
  for (let to = 90; to <= 105; to++)
    assert.deepEqual((await stage.ask(logsOf(72, to))).result, canonicalLogs(72, to))
  assert.deepEqual(stage.node.calls, [])
})

test('logs that were cached before the master knew of the pruning do not outlast its next probe', async () => {
  await using stage = await rig(2)
  stage.node.receiptsFrom = 50
  await stage.ask(logsOf(10, 20))
  await stage.refresh()
  assert.deepEqual((await stage.ask(logsOf(10, 20))).result, canonicalLogs(10, 20))
  Object.assign(stage.nodes[1] ?? {}, { receiptsFrom: 60 })
  await stage.refresh()
  assert.deepEqual(await stage.costs(logsOf(10, 20)), [1, 1])
})

test('a wide log query sends only its older part to the node, once, while the head moves', async () => {
  await using stage = await rig()
  assert.deepEqual((await stage.ask(logsOf(60, 105))).result, canonicalLogs(60, 105))
  assert.deepEqual(stage.node.calls, [`eth_getLogs ${JSON.stringify(logsOf(60, FEED_FROM - 1).params)}`])
  await stage.grow()
  assert.deepEqual((await stage.ask([logsOf(60, 106)]))[0].result, canonicalLogs(60, 106))
  assert.equal(stage.node.calls.length, 1)
  stage.local.error = tooManyLogs(20_000, { from: FEED_FROM, to: 90 }).error
  assert.deepEqual((await stage.ask(logsOf(60, 106))).error.data, { from: hex(60), to: hex(90) })
})

test('a log query is split at the oldest block of any replica, whichever receives it', async () => {
  await using stage = await rig(1, [FEED_FROM, 30, FEED_FROM])
  for (let to = 100; to <= 105; to++)
    assert.deepEqual((await stage.ask(logsOf(10, to))).result, canonicalLogs(10, to))
  assert.deepEqual(stage.node.calls, [`eth_getLogs ${JSON.stringify(logsOf(10, 29).params)}`])
})

test("responses equal the served chain's while nodes reorg, rewind, prune and are replaced", async () => {
  for (let seed = 0; seed < 3; seed++) {
    const prng = createPrng(seed)
    const draw = (below: number): number => prng.between(0, below - 1)
    await using stage = await rig(2)
    const truth = new Node()
    let hits = 0
    let errors = 0
    for (let step = 0; step < 60; step++) {
      if (step % 6 === 5) {
        const node = stage.nodes[draw(2)] as Node
        const changes = [
          { forkAt: FINALIZED.number + 1 + draw(20) },
          { forkAt: draw(FINALIZED.number) }, // its finality has reverted
          { forkAt: draw(FINALIZED.number), connection: node.connection + 1 },
          { head: draw(FINALIZED.number) },
          { receiptsFrom: node === stage.node ? 40 : 0 },
          {},
        ]
        Object.assign(node, { head: 105, forkAt: Infinity }, changes[draw(changes.length)])
        await stage.refresh()
      }
      const number = [5, 45, 80, 95][draw(4)] as number
      const calls = [blockAt(number), logsOf(number, number + 10), rpc('eth_getBlockReceipts', [hex(number)])]
      const call = calls[draw(calls.length)] as Call
      for (const node of stage.nodes) node.calls.length = 0
      const { result, error } = await stage.ask(call)
      const expected = truth.respond(call.method, call.params)
      if (error === undefined) assert.deepEqual({ result }, expected, `seed ${seed}, step ${step}`)
      else assert.equal(error.code, -32005, `seed ${seed}, step ${step}: ${error.message}`)
      errors += Number(error !== undefined)
      hits += Number(number < FEED_FROM && stage.nodes.every(({ calls }) => calls.length === 0))
    }
    assert.ok(hits > 0 && errors < 45, `seed ${seed}: ${hits} hits, ${errors} errors`)
  }
})

test('a new connection or a retreat of finality empties the cache', async () => {
  await using stage = await rig()
  for (const change of [{}, { connection: 2 }, { finalized: 50 }]) {
    Object.assign(stage.node, change)
    await stage.refresh()
    assert.deepEqual(await stage.costs(blockAt(9)), [1, 0], JSON.stringify(change))
  }
  assert.deepEqual(await stage.costs(blockAt(51)), [3, 3])
})

test('a master of another feed treats blocks as finalized only if it has finalized the same', () => {
  const read = {
    range: undefined,
    named: undefined,
    resource: 'blocks',
    head: { ...headAt(5), feed: 'a/1' },
  } as const
  const master = (cluster: string, finalized: BlockRef) =>
    ({
      member: { cluster, generation: 1 },
      lastStatus: () => ({ status: { kind: 'masterStatus', head: { finalized } } }),
    }) as Link
  const masters = [
    master('a', block(79)),
    master('b', block(80)),
    master('b', block(80, 1)),
    master('b', block(81)),
  ]
  assert.deepEqual(
    masters.map((one) => finalizedFor(one, read)),
    [80, 80, 0, 0],
  )
})

test('a side block that the node has just deleted is unknown, not pruned', async () => {
  const stage = await rig()
  const ask = (method: string, number: number) => stage.ask(rpc(method, [block(number, 1).hash]))
  stage.node.receiptsFrom = 10
  await stage.refresh()
  for (const number of [5, 12]) await stage.ask(rpc('eth_getBlockByHash', [block(number, 1).hash, false]))
  stage.node.override = { result: null }
  for (const method of ['eth_getBlockReceipts', 'eth_getHeaderByHash', 'eth_getBlockTransactionCountByHash'])
    assert.partialDeepStrictEqual(await ask(method, 12), { result: null }, method)
  assert.equal((await ask('eth_getBlockReceipts', 5)).error.code, 4444)
})
