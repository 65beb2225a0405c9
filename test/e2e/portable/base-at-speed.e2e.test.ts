/**
 * A cluster beside a real Base node, at five blocks a second with the model's traffic and B20 tokens. It takes 3,000
 * blocks, or as many as DROVER_TEST_BASE_BLOCKS says.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { attach, type Bed, type ModelNode, openModel, startBaseNode } from '#test/bench/long-tail/bed.ts'
import { SIZES } from '#test/bench/long-tail/model.ts'
import { compareWithNode, type Exchange, localShare, sendTraffic } from '#test/bench/long-tail/traffic.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'

const BLOCKS = Number(process.env['DROVER_TEST_BASE_BLOCKS'] ?? 3_000)
/** The traffic is sent in rounds of this many blocks. */
const ROUND_BLOCKS = 50
const STATUS_BLOCKS = 100
const REQUESTS_PER_BLOCK = 4
const LOCAL_SHARE_MIN = { eth_call: 0.95, eth_estimateGas: 0.9 }
/** How many blocks the served head may be behind the node's: at 19 of 20 blocks, and at all. */
const LAG_MAX = { usual: 5, worst: 25 }
/** The most local responses that the node repeats, besides those that involve a native token directly. */
const COMPARED_MAX = 2_000

test("a cluster keeps up with Base's node, and keeps the model's calls and estimates off it", {
  ...needs('base-binary'),
  timeout: scaled(600_000 + 1_000 * BLOCKS),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const model = await openModel({ ...SIZES.quick, nativeTokens: 'B20' })
  const base = await startBaseNode(model, stack)
  const blockMs = await steadyRhythm(base)
  const { cluster } = await attach(base, { replicas: 2, rules: 'detected' }, stack)
  const { url } = cluster.gateway

  const lags: Promise<number>[] = []
  const statuses: Promise<{ readonly output: string }>[] = []
  const mine = async (): Promise<void> => {
    await base.mine()
    const head = base.head()
    lags.push(result(url, 'eth_blockNumber').then((served) => head - Number(served)))
    if (lags.length % STATUS_BLOCKS === STATUS_BLOCKS - ROUND_BLOCKS / 2)
      statuses.push(DroverProcess.run('status', '--gateway', url))
  }
  const bed: Bed = { cluster, node: { ...base, blockMs, mine } }

  const exchanges: Exchange[] = []
  const startMs = performance.now()
  while (lags.length < BLOCKS) {
    const requests = model.draw(ROUND_BLOCKS * REQUESTS_PER_BLOCK)
    exchanges.push(...(await sendTraffic(bed, requests, (ROUND_BLOCKS * blockMs) / 1_000)))
  }
  const meanMs = Math.round((performance.now() - startMs) / lags.length)
  t.diagnostic(`${lags.length} blocks, planned every ${blockMs} ms and made every ${meanMs} ms`)

  await t.test('the head keeps up', async (part) => {
    const sorted = (await Promise.all(lags)).sort((a, b) => a - b)
    const [median, usual, worst] = [0.5, 0.95, 1].map((share) => sorted[Math.ceil(share * sorted.length) - 1])
    part.diagnostic(`blocks behind the node as it makes one: p50 ${median}, p95 ${usual}, at most ${worst}`)
    assert.ok(Number(usual) <= LAG_MAX.usual && Number(worst) <= LAG_MAX.worst)
  })

  await t.test('status is healthy throughout', async () => {
    statuses.push(DroverProcess.run('status', '--gateway', url))
    for (const { output } of await Promise.all(statuses)) assert.match(output, /^Healthy/)
  })

  await t.test('calls and estimates stay off the node', async (part) => {
    const metrics = await (await fetch(`${url}/metrics`)).text()
    part.diagnostic(metrics.match(/^drover_gateway_forwarded_calls_total.* [1-9]\d*$/gm)?.join('\n') ?? '')

    const shares = Object.entries(LOCAL_SHARE_MIN).map(([method, min]) => {
      const ofMethod = exchanges.filter(({ request }) => request.method === method)
      const share = localShare(ofMethod)
      part.diagnostic(`${method}: ${(100 * share).toFixed(1)} % of ${ofMethod.length}`)
      return { method, share, min }
    })
    for (const { method, share, min } of shares)
      assert.ok(share >= min, `${method}: ${share} is below ${min}`)
  })

  await t.test("the local responses are the node's", async (part) => {
    const step = Math.ceil(exchanges.length / COMPARED_MAX)
    const isNative = ({ request }: Exchange): boolean => request.call.to?.startsWith('0xb200') === true
    const chosen = exchanges.filter((exchange, i) => i % step === 0 || isNative(exchange))
    part.diagnostic(`${await compareWithNode(base, chosen)} responses are equal`)
  })

  await t.test('compare finds no difference', async (part) => {
    const args = ['--client', base.client, '--gateway', url, '--requests', '600']
    const { code, output } = await DroverProcess.run('compare', ...args)
    part.diagnostic(output)
    assert.equal(code, 0, output)
  })
})

/** Returns the node's block time, or the fastest that it holds by itself if that is slower, as in a debug build. */
async function steadyRhythm(node: ModelNode & { readonly blockMs: number }): Promise<number> {
  const times: number[] = []
  while (times.length < ROUND_BLOCKS) {
    const startMs = performance.now()
    await node.mine()
    times.push(performance.now() - startMs)
  }

  const p90 = times.sort((a, b) => a - b)[0.9 * ROUND_BLOCKS - 1] as number
  return Math.max(node.blockMs, Math.ceil(p90))
}
