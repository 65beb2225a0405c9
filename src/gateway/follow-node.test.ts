import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { silent } from '#base/io/logger.ts'
import { createForwarder } from '#master/forwarding/forwarder.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { parseMaxLag } from './group/freshness.ts'
import { chainAt } from './testing/client-chain.ts'
import { openHarness, requestOf, rpc, type StubHandler } from './testing/harness.ts'
import type { StubMaster } from './testing/stub-master.ts'
import { block, headAt } from './testing/stub-replica.ts'

const ADDRESS = `0x${'11'.repeat(20)}`
const balanceAt = (at: number | string) =>
  rpc('eth_getBalance', [ADDRESS, typeof at === 'number' ? quantityText(at) : at])
const NONCE = rpc('eth_getTransactionCount', [ADDRESS, 'pending'])
const MINED = block(120)
const RECEIPT = { blockNumber: quantityText(MINED.number), blockHash: MINED.hash }

/** Starts a gateway whose replica stays at block 105, beside a node that `moveNode` advances. */
async function open(options: Partial<Parameters<typeof openHarness>[0]> = {}) {
  const replica = {
    respond: (method: string) => (method === 'eth_getBalance' ? { result: 'replica' } : undefined),
  }
  const stage = await openHarness({ replicas: [replica], masters: [() => undefined], ...options })
  const master = stage.masters[0] as StubMaster
  let chain = { number: 105, fork: Infinity }
  const header = (number: number, branch = Number(number >= chain.fork)) => ({
    number: quantityText(number),
    hash: block(number, branch).hash,
    parentHash: block(number - 1, number > chain.fork ? branch : 0).hash,
  })
  const calls: string[] = []
  const request = async (method: string, [first, second]: readonly unknown[]) => {
    calls.push(method)
    if (method === 'eth_getBlockReceipts')
      return { error: { code: -32000, message: 'receipts length mismatch: 1 vs 0' } }
    if (method === 'eth_sendRawTransaction') return { result: block(0).hash }
    if (method === 'eth_getTransactionReceipt')
      return { result: chain.number < MINED.number ? null : RECEIPT }
    if (method.endsWith('ByNumber')) {
      if (first === 'latest') return { result: header(chain.number) }
      return { result: header(first === 'pending' ? chain.number + 1 : Number(first)) }
    }
    if (method.endsWith('ByHash')) return { result: header(Number(first) >> 4, Number(first) % 16) }
    if (method === 'eth_getLogs') return { result: [{ ...(first as object), removed: false }] }
    if (method === NONCE.method) return { result: chain.number < 105 ? '0x6' : '0x7' }
    return { result: second }
  }
  const metrics = createMasterMetrics(createMeterRegistry())
  master.forward = createForwarder({
    client: { request },
    callsMax: 8,
    clientState: () => 'connected',
    metrics,
  })
  const moveNode = (number: number, forMs: number, fork = chain.fork): Promise<void> => {
    chain = { number, fork }
    master.client = { ...master.client, number, chain: chainAt(number, { fork, callsMax: 3 }) }
    master.changed()
    return stage.clock.advance(forMs)
  }
  await moveNode(105, 2_500)
  const read = async (at: number | string) => (await stage.post(balanceAt(at))).json.result
  return {
    ...stage,
    calls,
    moveNode,
    /** Moves the node without a status. */
    slip: (number: number) => void (chain = { ...chain, number }),
    read,
    has: (code: ConditionCode) => stage.gateway.status().conditions.includes(code),
  }
}

for (const isInGroup of [false, true])
  test(`the node serves new blocks, and replicas what they have, ${isInGroup ? 'in a group' : 'at one gateway'}`, async () => {
    await using stage = await open({ isInGroup })
    await stage.moveNode(110, 5_700)
    const { json, headers } = await stage.post(balanceAt('latest'))
    assert.deepEqual(
      [json.result, headers['x-block-number'], headers['x-verified-number'], headers['x-drover-forwarded']],
      [{ blockHash: block(110).hash }, '110', '105', '1'],
    )
    assert.deepEqual([await stage.read(105), await stage.read(106)], ['replica', '0x6a'])
    assert.ok(stage.has('gateway/following-node'))

    await stage.moveNode(111, 200, 104)
    assert.deepEqual(
      [await stage.read(105), await stage.read(80)],
      ['0x69', 'replica'],
      'the replica has another block 105',
    )
    assert.equal((await stage.post(balanceAt('latest'))).headers['x-verified-number'], '80')

    stage.replicas[0]?.apply(headAt(9, block(111, 1)))
    await stage.clock.advance(200)
    assert.deepEqual([await stage.read('latest'), stage.has('gateway/following-node')], ['replica', false])
  })

test('following the node is no warning until the replicas have caught up once', async () => {
  const warnings: string[] = []
  const log = { ...silent, warn: (message: string) => void warnings.push(message) }
  const hasWarned = (): boolean => warnings.some((message) => message.startsWith('the head follows the node'))
  await using stage = await open({ log, replicas: [{ at: headAt(1), respond: () => undefined }] })
  await stage.moveNode(106, 5_700)
  assert.deepEqual([stage.has('gateway/following-node'), hasWarned()], [true, false])

  stage.replicas[0]?.apply(headAt(9, block(106)))
  await stage.clock.advance(200)
  assert.equal(stage.has('gateway/following-node'), false)
  await stage.moveNode(110, 5_700)
  assert.deepEqual([stage.has('gateway/following-node'), hasWarned()], [true, true])
})

test('after a reorg at the node, replicas serve their blocks up to the fork, and tags mean the same there', async () => {
  const respond: StubHandler = (method, [number]) => ({
    result: method === 'eth_getHeaderByNumber' ? block(Number(number)) : 'replica',
  })
  await using stage = await open({ replicas: [{ respond }] })
  await stage.moveNode(110, 5_700)
  await stage.moveNode(111, 200, 98)
  assert.deepEqual(
    [await stage.read(98), await stage.read(97), await stage.read('safe')],
    ['0x62', 'replica', 'replica'],
  )
  const { head, safe, finalized } = stage.replicas[0]?.received.at(-1)?.head ?? assert.fail()
  assert.deepEqual([head, safe, finalized], [block(97), block(90), block(80)])
})

test('a lookup at a node head reaches the replica that has the oldest blocks', async () => {
  const receipt = { blockNumber: '0x5' }
  await using stage = await open({
    replicas: [100, 50, 1].map((chainFrom) => ({ chainFrom, respond: () => ({ result: receipt }) })),
  })
  const lack = {
    kind: 'forward',
    reason: 'old_block',
    blocks: [],
    otherwise: '{"jsonrpc":"2.0","id":1,"result":null}',
  } as const
  for (const replica of stage.replicas.slice(0, 2))
    replica.respond = async () => ({ batch: false, items: [lack] })
  await stage.moveNode(110, 5_700)
  for (let i = 0; i < 6; i++)
    assert.deepEqual(
      (await stage.post(rpc('eth_getTransactionReceipt', [block(i).hash]))).json.result,
      receipt,
    )
})

test('a read of pending waits for a node that has rewound since its last status', async () => {
  await using stage = await open({ replicas: [] })
  stage.slip(102)
  stage.clock.after(300, () => stage.slip(105))
  assert.equal(
    Number((await stage.post(rpc('eth_getBlockByNumber', ['pending', false]))).json.result.number),
    106,
  )
  stage.slip(102)
  stage.clock.after(300, () => stage.slip(105))
  assert.equal((await stage.post(NONCE)).json.result, '0x7')
})

test('a gateway without any replica is ready, and notifies subscribers of every block', async () => {
  await using stage = await open({ replicas: [] })
  assert.equal((await stage.gateway.handle(requestOf('', { method: 'GET', target: '/ready' }))).status, 200)
  const hashes: unknown[] = []
  const notify = (result: Uint8Array) => void hashes.push(JSON.parse(fromUtf8(result)).hash)
  stage.gateway.sockets.events.open('1', { kind: 'headers' }, { notify, onLost: assert.fail })
  await stage.moveNode(107, 500)
  await stage.moveNode(107, 500, 107)
  assert.deepEqual(hashes, [block(106).hash, block(107).hash, block(107, 1).hash])
})

test('a filter costs the node one call for each block', async () => {
  await using stage = await open({ replicas: [] })
  const { json } = await stage.post(rpc('eth_newFilter', [{}]))
  await stage.moveNode(115, 500)
  stage.calls.length = 0
  assert.equal((await stage.post(rpc('eth_getFilterChanges', [json.result]))).json.result.length, 10)
  assert.deepEqual(stage.calls, Array(10).fill('eth_getLogs'))
})

test('a subscriber does not wait for receipts that geth has deleted', async () => {
  await using stage = await open({ replicas: [] })
  const losses: string[] = []
  const consumer = { notify: () => assert.fail(), onLost: (reason: string) => void losses.push(reason) }
  stage.gateway.sockets.events.open('1', { kind: 'receipts', transactions: [] }, consumer)
  await stage.moveNode(106, 1_000)
  assert.deepEqual(losses, ['unreadable'])
})

test('gateways without replicas share a filter, which reports each block once', async () => {
  await using stage = await open({ replicas: [] })
  const other = await stage.addGateway()
  await stage.clock.advance(2_500)
  const poll = rpc('eth_getFilterChanges', [(await stage.post(rpc('eth_newBlockFilter'))).json.result])
  for (const [i, { post }] of [other, stage, other].entries()) {
    await stage.moveNode(106 + i, 500)
    const { json, sent } = await post(poll)
    sent?.()
    assert.deepEqual(json.result, [block(106 + i).hash])
  }
})

test('a filter reports the logs that a reorg to a shorter branch has removed', async () => {
  await using stage = await open({ replicas: [] })
  await stage.moveNode(107, 500)
  const { json } = await stage.post(rpc('eth_newFilter', [{}]))
  await stage.moveNode(106, 2_500, 106)
  const logs = (await stage.post(rpc('eth_getFilterChanges', [json.result]))).json.result
  assert.deepEqual(
    logs.map(({ blockHash, removed }: Record<string, unknown>) => [blockHash, removed]),
    [
      [block(106).hash, true],
      [block(107).hash, true],
      [block(106, 1).hash, false],
    ],
  )
})

test('under load the head is held, and a pending nonce does not wait for it', async () => {
  await using stage = await open()
  for (let i = 0; i < 10; i++) await stage.post(Array.from({ length: 800 }, () => balanceAt('latest')))
  await stage.moveNode(106, 1_500)
  const first = await stage.post(NONCE)
  const second = await stage.post(NONCE)
  assert.deepEqual([first.json.result, first.ms > 400 && first.ms < 700, second.ms < 50], ['0x7', true, true])
  await stage.clock.advance(5_500)
  assert.deepEqual([await stage.read('latest'), stage.has('gateway/head-held')], ['replica', true])
  await stage.clock.advance(5_000)
  assert.deepEqual(
    [await stage.read('latest'), stage.has('gateway/head-held')],
    [{ blockHash: block(106).hash }, false],
  )
})

for (const replicas of ['stalled', 'absent'])
  test(`eth_sendRawTransactionSync returns the receipt from a node head, with ${replicas} replicas`, async () => {
    await using stage = await open(replicas === 'absent' ? { replicas: [] } : {})
    await stage.moveNode(MINED.number - 1, 5_700)
    const sent = stage.begin(rpc('eth_sendRawTransactionSync', ['0x01', 8_000]))
    await stage.clock.advance(3_000)
    assert.equal(stage.calls.filter((method) => method === 'eth_getTransactionReceipt').length, 1)
    await stage.moveNode(MINED.number, 6_000)
    assert.deepEqual((await sent).json.result, RECEIPT)
  })

test('a node that has forked below the finalized block holds up no call', async () => {
  const healthy: StubHandler = () => ({ result: '0x1' })
  await using stage = await open({ masters: [healthy, healthy], maxLag: parseMaxLag('2') })
  const [forked, other] = stage.masters as [StubMaster, StubMaster]
  const pending = rpc('eth_getBlockByNumber', ['pending', false])
  other.client = { ...other.client, number: 105 }
  await stage.post(pending)
  await stage.moveNode(110, 0, 50)
  forked.client = { ...forked.client, chain: undefined }
  forked.conditions = ['master/reorg-too-deep']
  await stage.clock.advance(10_000)
  const read = await stage.post(pending)
  const syncing = await stage.post(rpc('eth_syncing'))
  assert.deepEqual([read.json.result, read.ms < 50, syncing.json.result], ['0x1', true, false])

  other.client = { ...other.client, state: 'unreachable' }
  await stage.clock.advance(10_000)
  for (const call of [pending, NONCE, rpc('eth_getProof', [ADDRESS, [], 'latest'])]) {
    const { json, ms } = await stage.post(call)
    assert.deepEqual([json.error, ms < 50], [retryError('no_master'), true], call.method)
  }
})

test('a node on an invalid branch serves until the feed has another block at that height', async () => {
  const [invalid, valid] = ['0xbad', '0x1'].map(
    (result): StubHandler =>
      () => ({ result }),
  )
  await using stage = await openHarness({
    replicas: [{ respond: () => undefined }],
    masters: [invalid as StubHandler, valid as StubHandler],
  })
  const [first, second] = stage.masters as [StubMaster, StubMaster]
  const report = async (head: number, fork: number) => {
    const chain = chainAt(110, { fork, isDisproved: true, provenNumber: 105 })
    first.client = { ...first.client, number: 110, chain }
    second.client = { ...second.client, number: head }
    stage.replicas[0]?.apply((first.head = headAt(head - 100)))
    await stage.clock.advance(1_000)
    return (await stage.post(rpc('txpool_status'))).json.result
  }
  assert.equal(await report(105, 106), '0xbad', "the master's rules may be what is wrong")
  assert.equal(await report(106, Infinity), '0xbad', 'another master has proven its block')
  assert.equal(await report(107, 106), '0x1')
  await stage.clock.advance(20_000)
  assert.equal((await stage.post(rpc('eth_syncing'))).json.result, false)
})
