/**
 * A cluster attached to an archive geth, or to reth if DROVER_RETH is set. What only the node can serve must
 * equal the node's own response at the served block, on both sides of the feed's first block.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { isRight } from '#test/differential/attached/command.ts'
import { withoutPointers } from '#test/differential/node-pair.ts'
import { type AttachedCluster, startAttached } from '#test/support/attached-cluster.ts'
import { childrenOf } from '#test/support/drover-process.ts'
import { type JsonRpcResponse, result, rpcCall } from '#test/support/json-rpc.ts'
import { GETH, needs } from '#test/support/prerequisites.ts'
import { socketRequest, socketResult } from '#test/support/socket-rpc.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { type AttachedRig, startAttachedRig } from './attached/rig.ts'
import { toHex } from './devnet.ts'
import { Wallet } from './wallet.ts'

const HISTORY = 8
const WAIT_MS = 180_000
const COUNT_STEPS = '{n:0,step(){this.n++},fault(){},result(){return this.n}}'
/** For geth, a tracer that replicas lack. Without JavaScript reth has none, so it gets one whose output equals geth's. */
const CLIENT_TRACER = { geth: { tracer: 'opcountTracer' }, reth: { tracer: '4byteTracer' } }
const FORWARDED =
  'debug_accountRange,debug_execution*,debug_storageRangeAt,jsTracers,unboundedCalls,admin_peers,l2_absent'
/** Returns the number of the block that it runs in. */
const READ_NUMBER = { data: '0x435f5260205ff3' }

type Call = readonly [method: string, ...params: unknown[]]
interface Block {
  readonly number: string
  readonly hash: string
  readonly stateRoot: string
  readonly transactions: readonly string[]
}
interface Stage {
  readonly rig: AttachedRig
  readonly cluster: AttachedCluster
  /** A block before the feed, and the served head. */
  readonly blocks: readonly [old: Block, head: Block]
}

for (const client of ['geth', 'reth'] as const)
  test(`a gateway passes on what only ${client} can serve`, {
    ...(client === 'geth' ? needs('geth') : needs('geth', 'reth-binary')),
    timeout: scaled(600_000),
  }, async (t) => {
    await using stack = new AsyncDisposableStack()
    const rig = await startAttachedRig({
      ...{ accounts: 50, slots: 100, seed: 'pass-through', history: HISTORY, finalityLag: 2 },
      client:
        client === 'geth'
          ? { kind: 'ordinary', args: ['--gcmode', 'archive'] }
          : { kind: 'reth', args: ['--rpc.eth-proof-window', '256'] },
    })
    stack.defer(rig.stop)
    const cluster = await startAttached({
      client: `ipc:${rig.socket}`,
      more: [
        ...['--replicas', '1', '--state', 'on-demand', '--trace-format', 'reth'],
        ...['--forward-methods', FORWARDED, '--deny-methods', 'unigramTracer,eth_getUncle*'],
      ],
      isRight: (url) => isRight(rig, url),
      firstResponseMsMax: WAIT_MS,
    })
    stack.defer(cluster.stop)
    await rig.network.block()
    await untilServed(cluster, HISTORY + 1)
    const blocks = [await blockAt(rig, 3), await blockAt(rig, HISTORY + 1)] as const
    const stage = { rig, cluster, blocks }
    await t.test("responses equal the node's", () => compareWithClient(stage, client))
    await t.test("errors for unknown blocks equal the node's", () => compareUnknownBlocks(stage, client))
    await t.test('replicas trace as geth does, whichever the node', () =>
      compareReplicaTracers(stage, client),
    )
    await t.test('what is off or forbidden is rejected', () => checkRejections(stage))
    await t.test('trace_* works before the feed', () => traceHistory(stage))
    await t.test("reth's methods work at every block", () => useRethMethods(stage, client))
    await t.test('log pages and traceChain cross the start of the feed', () => readHistory(stage, client))
    if (client === 'geth') {
      await t.test('trace_* works at pending', () => tracePending(stage))
      await t.test('debug_getRaw* works at pending', () => readRawPending(stage))
      await t.test('a bad block can be listed and traced', () => traceBadBlock(stage))
      await t.test('every method of geth is classified', () => checkGethMethods(stage))
    }
    await t.test('nothing reveals a block after the served head', (part) => checkPinning(part, stage, client))
  })

async function compareWithClient({ rig, cluster, blocks }: Stage, client: 'geth' | 'reth'): Promise<void> {
  const tracers = [
    CLIENT_TRACER[client],
    // reth's muxTracer takes only the common tracers.
    ...(client === 'geth'
      ? [
          { tracer: COUNT_STEPS },
          { tracer: 'muxTracer', tracerConfig: { opcountTracer: {}, erc7562Tracer: {} } },
        ]
      : []),
  ]
  const calls: Call[] = [['debug_getBadBlocks'], ['admin_peers'], ['eth_pendingTransactions']]
  calls.push(['debug_traceBlockByHash', blocks[0].hash, { tracer: 'erc7562Tracer' }])
  for (const { number, hash, transactions } of blocks) {
    const [transaction] = transactions
    const rlp = await socketResult(rig.socket, 'debug_getRawBlock', [number])
    for (const options of tracers)
      calls.push(
        ['debug_traceCall', READ_NUMBER, number, options],
        ['debug_traceTransaction', transaction, options],
        ['debug_traceBlockByNumber', number, options],
        ['debug_traceBlockByHash', hash, options],
        ['debug_traceBlock', rlp, options],
      )
    calls.push(['debug_traceBlock', rlp, { tracer: '4byteTracer' }])
    if (client === 'geth')
      calls.push(['debug_printBlock', 0], ['debug_accountRange', number, '0x', 2, true, true, true])
    else
      calls.push(
        ['eth_callMany', [{ transactions: [READ_NUMBER] }], { blockNumber: number }],
        [
          'debug_traceCallMany',
          [{ transactions: [READ_NUMBER] }],
          { blockNumber: hash },
          { tracer: 'callTracer' },
        ],
        ['eth_callMany', [{ transactions: [READ_NUMBER] }], { blockNumber: hash, transactionIndex: 1 }],
        ['eth_getAccountInfo', `0x${'00'.repeat(17)}0fee00`, number],
        ['ots_getBlockDetails', Number(number)],
        ['ots_traceTransaction', transaction],
        ['trace_blockOpcodeGas', '0x0'],
        ['reth_getBalanceChangesInBlock', hash],
        ['debug_chainConfig'],
      )
  }
  for (const [method, ...params] of calls) {
    const what = `${method} ${JSON.stringify(params).slice(-200)}`
    const expected = await direct(rig, [method, ...params])
    assert.equal(expected.error, undefined, what)
    const ours = await rpcCall(cluster.url, method, params)
    // A dump of Go values has addresses in memory.
    if (method === 'debug_printBlock') assert.equal(typeof ours.result, 'string')
    else assert.deepEqual(ours, expected, what)
  }
  assert.ok('state' in ((await result(cluster.url, 'debug_executionWitness', ['latest'])) as object))
  const modules = Object.keys((await result(cluster.url, 'rpc_modules')) as object)
  assert.deepEqual([modules.includes('ots'), modules.includes('miner')], [client === 'reth', false])
}

async function compareReplicaTracers(
  { rig, cluster, blocks: [, head] }: Stage,
  client: 'geth' | 'reth',
): Promise<void> {
  const options = {
    tracer: 'muxTracer',
    tracerConfig: { erc7562Tracer: { withLog: true }, keccak256PreimageTracer: {} },
  }
  // Beside reth, replicas take its gas cap, and count a log's index in its transaction instead of its block.
  const call = client === 'geth' ? READ_NUMBER : { ...READ_NUMBER, gas: '0x100000' }
  const comparable = (trace: unknown): unknown =>
    client === 'geth'
      ? trace
      : JSON.parse(JSON.stringify(trace), (key, value) => (key === 'index' ? 'any' : value))
  const calls: Call[] = [
    ['debug_traceCall', call, head.number, options],
    ['debug_traceCall', call, head.number, { ...options, txIndex: '0x1' }],
    ['debug_traceBlockByHash', head.hash, options],
    ['debug_traceTransaction', head.transactions.at(-1), options],
  ]
  for (const [method, ...params] of calls)
    assert.deepEqual(
      comparable(await result(cluster.url, method, params)),
      comparable(await result(rig.twin, method, params)),
      method,
    )
}

async function compareUnknownBlocks(stage: Stage, client: 'geth' | 'reth'): Promise<void> {
  const hash = `0x${'11'.repeat(32)}`
  const tracer = CLIENT_TRACER[client]
  const at = (block: string): Call[] =>
    client === 'geth'
      ? [
          ...['Header', 'Block', 'Receipts'].map((part): Call => [`debug_getRaw${part}`, block]),
          ['debug_executionWitness', block],
          ['debug_accountRange', block, '0x', 1, true, true, true],
          ['debug_storageRangeAt', block, 0, hash.slice(0, 42), '0x', 1],
          ['debug_traceCall', READ_NUMBER, block, tracer],
          [block === hash ? 'debug_traceBlockByHash' : 'debug_traceBlockByNumber', block, tracer],
        ]
      : [
          ['debug_traceCallMany', [{ transactions: [READ_NUMBER] }], { blockNumber: block }],
          ['eth_getAccount', hash.slice(0, 42), block],
          ['trace_blockOpcodeGas', block],
          [block === hash ? 'ots_getBlockDetailsByHash' : 'ots_getBlockDetails', block],
        ]
  const byHash = ['debug_traceBadBlock', 'debug_intermediateRoots', 'debug_traceTransaction']
  const more = client === 'geth' ? byHash.map((method): Call => [method, hash, tracer]) : []
  if (client === 'geth') more.push(['debug_traceCall', READ_NUMBER, hash, tracer, 'surplus'])
  for (const call of [...at(hash), ...at('0xffff'), ...more]) await assertSame(stage, call)
}

async function readRawPending(stage: Stage): Promise<void> {
  for (const part of ['Header', 'Block', 'Receipts'])
    await assertSame(stage, [`debug_getRaw${part}`, 'pending'])
}

/** Makes geth reject a copy of the head that has another state root. */
async function traceBadBlock(stage: Stage): Promise<void> {
  const { rig, cluster, blocks } = stage
  const [, head] = blocks
  const rlp = (await socketResult(rig.socket, 'debug_getRawBlock', [head.hash])) as string
  const file = join(dirname(rig.socket), 'bad-block.rlp')
  writeFileSync(file, rlp.slice(2).replace(head.stateRoot.slice(2), '11'.repeat(32)), 'hex')
  assert.match((await direct(rig, ['admin_importChain', file])).error?.message ?? '', /invalid merkle root/)
  const [bad] = (await result(cluster.url, 'debug_getBadBlocks')) as { hash: string }[]
  for (const options of [
    null,
    { tracer: 'callTracer' },
    { tracer: 'erc7562Tracer' },
    { tracer: COUNT_STEPS },
  ]) {
    const traces = await assertSame(stage, ['debug_traceBadBlock', bad?.hash, options])
    assert.equal((traces as unknown[]).length, head.transactions.length)
  }
  assert.ok(await assertSame(stage, ['debug_intermediateRoots', bad?.hash]))
}

/** Returns the result, if there is one. */
async function assertSame({ rig, cluster }: Stage, call: Call): Promise<unknown> {
  const [method, ...params] = call
  const ours = await rpcCall(cluster.url, method, params)
  const comparable = (response: object) => JSON.parse(withoutPointers(JSON.stringify(response)))
  assert.deepEqual(comparable(ours), comparable(await direct(rig, call)), JSON.stringify(call))
  return ours.result
}

async function checkRejections({ rig, cluster }: Stage): Promise<void> {
  const errorOf = async (...[method, ...params]: Call) => (await rpcCall(cluster.url, method, params)).error
  const absent = (method: string) => ({
    code: -32601,
    message: `the method ${method} does not exist/is not available`,
  })
  for (const method of ['l2_absent', 'erigon_forks', 'debug_gcStats', 'debug_freeOSMemory'])
    assert.deepEqual(await errorOf(method), absent(method))
  assert.equal((await direct(rig, ['l2_absent'])).error?.code, -32601)
  assert.match((await errorOf('debug_dbGet', '0x00'))?.message ?? '', /--forward-methods debug_dbGet$/)
  assert.match((await errorOf('eth_getUncleCountByBlockNumber', 'latest'))?.message ?? '', /--deny-methods$/)
  const muxed = { Tracer: 'muxTracer', tracerConfig: { unigramTracer: {} } }
  for (const block of ['latest', '0x1', 'pending'])
    assert.match(
      (await errorOf('debug_traceCall', READ_NUMBER, block, muxed))?.message ?? '',
      /--deny-methods/,
    )
}

/** parity-traces.e2e.test.ts compares the contents of such traces with those of a replica that has all state. */
async function traceHistory({ rig, cluster: { url }, blocks: [old, head] }: Stage): Promise<void> {
  const hashesIn = (traces: unknown) => [
    ...new Set((traces as { transactionHash: string }[]).map(({ transactionHash }) => transactionHash)),
  ]
  const all: string[] = []
  for (let number = 1; number <= HISTORY + 1; number++) all.push(...(await blockAt(rig, number)).transactions)
  assert.deepEqual(
    hashesIn(await result(url, 'trace_filter', [{ fromBlock: '0x0', toBlock: head.number }])),
    all,
  )
  assert.deepEqual(hashesIn(await result(url, 'trace_block', [old.number])), old.transactions)
  assert.deepEqual(
    hashesIn(await result(url, 'trace_replayBlockTransactions', [old.hash, ['trace']])),
    old.transactions,
  )
  const [first] = old.transactions
  assert.deepEqual(hashesIn(await result(url, 'trace_transaction', [first])), [first])
  assert.deepEqual(hashesIn([await result(url, 'trace_get', [first, ['0x0']])]), [first])
  assert.ok('stateDiff' in ((await result(url, 'trace_replayTransaction', [first, ['stateDiff']])) as object))
  assert.equal(await result(url, 'trace_transaction', [`0x${'11'.repeat(32)}`]), null)
  const traced = await result(url, 'trace_call', [READ_NUMBER, ['trace'], old.number])
  assert.equal(Number((traced as { output: string }).output), 3)
  assert.deepEqual(await result(url, 'trace_callMany', [[[READ_NUMBER, ['trace']]], old.number]), [traced])
}

/** The head's state is cold at first, and only the node has that of the old block and of `pending`. */
async function useRethMethods(stage: Stage, client: 'geth' | 'reth'): Promise<void> {
  const { rig } = stage
  const { url } = stage.cluster
  const [old, head] = stage.blocks
  const contract = '0x000f3df6d732807ef1319fb7b8bb8522d0beac02' // EIP-4788
  for (const block of [old.number, old.hash, head.number, 'finalized', 'earliest', 'pending'])
    for (const address of [contract, new Wallet('payer').address, `0x${'43'.repeat(20)}`]) {
      const [balance, nonce, code] = await Promise.all(
        ['eth_getBalance', 'eth_getTransactionCount', 'eth_getCode'].map((method) =>
          socketResult(rig.socket, method, [address, block]),
        ),
      )
      assert.deepEqual(
        await result(url, 'eth_getAccountInfo', [address, block]),
        { balance, nonce, code },
        block,
      )
    }

  const to = `0x${'44'.repeat(20)}`
  const pay = { from: new Wallet('payer').address, to, value: '0x7' }
  const readBalance = { data: `0x73${to.slice(2)}315f5260205ff3` }
  const bundles = [{ transactions: [pay, pay] }, { transactions: [readBalance, READ_NUMBER] }]
  const cases: [context: object, number: number][] = [
    [{}, HISTORY + 1],
    [{ blockNumber: { blockHash: head.hash }, transactionIndex: 1 }, HISTORY + 1],
    [{ blockNumber: old.number }, 3],
    [{ blockNumber: old.hash }, 3],
    ...(client === 'geth' ? [[{ blockNumber: 'pending' }, HISTORY + 2] as [object, number]] : []),
  ]
  for (const [context, number] of cases) {
    const [, read] = (await result(url, 'eth_callMany', [bundles, context])) as { value: string }[][]
    assert.deepEqual(
      read?.map(({ value }) => Number(value)),
      [14, number],
      JSON.stringify(context),
    )
  }
  for (const blockNumber of [old.number, 'pending']) {
    const call = [
      'eth_callMany',
      [{ transactions: [{ to, gas: '0x1' }] }],
      { blockNumber, transactionIndex: 0 },
    ] as const
    if (client === 'reth') await assertSame(stage, call)
    else {
      const { error } = await rpcCall(url, call[0], call.slice(1))
      assert.match(`${error?.code} ${error?.message}`, /^-32000 .* no node serves eth_callMany/)
    }
  }
}

async function tracePending({ rig, cluster: { url } }: Stage): Promise<void> {
  const to = `0x${'77'.repeat(20)}` as const
  const payer = new Wallet('payer') // the rig's own sender
  payer.nonce = Number(await socketResult(rig.socket, 'eth_getTransactionCount', [payer.address, 'latest']))
  const hash = await socketResult(rig.socket, 'eth_sendRawTransaction', [await payer.sign({ to, value: 7n })])
  await waitFor('the pending block', WAIT_MS, async () =>
    (await socketResult(rig.socket, 'eth_getBalance', [to, 'pending'])) === '0x7' ? true : undefined,
  )
  const readBalance = { data: `0x73${to.slice(2)}315f5260205ff3` }
  const traced = await result(url, 'trace_callMany', [
    [READ_NUMBER, readBalance].map((call) => [call, []]),
    'pending',
  ])
  assert.deepEqual(
    (traced as { output: string }[]).map(({ output }) => Number(output)),
    [HISTORY + 2, 7],
  )
  for (const [method, ...params] of [
    ['trace_block'],
    ['trace_replayBlockTransactions', ['stateDiff']],
  ] as Call[]) {
    const traces = (await result(url, method, ['pending', ...params])) as { transactionHash: string }[]
    assert.ok(
      traces.some(({ transactionHash }) => transactionHash === hash),
      method,
    )
  }
  const blocks = [toHex(HISTORY + 1), 'pending'].map((block) => result(url, 'trace_block', [block]))
  const hashesIn = (traces: unknown) =>
    (traces as { transactionHash: string }[]).map((each) => each.transactionHash)
  const [ofHead = [], ofPending = []] = (await Promise.all(blocks)).map(hashesIn)
  for (const [fromBlock, expected] of [
    ['latest', [...ofHead, ...ofPending]],
    ['pending', ofPending],
  ] as const)
    assert.deepEqual(
      hashesIn(await result(url, 'trace_filter', [{ fromBlock, toBlock: 'pending' }])),
      expected,
    )
}

async function readHistory(
  { rig, cluster: { url }, blocks: [, head] }: Stage,
  client: 'geth' | 'reth',
): Promise<void> {
  const filter = { fromBlock: '0x0', toBlock: head.number }
  const expected = (await result(rig.twin, 'eth_getLogs', [filter])) as {
    blockHash: string
    logIndex: string
  }[]
  const logs: typeof expected = []
  for (let page = { logs, cursor: null, more: true }; page.more; logs.push(...page.logs))
    page = (await result(url, 'drover_getLogs', [filter, page.cursor, '0x3'])) as typeof page
  const positions = (all: typeof logs) => all.map(({ blockHash, logIndex }) => blockHash + logIndex)
  assert.ok(expected.length > 6)
  assert.deepEqual(positions(logs), positions(expected))

  // The replica traces the last block, and geth those before the feed.
  const options = client === 'geth' ? { tracer: 'erc7562Tracer' } : CLIENT_TRACER.reth
  const socket = new WebSocket(url.replace('http', 'ws'))
  const chain: { hash: string; traces: unknown }[] = []
  socket.onmessage = ({ data }) => chain.push(...[JSON.parse(data).params?.result ?? []].flat())
  const params = ['traceChain', toHex(HISTORY - 3), head.number, options]
  socket.onopen = () =>
    socket.send(JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'debug_subscribe', params }))
  await waitFor('the traces', WAIT_MS, () => chain.length === 4 || undefined).finally(() => socket.close())
  for (const { hash, traces } of chain)
    assert.deepEqual(traces, (await direct(rig, ['debug_traceBlockByHash', hash, options])).result)
}

/** Finds geth's methods among the symbols of its binary. Surplus arguments keep each call from running. */
async function checkGethMethods({ rig }: Stage): Promise<void> {
  const symbols = readFileSync(GETH, 'latin1').matchAll(
    /go-ethereum\/[\w/]+\.\(\*?(?:\w*API\w*|HandlerT)\)\.([A-Z]\w+)/g,
  )
  const names = new Set([...symbols].map(([, name = '']) => name.charAt(0).toLowerCase() + name.slice(1)))
  const namespaces = Object.keys((await socketResult(rig.socket, 'rpc_modules')) as object)
  const found: string[] = []
  for (const namespace of namespaces.filter((name) => name !== 'engine')) {
    const batch = [...names]
      .map((name) => `${namespace}_${name}`)
      .filter((method) => !method.endsWith('subscribe'))
    const calls = batch.map((method) => ({
      jsonrpc: '2.0',
      id: method,
      method,
      params: Array(16).fill(null),
    }))
    for (const { id, error } of JSON.parse(await socketRequest(rig.socket, JSON.stringify(calls)))) {
      assert.ok(error !== undefined, id)
      if (error.code !== -32601) found.push(id)
    }
  }
  const classified = readFileSync('src/ethereum/rpc/pass-through/testdata/client-methods.txt', 'utf8').split(
    /\s+/,
  )
  assert.ok(found.length > 120)
  assert.deepEqual(
    found.filter((method) => !classified.includes(method)),
    [],
  )
}

async function checkPinning(t: TestContext, stage: Stage, client: 'geth' | 'reth'): Promise<void> {
  const { rig, cluster, blocks } = stage
  const feed = childrenOf(cluster.process.pid).find(({ argv }) => argv.includes('feed'))
  assert.ok(feed !== undefined)
  const tracer = CLIENT_TRACER[client]
  process.kill(feed.pid, 'SIGSTOP')
  t.after(() => process.kill(feed.pid, 'SIGCONT'))
  await rig.network.block()
  await rig.waitForSync()
  const next = await blockAt(rig, HISTORY + 2)
  const at = (block: string | undefined): Call[] => [
    ['debug_traceCall', READ_NUMBER, block, tracer],
    ...(block === undefined ? [] : [['debug_traceBlockByNumber', block, tracer] as const]),
    ...(client === 'reth'
      ? [['eth_callMany', [{ transactions: [READ_NUMBER] }], { blockNumber: block }] as const]
      : []),
  ]
  for (const [tag, number] of [
    ['latest', blocks[1].number],
    [undefined, blocks[1].number],
    ['finalized', toHex(HISTORY - 1)],
  ] as const)
    for (const [method, ...params] of at(tag)) {
      const pinned = at(number).find(([name]) => name === method) as Call
      assert.deepEqual(
        await rpcCall(cluster.url, method, params),
        await direct(rig, pinned),
        `${method} ${tag}`,
      )
    }
  // Such a call may wait for the block, but it must not succeed before the block is served.
  const early: Call[] = [
    ...at(next.number),
    ['debug_executionWitness', next.number],
    ['debug_traceBlockByHash', next.hash, tracer],
    ['debug_traceTransaction', next.transactions[0], tracer],
    ...(client === 'reth' ? [['ots_getBlockDetailsByHash', next.hash] as const] : []),
  ]
  const checks = early.map(async ([method, ...params]) => {
    if ((await rpcCall(cluster.url, method, params)).error === undefined)
      assert.equal(await result(cluster.url, 'eth_blockNumber'), next.number, method)
  })
  const done = Promise.all(checks)
  await Promise.race([done, new Promise((resolve) => setTimeout(resolve, 1_000))])
  process.kill(feed.pid, 'SIGCONT')
  await done
  await untilServed(cluster, HISTORY + 2)
  for (const [method, ...params] of early) await result(cluster.url, method, params)
}

async function direct({ socket }: AttachedRig, [method, ...params]: Call): Promise<JsonRpcResponse> {
  return JSON.parse(await socketRequest(socket, JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })))
}

async function blockAt({ twin }: AttachedRig, number: number): Promise<Block> {
  return (await result(twin, 'eth_getBlockByNumber', [toHex(number), false])) as Block
}

async function untilServed({ url }: AttachedCluster, number: number): Promise<void> {
  await waitFor(
    'the head',
    WAIT_MS,
    async () => Number(await result(url, 'eth_blockNumber')) >= number || undefined,
  )
}
