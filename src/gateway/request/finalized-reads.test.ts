import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { signatureOf } from '#ethereum/rpc/methods/signature.ts'
import { openHarness, requestOf, rpc, type StubHandler } from '#gateway/testing/harness.ts'
import { block, headAt } from '#gateway/testing/stub-replica.ts'

/** The finalized block of the stubs' heads. */
const FINALIZED = 80
const ADDRESS = `0x${'11'.repeat(20)}`
const UNKNOWN_HASH = `0x${'ee'.repeat(32)}`
const NO_LEASE = /^gateway cannot confirm the current head \(it serves only blocks up to finalized block 80,/

/** Each block has one transaction, with the hash of the block. */
const respond: StubHandler = (method, params) => {
  if (method === 'eth_getHeaderByNumber') return { result: { hash: block(Number(params[0])).hash } }
  if (method !== 'eth_getHeaderByHash' && method !== 'eth_getTransactionReceipt') return { result: method }
  const [hash] = params as [string]
  const number = quantityText(Math.floor(Number(hash) / 16))
  return { result: hash === UNKNOWN_HASH ? null : { number, blockNumber: number } }
}

/** Opens a gateway that has had a lease, and has been cut off from its group for a long time. */
async function openCutOff(handler = respond) {
  const harness = await openHarness({ replicas: [{ respond: handler }], isInGroup: true })
  assert.equal((await harness.post(rpc('eth_blockNumber'))).json.result, '0x69')
  harness.cutFromGroup()
  await harness.clock.advance(12_000)
  return harness
}

/** Builds the parameters of a method, with `selector` in each place that names a block or a transaction. */
function paramsOf(method: keyof typeof METHODS, selector: unknown): unknown[] {
  return signatureOf(METHODS[method]).params.map(({ type }) => {
    if (/filter$/i.test(type)) return { fromBlock: '0x1', toBlock: selector }
    return type === 'block' || type === 'number' || type === 'hash' ? selector : ADDRESS
  })
}

test('a gateway without a lease serves each method for a finalized block, and for no tag or later block', async () => {
  await using harness = await openCutOff()
  const methods = (Object.keys(METHODS) as (keyof typeof METHODS)[]).filter(
    (method) =>
      METHODS[method].where === 'replica' &&
      signatureOf(METHODS[method]).params.some(({ type }) =>
        /^(block|number|hash|(traceF|stateF|f)ilter)$/.test(type),
      ),
  )
  const servedFor = async (selector: unknown): Promise<string[]> => {
    const { json, headers } = await harness.post(methods.map((one) => rpc(one, paramsOf(one, selector), one)))
    assert.equal(headers['x-block-number'], undefined)
    for (const { error } of json) if (error) assert.match(error.message, NO_LEASE)
    return json.flatMap((one: { id: string }) => ('result' in one ? one.id : []))
  }
  const beyond = [quantityText(FINALIZED + 1), block(FINALIZED + 1).hash, { blockHash: UNKNOWN_HASH }]
  for (const selector of [
    'latest',
    'safe',
    'finalized',
    'earliest',
    'pending',
    null,
    UNKNOWN_HASH,
    ...beyond,
  ])
    assert.deepEqual(await servedFor(selector), [], JSON.stringify(selector))
  const served = [...(await servedFor(quantityText(FINALIZED))), ...(await servedFor(block(FINALIZED).hash))]
  assert.deepEqual(
    methods.filter((method) => !served.includes(method)),
    ['debug_traceBadBlock', 'drover_getStateChanges', 'drover_getLogs', 'drover_transactionStatus'],
  )
})

test('a gateway without a lease serves no filter that a replica may read as ending at the head', async () => {
  await using harness = await openCutOff()
  const fromBlock = '0x1'
  const toBlock = '0x2'
  const blockHash = block(2).hash
  const { json } = await harness.post([
    rpc('eth_getLogs', [{ fromBlock, toBlock, TOBLOCK: null }]),
    rpc('eth_getLogs', [{ blockHash, BlockHash: null }]),
    rpc('trace_filter', [{ fromBlock, ToBlock: toBlock }]),
    rpc('trace_filter', [{ blockHash }]),
    rpc('eth_callMany', [[], { BlockNumber: toBlock }]),
    rpc('eth_getLogs', [{ blockHash, toBlock: null }]),
  ])
  assert.equal(json.pop().result, 'eth_getLogs')
  for (const { error } of json) assert.match(error?.message ?? '', NO_LEASE)
})

test('a gateway without a lease does not take a removed block for a finalized one', async () => {
  await using harness = await openCutOff()
  const { json } = await harness.post(
    [0, 1].map((fork) => rpc('eth_getBlockByHash', [block(7, fork).hash, false])),
  )
  assert.equal(json[0].result, 'eth_getBlockByHash')
  assert.match(json[1].error?.message ?? '', NO_LEASE)
})

test('X-Min-Block does not reveal how far the replicas of a gateway without a lease are', async () => {
  await using harness = await openCutOff()
  const { json } = await harness.post(rpc('eth_getBalance', [ADDRESS, '0x1']), {
    headers: { 'x-min-block': '1000' },
  })
  assert.equal(json.result, 'eth_getBalance')
})

test('a gateway without a lease never reports a finalized object as absent', async () => {
  const responses = [
    { result: null },
    undefined, // the replica passes the call on
    { error: { code: -32000, message: 'historical state of block 7 is not available: it has 9 to 300' } },
    { error: { code: 3, message: 'execution reverted' } },
  ]
  await using harness = await openCutOff((_, params) => responses[Number(params.at(-1))])
  const calls = responses.map((_, i) => rpc('eth_call', [{}, quantityText(i)]))
  const { json } = await harness.post(calls.with(2, rpc('drover_getBlockDelta', ['0x2'])))
  for (const { error } of json.slice(0, 3)) assert.match(error.message, NO_LEASE)
  assert.equal(json[3].error.message, 'execution reverted')
})

test('a gateway without a lease reads at the newest head of its replicas, but only up to its last lease', async () => {
  await using harness = await openCutOff()
  const later = { ...headAt(300), safe: block(390), finalized: block(380) }
  harness.replicas[0]?.apply(later)
  await harness.clock.advance(200)
  const balanceAt = (number: number) => harness.post(rpc('eth_getBalance', [ADDRESS, quantityText(number)]))
  const { json, ms } = await balanceAt(FINALIZED)
  assert.equal(json.result, 'eth_getBalance')
  assert.ok(ms < 50, 'without waiting for a lease')
  assert.deepEqual(harness.replicas[0]?.received.at(-1)?.head.head, later.head)
  assert.match((await balanceAt(380)).json.error.message, NO_LEASE)
})

for (const [hasStore, what, served] of [
  [true, 'serves the blocks that the head record has as finalized', 'eth_getBalance'],
  [false, 'does not take the finalized block from its replicas', -32005],
] as const)
  test(`a new gateway that waits ${hasStore ? 'with' : 'without'} the control store ${what}`, async () => {
    await using harness = await openHarness({ replicas: [{ respond }], isInGroup: true })
    await harness.post(rpc('eth_blockNumber'))
    await harness.clock.advance(2_000)
    const { post } = harness.addToGroup({ hasStore })
    await harness.clock.advance(12_000)
    harness.replicas[0]?.apply({ ...headAt(300), safe: block(390), finalized: block(380) })
    await harness.clock.advance(200)
    const selectors = [
      quantityText(FINALIZED),
      block(FINALIZED).hash,
      quantityText(FINALIZED + 1),
      'finalized',
      'latest',
    ]
    const { json, headers } = await post(selectors.map((one) => rpc('eth_getBalance', [ADDRESS, one])))
    assert.deepEqual(
      json.map((one: { result?: string; error?: { code: number } }) => one.result ?? one.error?.code),
      [served, served, -32005, -32005, -32005],
    )
    assert.equal(headers['x-block-number'], undefined)
  })

test('a gateway that loses its lease is not ready before a read fails, and serves finalized blocks throughout', async () => {
  await using harness = await openHarness({ replicas: [{ respond }], isInGroup: true, timeoutMs: 30_000 })
  await harness.post(rpc('eth_blockNumber'))
  harness.cutFromGroup()
  let unreadyMs = Infinity
  let failedMs = Infinity
  const finalizedReads = []
  for (const startMs = harness.clock.nowMs(); harness.clock.nowMs() < startMs + 12_000;) {
    const ready = await harness.gateway.handle(requestOf('', { method: 'GET', target: '/ready' }))
    if (ready.status === 503) unreadyMs = Math.min(unreadyMs, harness.clock.nowMs())
    void harness.begin(rpc('eth_blockNumber')).then(({ json }) => {
      if (json.error) failedMs = Math.min(failedMs, harness.clock.nowMs())
    })
    finalizedReads.push(harness.begin(rpc('eth_getBalance', [ADDRESS, '0x1'])))
    await harness.clock.advance(250)
  }
  assert.ok(failedMs < Infinity && failedMs - unreadyMs >= 5_000, `${unreadyMs} ms and ${failedMs} ms`)
  for (const { json } of await Promise.all(finalizedReads)) assert.equal(json.result, 'eth_getBalance')
})

test('a gateway without a lease times each outage of its replicas from its own start', async () => {
  const node: StubHandler = (method) => ({ result: method === 'eth_getBalance' ? 'node' : block(105) })
  await using harness = await openHarness({ replicas: [{ respond }], masters: [node], isInGroup: true })
  const { clock, transport } = harness
  await harness.post(rpc('eth_blockNumber'))
  harness.cutFromGroup()
  for (const [stalledMs, expected] of [
    [2_000, 'node'],
    [500, 'eth_getBalance'],
  ] as const) {
    await clock.advance(12_000)
    transport.stall('r0:1')
    await clock.advance(stalledMs)
    const read = harness.begin(rpc('eth_getBalance', [ADDRESS, '0x1']))
    await clock.advance(50)
    transport.heal('r0:1')
    await clock.advance(1_000)
    assert.equal((await read).json.result, expected)
  }
})
