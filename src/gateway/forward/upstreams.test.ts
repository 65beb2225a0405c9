import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import { routingLimits } from '#gateway/routing/limits.ts'
import type { Links } from '#gateway/routing/links.ts'
import { block, headAt } from '#gateway/testing/stub-replica.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createTestForwarder } from '#gateway/testing/forwarder.ts'
import { Endpoint, type EndpointDeps } from './endpoint.ts'
import { pin } from './pin.ts'
import { Upstream } from './upstreams.ts'

/** Block 105, with block 80 finalized. */
const SERVED = headAt(5)

/** Sets up two upstreams at the served head, whose logs are their names. */
function setUp(blockMs?: number) {
  const clock = createVirtualClock()
  const healthy = { head: 105, branch: 0, hangs: false }
  const first = { ...healthy }
  const request: EndpointDeps['http']['request'] = async (url, options) => {
    const name = new URL(url).hostname
    const { head, branch, hangs } = name === 'first' ? first : healthy
    const { method, params } = JSON.parse(fromUtf8(options?.body as Uint8Array))
    if (hangs && method !== 'eth_chainId') {
      await clock.sleep(options?.timeoutMs ?? 0)
      return { status: 504, headers: {}, body: utf8('') }
    }
    const number = Number(params[0]) || head
    const results: Record<string, unknown> = {
      eth_chainId: '0x1',
      eth_blockNumber: quantityText(head),
      eth_getBlockByNumber: number <= head ? block(number, branch) : null,
      eth_getLogs: name,
    }
    return { status: 200, headers: {}, body: utf8(JSON.stringify({ result: results[method] })) }
  }
  const deps = { http: { request }, clock, log: silent, metrics: createGatewayMetrics(createMeterRegistry()) }
  const links = { identity: () => ({ chainId: 1 }) } as Pick<Links, 'identity'>
  const upstreams = ['first', 'second'].map(
    (name, index) =>
      new Upstream(new Endpoint(`http://${name}`, { kind: 'upstream', index }, deps), {
        ...deps,
        links,
        blockTimeMs: () => blockMs,
      }),
  )
  const { forwarder } = createTestForwarder(clock, undefined, upstreams)
  /** Reads the logs up to a block. Returns which upstream served them, and after how many milliseconds. */
  const read = async (to: number): Promise<[string, number]> => {
    const startMs = clock.nowMs()
    const params = [{ fromBlock: '0x1', toBlock: quantityText(to) }]
    const request = pin({ method: 'eth_getLogs', params }, { head: SERVED, chainFrom: 0 }, [])
    const limits = { untilMs: startMs + 30_000, caller: new AbortController() }
    let outcome: [string, number] | undefined
    void forwarder.request(request, limits).then((response) => {
      outcome = [typeof response === 'object' ? JSON.parse(response.json) : 'none', clock.nowMs() - startMs]
    })
    while (outcome === undefined) await clock.advance(100)
    return outcome
  }
  return { clock, first, read }
}

test('an upstream must have the newest block that can affect a read, and only a near one is waited for', async () => {
  for (const [state, to, expected] of [
    [{ head: 105 }, 105, ['first', 0]],
    [{ head: 104 }, 81, ['second', 500]],
    [{ head: 90 }, 81, ['second', 0]],
    [{ head: 80 }, 80, ['first', 0]],
    [{ head: 50 }, 40, ['second', 0]],
    [{ branch: 1 }, 80, ['second', 0]],
  ] as const) {
    const { first, read } = setUp()
    Object.assign(first, state)
    assert.deepEqual(await read(to), expected, JSON.stringify([state, to]))
  }
})

test('an upstream that is three seconds behind a fast chain is waited for', async () => {
  const { first, read } = setUp(200)
  first.head = 90
  assert.deepEqual(await read(81), ['second', 500])
})

test('an upstream that receives each block a little late serves every read', async () => {
  const { clock, first, read } = setUp()
  for (let i = 0; i < 30; i++) {
    first.head = 104
    clock.after(200, () => (first.head = 105))
    assert.deepEqual(await read(105), ['first', 250])
  }
})

test('a proxy that answers only eth_chainId opens its circuit breaker until its nodes are back', async () => {
  const { clock, first, read } = setUp()
  first.hangs = true
  for (let i = 0; i <= routingLimits.breakerFailuresMax.value; i++)
    assert.equal((await read(105))[0], 'second')
  assert.deepEqual(await read(105), ['second', 0])
  first.hangs = false
  await clock.advance(1_000)
  assert.deepEqual(await read(105), ['first', 0])
})
