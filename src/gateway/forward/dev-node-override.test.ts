import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Link, Status } from '#cluster/link/client.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { type Method, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { createWaitQueue } from '#gateway/head/waits.ts'
import { headAt } from '#gateway/testing/stub-replica.ts'
import { toForwardResponse, type ForwardResponse, type ForwardRequest } from './master-request.ts'
import { GATEWAY_CONDITIONS } from '#gateway/metrics.ts'
import type { Call } from '#gateway/calls/calls.ts'
import { createDevNodeOverride } from './dev-node-override.ts'

const HEAD = headAt(5)
const AT_HEAD = { blockHash: HEAD.head.hash }
const MISSING_DATA: ForwardResponse = { kind: 'error', json: '{"code":-32000}', errorKind: 'unknownBlock' }

function withDevNode(
  client: (requested: ForwardRequest) => ForwardResponse | undefined,
  member = { isDevNode: true },
) {
  const conditions = createConditions(GATEWAY_CONDITIONS, { log: silent, gauge: { set() {} } })
  const forward = { request: async (requested: ForwardRequest) => client(requested) }
  const clock = createVirtualClock()
  const waits = createWaitQueue(clock)
  let served = HEAD
  const head = { wait: waits.wait, served: () => served as never }
  const devNodeOverride = createDevNodeOverride({ forward, head, conditions, clock })
  /** Measures how long a read waits if this block is served 100 ms after the read arrives. */
  const waitedMs = async (
    number = served.head.number,
    { tag = 'latest', leftMs = 30_000 } = {},
  ): Promise<number> => {
    const startMs = clock.nowMs()
    const limits = { untilMs: startMs + leftMs, caller: new AbortController() }
    const calls = [{ method: 'eth_getBalance', params: ['0xaa', tag] } as Call]
    const waited = devNodeOverride.waitForDevNodeHead(calls, limits).then(() => clock.nowMs() - startMs)
    await clock.advance(100)
    served = headAt(number - 100)
    waits.wake()
    await clock.advance(5_000)
    return waited
  }
  const link = { address: 'm1:1', member } as unknown as Link
  const reportClientState = (state: string): void =>
    devNodeOverride.onStatus(link, { kind: 'masterStatus', phase: 'ready', client: { state } } as Status)
  reportClientState('connected')
  const read = async (own: string, method: string, ...params: unknown[]): Promise<string | undefined> => {
    const { where, repeatable } = methodOf(method) as Method
    const call = { idText: '7', method, params, requestText: '', notification: false, where, repeatable }
    const at = { head: HEAD, untilMs: 1_000, caller: new AbortController() }
    return (await devNodeOverride.compare(`{"jsonrpc":"2.0","id":7,${own}}`, { ...call, given: params }, at))
      ?.json
  }
  return { devNodeOverride, link, reportClientState, read, waitedMs, conditions }
}

test("the dev node's response overrides a different replica response, and raises a condition until they agree", async () => {
  let balance = '"0x5"'
  const { read, conditions } = withDevNode(() => ({ kind: 'result', json: balance }))
  assert.equal(await read('"result":"0x5"', 'eth_getBalance', '0xaa'), undefined)
  assert.deepEqual(conditions.all(), [])
  balance = '"0x6"'
  assert.equal(await read('"result":"0x5"', 'eth_getBalance', '0xaa'), '"0x6"')
  assert.deepEqual(conditions.all(), ['client/state-changed'])
  assert.equal(await read('"result":"0x6"', 'eth_getBalance', '0xaa'), undefined)
  assert.deepEqual(conditions.all(), [])
})

test("the dev node is queried at the replica's block, or at its own head if it has reverted that block", async () => {
  const requested: unknown[] = []
  const { read } = withDevNode(({ params }) => {
    requested.push(params)
    return JSON.stringify(params).includes('blockHash') ? MISSING_DATA : { kind: 'result', json: '"0x1"' }
  })
  assert.equal(await read('"result":"0x2"', 'eth_getBalance', '0xaa', 'latest'), '"0x1"')
  assert.equal(await read('"result":"0x2"', 'eth_getStorageAt', '0xaa', '0x0'), '"0x1"')
  assert.equal(await read('"result":"0x2"', 'eth_getBalance', '0xaa', '0x9'), '"0x1"')
  assert.deepEqual(requested, [
    ...[
      ['0xaa', AT_HEAD],
      ['0xaa', 'latest'],
    ],
    ...[
      ['0xaa', '0x0', AT_HEAD],
      ['0xaa', '0x0'],
    ],
    ['0xaa', '0x9'],
    ['0xaa', '0x9'],
  ])
})

test('a difference is ignored if the dev node does not repeat it', async () => {
  const balances = ['"0x6"', '"0x5"']
  const { read } = withDevNode(() => ({ kind: 'result', json: balances.shift() as string }))
  assert.equal(await read('"result":"0x5"', 'eth_getBalance', '0xaa'), undefined)
})

test('a revert at the dev node overrides the replica, but other errors and timeouts do not', async () => {
  const error = (code: number) => withDevNode(() => toForwardResponse({ error: { code, message: '' } }))
  const own = '"result":"0x5"'
  assert.equal(await error(3).read(own, 'eth_call', {}), '{"code":3,"message":""}')
  assert.equal(
    await error(3).read('"error":{"code":3,"message":"as geth says it"}', 'eth_call', {}),
    undefined,
  )
  assert.equal(await error(-32601).read(own, 'eth_getStorageValues', {}), undefined)
  assert.equal(await withDevNode(() => undefined).read(own, 'eth_call', {}), undefined)
})

test("a read waits for the dev node's newest block, but only once while the cluster stays behind", async () => {
  let newest: number | undefined = 105
  const { waitedMs } = withDevNode(() => ({
    kind: 'result',
    json: newest === undefined ? 'null' : `{"number":"0x${newest.toString(16)}"}`,
  }))
  assert.equal(await waitedMs(), 0)
  newest = 107
  assert.equal(await waitedMs(107), 100)
  newest = 120
  assert.equal(await waitedMs(108), 3_000)
  newest = 121
  assert.equal(await waitedMs(109), 0)
  newest = 110 // after evm_revert
  assert.equal(await waitedMs(110), 100)
  newest = 111
  assert.equal(await waitedMs(110, { tag: 'finalized' }), 0)
  assert.equal(await waitedMs(110, { leftMs: 2_000 }), 1_000)
  newest = undefined
  assert.equal(await waitedMs(), 0)
})

test("a read is bound to the dev node's newest block only if that block is served", async () => {
  const boundTo = (newest: number): Promise<number> => {
    const { devNodeOverride } = withDevNode(() => ({
      kind: 'result',
      json: `{"number":"0x${newest.toString(16)}"}`,
    }))
    const calls = [{ method: 'eth_getBalance', params: ['0xaa'] } as Call]
    return devNodeOverride.waitForDevNodeHead(calls, {
      untilMs: Number.MIN_SAFE_INTEGER,
      caller: new AbortController(),
    })
  }
  assert.deepEqual(
    [await boundTo(HEAD.head.number), await boundTo(HEAD.head.number + 1)],
    [HEAD.head.number, 0],
  )
})

test('the override applies only to state reads, and only while a dev node is connected', () => {
  const { devNodeOverride, link, reportClientState } = withDevNode(() => undefined)
  const isWanted = (method: string): boolean => devNodeOverride.isActive({ method })
  assert.deepEqual(['eth_call', 'eth_getLogs', 'eth_getProof'].map(isWanted), [true, false, false])
  reportClientState('unreachable')
  assert.equal(devNodeOverride.isActive(), false)
  reportClientState('connected')
  devNodeOverride.lost(link)
  assert.equal(devNodeOverride.isActive(), false)
  assert.equal(withDevNode(() => undefined, { isDevNode: false }).devNodeOverride.isActive(), false)
})
