import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { AnnouncedSettings } from '#replica/sync/commit/announced-settings.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import type { Log } from '#ethereum/chain/transaction/receipt.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { fromUtf8, bigintTo, fromHex, joinParts, toHex, utf8 } from '#base/lib/bytes.ts'
import type { Clock } from '#base/io/clock.ts'
import { silent } from '#base/io/logger.ts'
import { HALTING_CONDITIONS } from '#base/telemetry/condition-table.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import { openStore } from '#store/open-store.ts'
import type { StoreWriter } from '#store/store.ts'
import { createChainBuilder, makeAddress, type NextBlock } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { retainRemoved } from '#store/progress/removed-blocks.ts'
import { encodeFrame } from '#cluster/feed/codec/frame.ts'
import type { RequestContext } from './batch.ts'
import type { RpcHandlerResult, RpcHandlerOptions } from './rpc-handler.ts'
import { createTestHandler } from '#replica/testing/test-handler.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

const ALICE = makeAddress(0xa11ce)
const alice = toHex(ALICE)

type Item = RpcResponse['items'][number]

/** An RPC handler over an in-memory store. Alice's balance at block n is n. */
function replica({
  clock = createVirtualClock(),
  holds = 'all',
  ...more
}: { clock?: Clock; holds?: 'all' | 'state' } & Partial<RpcHandlerOptions> = {}) {
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored, holds })
  store.initialise(chain.identity, chain.genesis)
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  sharedStatus.setSequence(1)
  const meter = createMeterRegistry()
  const handler = createTestHandler(
    {
      ...REPLICA_DEFAULTS,
      clientVersion: 'drover/test',
      callGasMax: 50_000_000,
      callTimeMaxMs: 5_000,
      cacheBytes: 1_000_000,
      ...more,
    },
    {
      store,
      sharedStatus,
      config: chain.genesis.config,
      clock,
      log: silent,
      meter,
    },
  )
  const grow = (block: NextBlock = {}): Frame => {
    const number = ('block' in (block.parent ?? {}) ? (block.parent as Frame).block.header.number : top()) + 1
    const balance = BigInt(number)
    const accounts = [{ address: ALICE, after: { nonce: 0n, balance, codeHash: fromHex(EMPTY_CODE_HASH) } }]
    return chain.next({ accounts, ...block })
  }
  const top = (): number => {
    const storeView = store.view()
    storeView.release()
    return storeView.heads.head.number
  }
  /** Like the applier, updates the shared status before it commits. */
  const write = (change: (writer: StoreWriter) => void): void => {
    sharedStatus.setSequence(sharedStatus.sequence() + 1)
    store.commit(change)
  }
  const commit = (...frames: Frame[]): void => {
    write((writer) => frames.forEach((frame) => writer.apply(frame)))
    sharedStatus.announce(top())
  }
  const add = (block?: NextBlock): Frame => {
    const frame = grow(block)
    commit(frame)
    return frame
  }
  const query = async (body: unknown, request: Partial<RequestContext> = {}): Promise<RpcHandlerResult> =>
    handler.handle(utf8(JSON.stringify(body)), { signal: new AbortController().signal, ...request })
  const items = async (body: unknown, request: Partial<RequestContext> = {}): Promise<readonly Item[]> => {
    const response = await query(body, request)
    assert.ok('items' in response, 'the head is held')
    return response.items
  }
  return { chain, sharedStatus, meter, handler, grow, write, commit, add, request: query, items }
}

function call(method: string, ...params: unknown[]): Record<string, unknown> {
  return { jsonrpc: '2.0', id: 1, method, params }
}

function result(item: Item | undefined): unknown {
  assert.ok(item?.kind === 'responded' || item?.kind === 'encoded', 'the item has a result')
  return (JSON.parse(textOf(item)) as { result: unknown }).result
}

function textOf(item: Item): string {
  if (item.kind === 'encoded') return fromUtf8(joinParts(item.parts))
  return 'json' in item ? item.json : assert.fail(item.kind)
}

/** Checks that a call is forwarded for its unknown block hash, and returns the response if no node has it. */
function ifUnknown(item: Item | undefined): Item {
  assert.ok(item?.kind === 'forward' && item.reason === 'unknown_block', item?.kind)
  return { kind: 'responded', json: item.otherwise }
}

function error(item: Item | undefined): { code: number; message: string } {
  assert.ok(item !== undefined && 'json' in item, 'the item has a JSON response')
  return (JSON.parse(item.json) as { error: { code: number; message: string } }).error
}

const at = (frame: Frame): HeadContext => {
  const head = refOf(frame.block.header)
  return { position: 1, head, safe: head, finalized: head }
}

test('TestHandler reads state at the block selected by tag, number or hash', async () => {
  const { add, items } = replica()
  add()
  const second = add()
  add()
  const selectors = ['latest', '0x1', '0x2', second.block.header.hash, { blockNumber: '0x3' }]
  const responses = await items(selectors.map((selector) => call('eth_getBalance', alice, selector)))
  assert.deepEqual(responses.map(result), ['0x3', '0x1', '0x2', '0x2', '0x3'])
})

test('a response reports the block it was read at and the verified block', async () => {
  const { add, request, write } = replica()
  const first = add()
  const second = add()
  const [verified, head] = [first, second].map((frame) => refOf(frame.block.header))
  write((writer) => writer.setFinality({ safe: verified!, finalized: verified!, verified: verified! }))
  assert.deepEqual(await request(call('eth_blockNumber')), {
    batch: false,
    items: [{ kind: 'responded', json: '{"jsonrpc":"2.0","id":1,"result":"0x2"}' }],
    block: head,
    verifiedNumber: 1,
  })
})

/** A clock that advances on every read, and runs `meanwhile` when a batch yields. */
function busyClock(meanwhile: () => void): Clock {
  let nowMs = 0
  return {
    ...createVirtualClock(),
    nowMs: () => (nowMs += 7),
    sleep: async () => meanwhile(),
  }
}

test('a long batch reads one block despite commits between its calls', async () => {
  const turns = { taken: 0 }
  const clock = busyClock(() => {
    turns.taken++
    add()
  })
  const { add, items } = replica({ clock })
  add()
  const responses = await items(Array.from({ length: 200 }, () => call('eth_getBalance', alice)))
  assert.ok(turns.taken > 20, 'the batch yielded')
  assert.deepEqual(new Set(responses.map(result)), new Set(['0x1']))
})

test('a long batch yields notHeld if a reorg removes its head', async () => {
  let reorganised = false
  const clock = busyClock(() => {
    if (reorganised) return
    reorganised = true
    write((writer) => {
      writer.undo()
      const other = grow({ parent: chain.genesis, extra: 'other' })
      writer.apply(other)
      writer.apply(grow({ parent: other }))
    })
  })
  const { add, chain, grow, request, write } = replica({ clock })
  add()
  const response = await request(Array.from({ length: 300 }, () => call('eth_getBalance', alice)))
  assert.ok(reorganised)
  assert.deepEqual(response, { kind: 'notHeld' })
})

test('during a large reorg, no head is served', async () => {
  const { add, request, write } = replica()
  const first = add()
  write((writer) => writer.setCatchingUpTo(2))
  assert.deepEqual(await request(call('eth_blockNumber'), { head: at(first) }), { kind: 'notHeld' })
})

test('a gateway request is served at the head, safe and finalized blocks that it specifies', async () => {
  const { add, items } = replica()
  const first = add()
  const second = add()
  add()
  const head = { ...at(second), finalized: refOf(first.block.header) }
  const calls = [
    call('eth_blockNumber'),
    call('eth_getBalance', alice, 'latest'),
    call('eth_getBalance', alice, 'finalized'),
    call('eth_getBlockByHash', second.block.header.hash, false),
  ]
  const [number, latest, finalized, block] = (await items(calls, { head })).map(result)
  assert.deepEqual([number, latest, finalized], ['0x2', '0x2', '0x1'])
  assert.equal((block as { number: string }).number, '0x2')
})

test('blocks and transactions above the requested head are hidden', async () => {
  const { add, items } = replica()
  const first = add()
  const second = add({ logs: [[]] })
  const hash = toHex(second.block.transactions[0]!.hash)
  const calls = [
    call('eth_getBlockByHash', second.block.header.hash, false),
    call('eth_getTransactionReceipt', hash),
    call('eth_getTransactionByHash', hash),
    call('eth_getBlockByNumber', '0x2', false),
  ]
  const [block, receipt, transaction, byNumber] = await items(calls, { head: at(first) })
  assert.equal(result(block), null)
  assert.equal(result(receipt), null)
  assert.equal(transaction?.kind, 'forward')
  assert.equal(byNumber?.kind, 'retry', 'the block is announced, so the gateway retries at its next head')
})

test('a requested head that is non-canonical or ahead of the store yields notHeld', async () => {
  const { add, request, grow, chain } = replica()
  add()
  const side = grow({ parent: chain.genesis, extra: 'side' })
  assert.deepEqual(await request(call('eth_blockNumber'), { head: at(side) }), { kind: 'notHeld' })
  const above = chain.next()
  assert.deepEqual(await request(call('eth_blockNumber'), { head: at(above) }), { kind: 'notHeld' })
})

/** Builds ten blocks with logs. `reorg` builds a branch that replaces the newest `depth`, and `switchTo` applies it. */
function beforeReorg(options: Parameters<typeof replica>[0] = {}) {
  const rig = replica(options)
  const log = (byte: number): Log[][] => [[{ address: ALICE, topics: [], data: Uint8Array.of(byte) }]]
  const frames = Array.from({ length: 10 }, (_, i) => rig.add({ logs: log(i) }))
  const reorg = (depth: number, length: number): Frame[] => {
    const added: Frame[] = []
    for (let i = 0; i < length; i++) {
      const parent = added.at(-1) ?? (frames.at(-depth - 1) as Frame)
      const after = { nonce: 1n, balance: 99n, codeHash: fromHex(EMPTY_CODE_HASH) }
      added.push(
        rig.grow({ parent, extra: 'new', logs: log(100 + i), accounts: [{ address: ALICE, after }] }),
      )
    }
    return added
  }
  const switchTo = (depth: number, added: readonly Frame[]): void =>
    rig.write((writer) => {
      for (const { block } of frames.slice(-depth).toReversed())
        retainRemoved(writer, block.header, encodeFrame(writer.undo(), stored))
      for (const frame of added) writer.apply(frame)
    })
  return {
    ...rig,
    frames,
    reorg,
    switchTo,
    head: { ...at(frames[0] as Frame), head: at(frames[9] as Frame).head },
  }
}

test('every eth_ method gives a gateway the same response at its head after a reorg has removed it', async () => {
  for (const [depth, length] of [
    [1, 1],
    [2, 4],
    [3, 1],
  ] as const) {
    // Without a cache, the second response is read again.
    const { frames, reorg, switchTo, head, items, sharedStatus } = beforeReorg({ cacheBytes: 0 })
    const added = reorg(depth, length)
    sharedStatus.announce(20)
    const blocks = [frames[2], frames[9], added[0]].map((frame) => (frame as Frame).block)
    const numbers = ['latest', 'finalized', '0x3', '0x9', '0xb']
    const hashes = blocks.map(({ header }) => header.hash)
    const transactions = blocks.map(({ transactions: [first] }) => toHex(first?.hash ?? assert.fail()))
    const selectors = [...numbers, ...hashes]
    const params: unknown[][] = [
      [],
      ...[...selectors, ...transactions].flatMap((one) => [[one], [one, true], [one, '0x0']]),
      ...selectors.flatMap((one) => [
        [alice, one],
        [alice, '0x0', one],
        [alice, [], one],
        [{ from: alice, to: alice, value: '0xb' }, one],
      ]),
      ...numbers.flatMap((one) => [['0x4', one, [50]], [{ fromBlock: '0x1', toBlock: one }]]),
      ...hashes.map((blockHash) => [{ blockHash }]),
    ]
    const calls = Object.entries(METHODS)
      .filter(([name, { where }]) => name.startsWith('eth_') && where === 'replica')
      .flatMap(([name]) => params.map((some) => call(name, ...some)))
    const read = async (): Promise<string[]> => {
      const texts: string[] = []
      for (const one of calls) {
        const [item = assert.fail()] = await items(one, { head })
        texts.push(
          `${JSON.stringify(one)} ${item.kind === 'forward' ? JSON.stringify([item.reason, item.blocks]) : textOf(item)}`,
        )
      }
      return texts
    }
    const settings = new AnnouncedSettings(sharedStatus.settings, silent)
    const suggest = ({ block: { header } }: Frame, suggestedTip: number): void =>
      settings.onRecord({
        producer: 'm1',
        body: {
          kind: 'heartbeat',
          phase: 'serving',
          head: header,
          client: { id: 'a', version: '' },
          suggestedTip,
        },
      })
    suggest(frames[9] as Frame, 5)
    const before = await read()
    for (const frame of added) suggest(frame, 7)
    switchTo(depth, added)
    const after = await read()
    for (const [i, text] of before.entries()) assert.equal(after[i], text)
    assert.ok(before.filter((text) => text.includes('"result":{')).length > 30)
  }
})

test('a removed head is not served for other namespaces or after a long reorg', async () => {
  const served = async (depth: number, method: string): Promise<boolean> => {
    const { reorg, switchTo, head, request } = beforeReorg()
    switchTo(depth, reorg(depth, 1))
    return 'items' in (await request(call(method, 'latest'), { head }))
  }
  assert.equal(await served(8, 'eth_getHeaderByNumber'), true)
  assert.equal(await served(9, 'eth_getHeaderByNumber'), false)
  assert.equal(await served(1, 'debug_getRawHeader'), false)
})

test("a block above the announced head fails immediately with geth's errors", async () => {
  const { add, items } = replica()
  add()
  const calls = [
    call('eth_getBlockByNumber', '0x2', false),
    call('eth_getBalance', alice, '0x2'),
    call('eth_getBalance', alice, `0x${'77'.repeat(32)}`),
    call('eth_getLogs', { fromBlock: '0x1', toBlock: '0x2' }),
    call('eth_getLogs', { fromBlock: '0x3', toBlock: '0x2' }),
  ]
  const [block, number, hash, logs, backwards] = await items(calls)
  assert.equal(result(block), null)
  assert.deepEqual(error(number), { code: -32000, message: 'header not found' })
  assert.deepEqual(error(ifUnknown(hash)), { code: -32000, message: 'header for hash not found' })
  assert.deepEqual(error(logs), { code: -32602, message: 'block range extends beyond current head block' })
  assert.deepEqual(error(backwards), { code: -32602, message: 'invalid block range params' })
})

test('a call for a block that is only announced gets a retryable error while the rest of its batch succeeds', async () => {
  const { add, sharedStatus, items } = replica()
  add()
  sharedStatus.announce(2)
  const responses = items([call('eth_getBalance', alice, '0x2'), call('eth_getBalance', alice, '0x1')])
  const [late, early] = await responses
  assert.equal(late?.kind, 'retry')
  assert.deepEqual(error(late), {
    code: -32005,
    message: 'the block is not available on this replica yet (block 2), try again',
  })
  assert.equal(result(early), '0x1')
})

test('requests fail as not ready until the replica reaches the end of the feed', async () => {
  const chain = createChainBuilder()
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setApplied(7)
  sharedStatus.setFeedEnd(9)
  const handler = createTestHandler(
    { ...REPLICA_DEFAULTS, clientVersion: '', callGasMax: 1, callTimeMaxMs: 1, cacheBytes: 0 },
    {
      store: openStore(memoryKeyValue(), { compress: stored }),
      sharedStatus,
      config: chain.genesis.config,
      clock: createVirtualClock(),
      log: silent,
      meter: createMeterRegistry(),
    },
  )
  const body = utf8(JSON.stringify([call('eth_blockNumber'), 5]))
  const response = await handler.handle(body, {
    signal: new AbortController().signal,
    head: at(chain.next()),
  })
  assert.ok('items' in response)
  const message = 'not ready: catching up (at feed position 7 of 9), try again'
  assert.deepEqual(error(response.items[0]), { code: -32005, message })
  assert.equal(response.items[0]?.kind, 'retry')
  assert.equal(error(response.items[1]).code, -32600)
})

test("a replica serves a gateway's head while it starts over, has stopped following the feed, or may have wrong state", async () => {
  const { add, items, sharedStatus } = replica()
  const head = at(add())

  for (const code of ['replica/catching-up', 'feed/masters-differ', ...HALTING_CONDITIONS] as const) {
    sharedStatus.setConditions([code])
    assert.equal(result((await items(call('eth_getBalance', alice, 'latest'), { head }))[0]), '0x1', code)
  }
})

test('calls that need a node are forwarded with a fallback response', async () => {
  const { add, items, write } = replica()
  const frames = Array.from({ length: 5 }, () => add())
  const blockHash = frames[1]?.block.header.hash
  write((writer) => assert.ok(writer.pruneHistory(3, 10_000)))
  const unknown = `0x${'55'.repeat(32)}`
  const expected: [Record<string, unknown>, unknown, object[]?][] = [
    [call('eth_getTransactionByHash', unknown), { result: null }],
    [call('eth_getRawTransactionByHash', unknown), { result: '0x' }],
    [call('eth_getTransactionCount', alice, 'pending'), serverError('pending state is not available')],
    [call('eth_getBlockByNumber', 'pending', false), serverError('pending block is not available')],
    [
      call('eth_getBalance', alice, '0x2'),
      serverError(
        'historical state of block 2 is not available: this replica holds the state of blocks 3 to 5',
      ),
      [{ number: 2, hash: blockHash }],
    ],
    [
      call('eth_sendRawTransaction', '0x00'),
      serverError('this request needs a node: send it to a gateway that has --masters'),
    ],
  ]
  const responses = await items(expected.map(([question]) => question))
  for (const [i, [question, otherwise, blocks = []]] of expected.entries()) {
    const item = responses[i]
    assert.equal(item?.kind, 'forward', JSON.stringify(question))
    assert.deepEqual(item.blocks.filter(Boolean), blocks)
    assert.notEqual(item.reason, 'other')
    assert.deepEqual(JSON.parse(item.otherwise), { jsonrpc: '2.0', id: 1, ...(otherwise as object) })
  }
  function serverError(message: string) {
    return { error: { code: -32000, message } }
  }
})

test('a head whose state is pruned yields notHeld instead of being forwarded at another head', async () => {
  const { add, request, items, write } = replica()
  const frames = [1, 2, 3, 4, 5].map(() => add())
  write((writer) => assert.ok(writer.pruneHistory(3, 10_000)))
  const [, second, third] = frames.map(at) as [HeadContext, HeadContext, HeadContext]
  const latest = call('eth_getBalance', alice, 'latest')
  assert.deepEqual(await request(latest, { head: second }), { kind: 'notHeld' })
  assert.equal(result((await items(latest, { head: third }))[0]), '0x3')

  const atFinalized = () =>
    items(call('eth_getBalance', alice, 'finalized'), { head: { ...third, finalized: second.head } })
  // As on a replica whose feed began after the finalized block.
  assert.equal((await atFinalized())[0]?.kind, 'forward')
  write((writer) => writer.setFinality({ safe: third.head, finalized: third.head, verified: third.head }))
  const [item] = await atFinalized()
  assert.equal(item?.kind, 'retry')
  assert.deepEqual(error(item), {
    code: -32005,
    message: 'the state of the safe or finalized block has been pruned on this replica (block 2), try again',
  })
})

test('an unknown receipt is null and is not forwarded', async () => {
  const { add, items } = replica()
  add()
  assert.equal(result((await items(call('eth_getTransactionReceipt', `0x${'55'.repeat(32)}`)))[0]), null)
})

test('safe and finalized are not found until finality is first reported', async () => {
  const { add, items } = replica()
  add()
  const responses = await items(['safe', 'finalized'].map((tag) => call('eth_getBlockByNumber', tag, false)))
  assert.deepEqual(
    responses.map((item) => error(item).message),
    ['safe block not found', 'finalized block not found'],
  )
})

test('notifications get no response, even if they fail', async () => {
  const { add, items } = replica()
  add()
  const methods = ['eth_blockNumber', 'eth_nothing', 'eth_sendRawTransaction']
  const responses = await items(methods.map((method) => ({ jsonrpc: '2.0', method, params: [] })))
  assert.deepEqual(
    responses.map(({ kind }) => kind),
    ['silent', 'silent', 'silent'],
  )
})

const log = (n: number): Log => ({
  address: makeAddress(n),
  topics: [bigintTo(BigInt(n), 32)],
  data: utf8(`${n}`),
})

test('eth_getLogs returns matching logs in order, with their positions', async () => {
  const { add, items } = replica()
  add({ logs: [[log(1), log(2)], [log(1)]] })
  add({ logs: [[log(3)]] })
  const [all] = (await items(call('eth_getLogs', { fromBlock: '0x1', toBlock: '0x2' }))).map(result)
  assert.deepEqual(
    (all as Record<string, string>[]).map((one) => [
      one['blockNumber'],
      one['transactionIndex'],
      one['logIndex'],
      one['data'],
    ]),
    [
      ['0x1', '0x0', '0x0', '0x31'],
      ['0x1', '0x0', '0x1', '0x32'],
      ['0x1', '0x1', '0x2', '0x31'],
      ['0x2', '0x0', '0x0', '0x33'],
    ],
  )
})

test("eth_getLogs rejects too many results with a suggested range in Infura's format", async () => {
  const { add, items } = replica({ logsMax: 10_000 })
  add({ logs: [[log(1)]] })
  add({ logs: [Array.from({ length: 9_999 }, () => log(2))] })
  add({ logs: [[log(3)]] })
  const [rejected] = await items(call('eth_getLogs', { fromBlock: '0x0', toBlock: '0x3' }))
  assert.deepEqual(error(rejected), {
    code: -32602,
    message: 'query returned more than 10000 results. Try with this block range [0x0, 0x2].',
    data: { from: '0x0', to: '0x2' },
  })
  const [fitting] = await items(call('eth_getLogs', { fromBlock: '0x0', toBlock: '0x2' }))
  assert.equal((result(fitting) as unknown[]).length, 10_000)
})

test("eth_getLogs limits its range by the operator's option, else by the node's limit, else not at all", async () => {
  const cases = [
    [{}, {}, undefined],
    [{}, { logRangeLimit: 4 }, undefined],
    [{}, { logRangeLimit: 3 }, 'exceed maximum block range 3'],
    [{ filterBlocksMax: 0 }, { logRangeLimit: 3 }, undefined],
    [{ filterBlocksMax: 5 }, {}, undefined],
    [{ filterBlocksMax: 4 }, {}, 'query exceeds max block range 4. Try with this block range [0x1, 0x4].'],
  ] as const
  for (const [options, learned, message] of cases) {
    const { chain, commit, items, sharedStatus } = replica(options)
    commit(...Array.from({ length: 5 }, () => chain.next()))
    sharedStatus.settings.setLearned(learned)
    const [item] = await items(call('eth_getLogs', { fromBlock: '0x1' }))
    assert.deepEqual(message ? error(item).message : result(item), message ?? [])
  }
})

test('eth_getLogs searches more than 10,000 blocks by default', async () => {
  const { chain, commit, items } = replica()
  commit(...Array.from({ length: 10_001 }, () => chain.next()))
  const [item] = await items(call('eth_getLogs', { fromBlock: '0x0', address: alice }))
  assert.deepEqual(result(item), [])
})

test('metrics count calls by method and errors by code, without a label for unknown methods', async () => {
  const { add, items, meter } = replica()
  add()
  await items([call('eth_blockNumber'), call('eth_made_up'), call('eth_made_up_too'), call('eth_getBalance')])
  const text = meter.render()
  assert.match(text, /drover_replica_calls_total\{method="eth_blockNumber"\} 1/)
  assert.match(text, /drover_replica_calls_total\{method="other"\} 2/)
  assert.match(text, /drover_replica_call_errors_total\{code="-32601"\} 2/)
  assert.match(text, /drover_replica_call_errors_total\{code="-32602"\} 1/)
  assert.doesNotMatch(text, /made_up/)
})

test('a batch rejects its remaining calls once the response size limit is reached', async () => {
  const clock = createVirtualClock()
  const { add, items } = replica({ clock })
  add({ logs: [[{ address: ALICE, topics: [], data: new Uint8Array(4_500_000) }]] })
  const pending = items(Array.from({ length: 5 }, () => call('eth_getLogs', { fromBlock: '0x1' })))
  await clock.advance(100) // the batch yields after each call
  const responses = await pending
  assert.deepEqual(
    responses.map((item) => JSON.parse(textOf(item)).error?.code),
    [undefined, undefined, undefined, -32003, -32003],
  )
})

const LONG_BODIES_MAX = replicaRpcLimits.longBatchesMax.value
const FLOOD_SIZE = 80

test('long batches run up to a limit, and the others wait', async () => {
  const clock = createVirtualClock()
  const { add, items } = replica({ clock })
  add({ logs: [[{ address: ALICE, topics: [], data: new Uint8Array(200_000) }]] })
  const body = Array.from({ length: 3 }, () => call('eth_getLogs', { fromBlock: '0x1' }))
  const crowd = Array.from({ length: FLOOD_SIZE }, () => items(body))
  await clock.advance(1_000)
  for (const responses of await Promise.all(crowd))
    assert.deepEqual(
      responses.map(({ kind }) => kind),
      ['encoded', 'encoded', 'encoded'],
    )
  const later = items(body)
  await clock.advance(100)
  assert.ok(
    (await later).every(({ kind }) => kind === 'encoded'),
    'the lane is empty again',
  )
})

test('light batches queue behind long ones, and stop queueing once those finish', async () => {
  const clock = createVirtualClock()
  const { add, items } = replica({ clock })
  add({ logs: [[{ address: ALICE, topics: [], data: new Uint8Array(200_000) }]] })
  const long = Array.from({ length: 3 }, () => call('eth_getLogs', { fromBlock: '0x1' }))
  const light = Array.from({ length: 20 }, () => call('eth_getBalance', alice, 'latest'))
  const isServed = async (): Promise<boolean> =>
    (await items(light)).every(({ kind }) => kind === 'responded')
  const longOnes = Promise.all([items(long), items(long)])
  let responded = 0
  const waiting = Array.from({ length: 10 }, () => isServed().finally(() => responded++))
  await settled()
  assert.equal(responded, 0)
  const later = longOnes.then(() => Promise.all(Array.from({ length: FLOOD_SIZE }, isServed)))
  await clock.advance(1_000)
  assert.ok([...(await Promise.all(waiting)), ...(await later)].every(Boolean))
})

async function settled(): Promise<void> {
  for (let i = 0; i < 50; i++) await Promise.resolve()
}

test('a long batch from a gateway holds its permit until the response is sent', async () => {
  const clock = createVirtualClock()
  const { add, items } = replica({ clock })
  const frame = add({ logs: [[{ address: ALICE, topics: [], data: new Uint8Array(200_000) }]] })
  const body = Array.from({ length: 3 }, () => call('eth_getLogs', { fromBlock: '0x1' }))
  const head = at(frame)
  const releases: (() => void)[] = []
  const responded: number[] = []
  const crowd = Array.from({ length: LONG_BODIES_MAX + 1 }, async (_, i) => {
    const responses = await items(body, { head, holdPermit: (leave) => void releases.push(leave) })
    assert.ok(responses.every(({ kind }) => kind === 'encoded'))
    responded.push(i)
  })
  await clock.advance(1_000)
  assert.equal(responded.length, LONG_BODIES_MAX)
  releases.shift()?.()
  await clock.advance(1_000)
  await Promise.all(crowd)
  for (const leave of releases) leave()
})

test('a long batch that waits beyond its deadline times out', async () => {
  const clock = createVirtualClock()
  const { add, items } = replica({ clock })
  const head = at(add({ logs: [[{ address: ALICE, topics: [], data: new Uint8Array(200_000) }]] }))
  const body = Array.from({ length: 3 }, () => call('eth_getLogs', { fromBlock: '0x1' }))
  for (let i = 0; i < LONG_BODIES_MAX; i++) void items(body, { head, holdPermit() {} })
  const waiting = items(body, { untilMs: clock.nowMs() + 20_000 })
  await clock.advance(20_000)
  for (const item of await waiting) assert.match('json' in item ? item.json : '', /-32002.*request timed out/)
})

test('a reorged block is served by hash, with its own state', async () => {
  const { add, grow, write, commit, items } = replica()
  add()
  const leaves = add()
  const reorged = add({ logs: [[{ address: ALICE, topics: [], data: new Uint8Array(1) }]] })
  const { hash } = reorged.block.header
  write((writer) => {
    const undone = writer.undo()
    writer.putSide(fromHex(hash), encodeFrame(undone, stored))
  })
  const instead = grow({ parent: leaves, extra: 'instead', accounts: [] })
  commit(instead)
  const above = grow({ parent: instead })
  write((writer) => writer.putSide(fromHex(above.block.header.hash), encodeFrame(above, stored)))

  const results = (await items([
    call('eth_getBlockByHash', hash, false),
    call('eth_getBalance', alice, hash),
    call('eth_getBalance', alice, { blockHash: hash, requireCanonical: false }),
    call('eth_getBalance', alice, 'latest'),
    call('eth_getBlockReceipts', hash),
    call('eth_getLogs', { blockHash: hash }),
    call('eth_getBlockByNumber', '0x3', false),
  ])).map(result) as [
    { hash: string; number: string }, string, string, string,
    { blockHash: string }[], { blockHash: string; removed: boolean }[], { hash: string },
  ] // biome-ignore format: one line a kind
  assert.deepEqual([results[0].hash, results[0].number], [hash, '0x3'])
  assert.deepEqual(
    results.slice(1, 4),
    ['0x3', '0x3', '0x2'],
    "Alice's balance on the side chain and on the canonical chain",
  )
  assert.equal(results[4][0]?.blockHash, hash)
  assert.deepEqual([results[5][0]?.blockHash, results[5][0]?.removed], [hash, false])
  assert.equal(results[6].hash, instead.block.header.hash)
  const [early] = await items(call('eth_getBlockByHash', above.block.header.hash, false))
  assert.equal(result(ifUnknown(early)), null, 'a block above the head is not served early')

  const [rejected] = await items(call('eth_getBalance', alice, { blockHash: hash, requireCanonical: true }))
  assert.match(textOf(rejected as Item), /"code":-32000,"message":"hash is not currently canonical"/)
  const [raw] = await items(call('debug_getRawHeader', { blockHash: hash, requireCanonical: true }))
  assert.equal(
    result(raw as Item),
    toHex(reorged.block.header.rlp),
    'geth ignores requireCanonical for this method',
  )
})

test('logs of a removed block above a shorter chain are served, unless the block extends the head', async () => {
  const { add, grow, write, commit, items } = replica()
  add()
  const join = add()
  const first = add()
  const second = add({ logs: [[{ address: ALICE, topics: [], data: new Uint8Array(1) }]] })
  write((writer) => {
    for (const { block } of [second, first])
      retainRemoved(writer, block.header, encodeFrame(writer.undo(), stored))
  })
  const logs = async () =>
    (await items(call('eth_getLogs', { blockHash: second.block.header.hash })))[0] as Item
  assert.match(textOf(ifUnknown(await logs())), /unknown block/)
  commit(grow({ parent: join, extra: 'instead', accounts: [] }))
  assert.match(textOf(await logs()), /"blockNumber":"0x4"/)
})

test('safe and finalized behave as in geth while no block is finalized', async () => {
  const { add, items } = replica()
  add()
  const responsesOf = async (method: string, ...more: unknown[]): Promise<unknown[]> =>
    (await items(['safe', 'finalized'].map((tag) => call(method, tag, ...more)))).map((item) => {
      const { result, error } = JSON.parse(textOf(item)) as { result?: unknown; error?: { message: string } }
      return error?.message ?? result
    })
  assert.deepEqual(await responsesOf('eth_getHeaderByNumber'), [null, null])
  assert.deepEqual(await responsesOf('eth_getRawTransactionByBlockNumberAndIndex', '0x0'), ['0x', '0x'])
  const notFound = ['safe block not found', 'finalized block not found']
  assert.deepEqual(await responsesOf('eth_getBlockByNumber', false), notFound)
  assert.deepEqual(await responsesOf('eth_getTransactionByBlockNumberAndIndex', '0x0'), notFound)
})

test('drover_getBlockDelta serves blocks within the state history, including reorged ones', async () => {
  const { add, write, grow, commit, items } = replica()
  const leaves = add()
  const slot = { address: ALICE, key: new Uint8Array(32), value: new Uint8Array(32).fill(7) }
  const reorged = add({ slots: [slot] })
  write((writer) => writer.putSide(fromHex(reorged.block.header.hash), encodeFrame(writer.undo(), stored)))
  commit(grow({ parent: leaves, extra: 'instead', accounts: [] }))
  const { number, hash } = reorged.block.header
  const calls = [hash, '0x2', '0x0', '0x9'].map((selector) => call('drover_getBlockDelta', selector))
  const [side, empty, first, none] = await items(calls)
  const zero = `0x${'00'.repeat(32)}`
  assert.deepEqual(result(side), {
    number: `0x${number}`,
    hash,
    accounts: { [alice]: { nonce: '0x0', balance: '0x2', codeHash: EMPTY_CODE_HASH } },
    storage: { [alice]: { [zero]: `0x${'07'.repeat(32)}` } },
  })
  assert.deepEqual((result(empty) as { accounts: object }).accounts, {})
  assert.ok(
    first?.kind === 'forward' && first.reason === 'old_state',
    'another replica may have more history',
  )
  assert.match(first.otherwise, /changes of block 0 are not available.* blocks 1 to 2/)
  assert.equal(result(none), null)
})

test('drover_status reports the cluster and the served blocks', async () => {
  const { add, items } = replica()
  const { hash, number } = add().block.header
  const [item] = await items(call('drover_status'))
  assert.ok(item?.kind === 'forward', 'the gateway adds the ranges of the other replicas')
  const status = JSON.parse(item.otherwise as string).result as {
    head: object
    cluster: string
    stateFrom: string
  }
  assert.deepEqual(status.head, { number: `0x${number}`, hash })
  assert.deepEqual([typeof status.cluster, status.stateFrom], ['string', '0x0'])
})

test('a call with the block number overridden to head + 1 sees the head in BLOCKHASH', async () => {
  const { add, items } = replica()
  add()
  const { number, hash } = add().block.header
  // PUSH1 number, BLOCKHASH, 0 MSTORE, 32 0 RETURN.
  const code = `0x600${number}405f5260205ff3`
  const [item] = await items(
    call('eth_call', { to: alice }, 'latest', { [alice]: { code } }, { number: `0x${number + 1}` }),
  )
  assert.equal(result(item), hash)
})

test('any state override turns a precompile into an ordinary account', async () => {
  const { add, items } = replica()
  add()
  const identity = toHex(bigintTo(4n, 20))
  const overrides = [
    {},
    { [identity]: { code: '0x60aa60005360016000f3' } },
    { [identity]: { balance: '0x5' } },
  ]
  const responses = await items(
    overrides.map((override) => call('eth_call', { to: identity, input: '0x07' }, 'latest', override)),
  )
  assert.deepEqual(
    responses.map((item) => JSON.parse(textOf(item)).result),
    ['0x07', '0xaa', '0x'],
  )
})

test('signing methods report an unknown account and are never forwarded', async () => {
  const { add, items } = replica()
  add()
  const whole = { from: alice, to: alice, gas: '0x5208', gasPrice: '0x1', nonce: '0x0' }
  const responses = await items([
    call('eth_sign', alice, '0x01'),
    ...['eth_sendTransaction', 'eth_signTransaction', 'eth_resend'].map((method) => call(method, whole)),
  ])
  for (const item of responses) {
    assert.equal(item.kind, 'responded')
    assert.deepEqual(JSON.parse(textOf(item)).error, { code: -32000, message: 'unknown account' })
  }
})

test('a trace by transaction gets a final error from a replica without the index', async () => {
  const { items } = replica({ holds: 'state' })
  for (const method of [
    'debug_traceTransaction',
    'trace_transaction',
    'trace_get',
    'trace_replayTransaction',
  ]) {
    const more = /get|replay/.test(method) ? [[]] : []
    const [item] = await items(call(method, `0x${'11'.repeat(32)}`, ...more))
    assert.ok(item?.kind === 'forward')
    assert.match(item.otherwise, /"code":-32000,.*needs a replica with --serve all/)
  }
})
