import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'
import { block, headAt } from '#gateway/testing/stub-replica.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { createForwarder } from '#master/forwarding/forwarder.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { METHODS, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { needOf, withParam } from '#ethereum/rpc/methods/need.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { unknownBlockResponse } from './block-params.ts'
import { ownCall } from '#gateway/calls/calls.ts'

const SERVED = 105
const NEXT = quantityText(SERVED + 1)
const { hash: HASH } = block(SERVED + 1)
const POLL = rpc('eth_getBlockByNumber', [NEXT, false])
const RECEIPT = rpc('eth_getTransactionReceipt', [HASH])

/** A call for each parameter of each method that can select the next block, by number or by a hash. */
const CALLS = Object.keys(METHODS).flatMap((method) => {
  const { where, blocks = [] } = methodOf(method) ?? {}
  if (method === 'eth_feeHistory') return rpc(method, ['0x1', NEXT, []])
  return (where === 'replica' ? blocks : []).flatMap(({ index, field, by, isHashOnly }) =>
    (by === 'transaction' || isHashOnly ? [HASH] : [NEXT, HASH]).map((value) =>
      rpc(method, withParam([], index, field ? { [field]: value } : value)),
    ),
  )
})

/** Returns geth's denial if a call selects a block above the head, and otherwise the head's number. */
function respondAt(head: ReturnType<typeof headAt>, { id, method, params }: ReturnType<typeof rpc>): string {
  const call = { ...ownCall(method, params), params }
  const { blocks } = needOf(call, { head, numberOf: () => SERVED + 1 })
  const later = blocks.find(({ number = 0 }) => number > head.head.number)
  const { kind, json } = later
    ? unknownBlockResponse(call, later, head)
    : { kind: 'result', json: head.head.number }
  return `{"jsonrpc":"2.0","id":${id},"${kind}":${json}}`
}

/** Starts a cluster in which no status tells of a block above the served one, whatever the node has. */
async function rig(number: number) {
  const node = { number, branch: 0, calls: 0, delayMs: 1 }
  const stage = await openHarness({
    replicas: [{ respond: () => undefined }],
    masters: [() => undefined],
    cacheBytes: 1e6,
  })
  for (const replica of stage.replicas)
    replica.respond = async (body, { head }) => {
      const calls = JSON.parse(fromUtf8(body))
      const items = [calls]
        .flat()
        .map((call) => ({ kind: 'responded' as const, json: respondAt(head, call) }))
      return { batch: Array.isArray(calls), items, block: head.head }
    }
  const request = async () => {
    const result = { ...block(node.number, node.branch), number: quantityText(node.number) }
    node.calls++
    await stage.clock.sleep(node.delayMs)
    return { result }
  }
  for (const master of stage.masters) {
    master.client = { state: 'connected', number: SERVED, behind: 0 }
    master.forward = createForwarder({
      client: { request },
      clock: stage.clock,
      callsMax: 64,
      clientState: () => 'connected',
      metrics: createMasterMetrics(createMeterRegistry()),
    })
  }
  await stage.clock.advance(200)
  return { ...stage, node }
}

test('every method waits for a block that only the node has, and all share the check', async () => {
  await using stage = await rig(SERVED + 1)
  const responses = Promise.all(CALLS.map((call) => stage.begin(call)))
  await stage.grow(300)
  const results = await responses
  assert.ok(CALLS.length > 60)
  assert.deepEqual(
    CALLS.filter((_, i) => results[i]?.json.result !== SERVED + 1),
    [],
  )
  assert.ok(stage.node.calls <= 2, `${stage.node.calls} calls`)
})

test('a lookup waits for a block that has replaced the served head at the same height', async () => {
  await using stage = await rig(SERVED)
  stage.node.branch = 1
  const response = stage.begin(RECEIPT)
  await stage.clock.advance(300)
  stage.replicas[0]?.apply(headAt(6, block(SERVED, 1)))
  await stage.clock.advance(100)
  await response
  assert.deepEqual(stage.replicas[0]?.received.at(-1)?.head.head, block(SERVED, 1))
})

test('a batch moves to the announced block as a whole, and still denies a later one', async () => {
  await using stage = await rig(SERVED + 1)
  const response = stage.begin([
    rpc('eth_blockNumber'),
    POLL,
    rpc(POLL.method, [quantityText(SERVED + 2), false]),
  ])
  await stage.grow(300)
  assert.deepEqual(
    (await response).json.map(({ result }: { result: unknown }) => result),
    [NEXT, SERVED + 1, null],
  )
})

test('neither a cached denial nor a check that began before the request hides a new block', async () => {
  await using stage = await rig(SERVED)
  for (let i = 0; i < 3; i++) await stage.post(POLL)
  stage.node.delayMs = 100
  const early = stage.begin(POLL)
  await stage.clock.advance(50)
  stage.node.number++
  const late = stage.begin(POLL)
  await stage.grow(400)
  assert.deepEqual([(await early).json.result, (await late).json.result], [null, SERVED + 1])
})

test('polls for the next block at two gateways cost the node 50 calls a second', async () => {
  await using stage = await rig(SERVED)
  const other = await stage.addGateway()
  const polls = []
  for (let ms = 0; ms < 1_000; ms += 4) {
    polls.push(stage.begin(POLL), other.begin(RECEIPT))
    await stage.clock.advance(4)
  }
  assert.ok(stage.node.calls <= 50, `${stage.node.calls} calls`)
  await stage.clock.advance(100)
  for (const { json, ms } of await Promise.all(polls)) assert.ok(json.result === null && ms < 60, `${ms} ms`)
})

test('reads of served blocks and of the far future do not reach the node', async () => {
  await using stage = await rig(SERVED + 1)
  for (const selector of ['latest', '0x1', '0xffffff']) await stage.post(rpc(POLL.method, [selector, false]))
  assert.equal(stage.node.calls, 0)
})

test('the denial is prompt if the node or its master does not respond', async () => {
  await using stage = await rig(SERVED + 1)
  stage.node.delayMs = 60_000
  const slow = await stage.post(POLL)
  stage.transport.stall('m0:1')
  await stage.clock.advance(1_000)
  const silent = await stage.post(POLL)
  assert.deepEqual([slow.json.result, silent.json.result], [null, null])
  assert.ok(slow.ms < 400 && silent.ms < 20, `${slow.ms} and ${silent.ms} ms`)
})

test('while the head is stalled, a block of the node gets a retryable error, and only one lookup waits', async () => {
  await using stage = await rig(SERVED + 1)
  assert.equal((await stage.post(POLL)).json.error.code, -32005)
  const first = await stage.post(RECEIPT)
  const second = await stage.post(RECEIPT)
  assert.deepEqual([first.json.result, second.json.result], [null, null])
  assert.ok(first.ms >= 2_000 && second.ms < 60)
})

test('the wait ends with the denial if the node drops the block', async () => {
  await using stage = await rig(SERVED + 1)
  stage.clock.after(100, () => stage.node.number--)
  const { json, ms } = await stage.post(POLL)
  assert.ok(json.result === null && ms < 1_500)
})
