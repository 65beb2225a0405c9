/** Logs that only a node has, such as those of Polygon's older state syncs, reach a gateway's callers in every form. */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { withFilterStore } from '#cluster/link/filter-store.ts'
import { cursorAt } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import { openHarness, rpc, type StubHandler } from './testing/harness.ts'
import { block, headAt } from './testing/stub-replica.ts'

const NUMBER = 106
const { hash } = block(NUMBER)
const LOG = { address: `0x${'10'.repeat(20)}`, topics: [], logIndex: '0x0', blockHash: hash, removed: false }
const EVERY_LOG = { kind: 'logs', addresses: [], topics: [] } as const
const RESULTS: Readonly<Record<string, unknown>> = {
  eth_getLogs: [LOG],
  eth_getBlockReceipts: [{ blockHash: hash, logs: [LOG] }],
}

/** Responds to a request for a header or a block. */
const headers: StubHandler = (_method, [selector]) => {
  const number = String(selector).length > 20 ? Number(selector) / 16 : Number(selector)
  const own = { number: `0x${number.toString(16)}`, hash: block(number).hash }
  return { result: { ...own, parentHash: block(number - 1).hash } }
}

/** Opens a gateway whose replica leaves all logs and receipts to the node. */
async function openStage() {
  const stage = await openHarness({
    replicas: [
      {
        respond: (method, params) => (method in RESULTS ? undefined : headers(method, params)),
        forward: withFilterStore(createVirtualClock(), () => assert.fail()),
      },
    ],
    masters: [
      (method, params) => (method in RESULTS ? { result: RESULTS[method] } : headers(method, params)),
    ],
  })

  const replica = stage.replicas[0] ?? assert.fail()
  const { respond } = replica
  replica.respond = async (...request) => {
    const response = await respond(...request)
    assert.ok('items' in response)
    const items = response.items.map((item) =>
      item.kind === 'forward' ? { ...item, reason: 'client_only' as const } : item,
    )
    return { ...response, items }
  }

  const received: unknown[] = []
  const consumer = {
    notify: (result: Uint8Array) => void received.push(JSON.parse(fromUtf8(result))),
    onLost: (reason: string) => void received.push(reason),
  }
  return { ...stage, events: stage.gateway.sockets.events, consumer, received }
}

test("eth_getLogs and a filter return the node's logs", async () => {
  await using stage = await openStage()
  const id = (await stage.post(rpc('eth_newFilter', [{}]))).json.result
  await stage.grow()

  const range = { fromBlock: '0x69', toBlock: '0x6a' }
  assert.deepEqual((await stage.post(rpc('eth_getLogs', [range]))).json.result, [LOG])
  assert.deepEqual((await stage.post(rpc('eth_getFilterChanges', [id]))).json.result, [LOG])
})

test("a subscription gets the node's logs", async () => {
  await using stage = await openStage()
  stage.events.open('live', EVERY_LOG, stage.consumer)
  await stage.grow()
  await stage.clock.advance(100)
  assert.deepEqual(stage.received, [LOG])
})

test("the replay after a cursor has the node's logs", async () => {
  await using stage = await openStage()
  await stage.grow()
  const resumed = stage.events.resume('replayed', EVERY_LOG, stage.consumer, cursorAt(headAt(5)))
  await stage.clock.advance(100)
  assert.deepEqual([await resumed, stage.received], ['resumed', [LOG]])
})

test('a subscription is closed if no node serves the logs', async () => {
  await using stage = await openStage()
  for (const master of stage.masters) master.respond = () => ({ result: null })
  stage.events.open('live', EVERY_LOG, stage.consumer)
  await stage.grow()
  await stage.clock.advance(120_000)
  assert.deepEqual(stage.received, ['unreadable'])
})
