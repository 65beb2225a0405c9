/** Portable calls under the model of an L2's traffic: calls and estimates stay off the node, and none differs. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import type { Forecast } from '#cli/compare/forecast.ts'
import {
  attach,
  type Bed,
  type Model,
  openModel,
  startBscNode,
  startGethNode,
  untilReady,
} from '#test/bench/long-tail/bed.ts'
import { SIZES } from '#test/bench/long-tail/model.ts'
import { bodyAt, type Request } from '#test/bench/long-tail/requests.ts'
import { compareWithNode, localShare, sendTraffic, sharesByKind } from '#test/bench/long-tail/traffic.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'

const timeout = scaled(1_200_000)
const SIZE = sized(SIZES.quick, SIZES.full)
const REQUESTS_PER_SECOND = 50
/** Two minutes have about 60 requests of the rarest kind, and every run draws the same ones. */
const SECONDS = { warmUp: 60, steady: 120, afterRestart: 10 }
const LOCAL_SHARE_MIN = { steady: 0.97, eachKind: 0.85, afterRestart: 0.95 }
const FORECAST = { requests: 3_000, seconds: 30, errorMax: 0.03 }

test("an L2's calls and estimates stay off a geth whose rules are hidden", {
  ...needs('geth'),
  timeout,
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const model = await openModel(SIZE)
  const node = await startGethNode(model, stack)
  await checkTraffic(t, await attach(node, { replicas: 2, rules: 'hidden' }, stack), model)
})

test("an L2's calls and estimates stay off a node of BNB Smart Chain", {
  ...needs('geth', 'bsc'),
  timeout,
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const nativeTokens = needs('bsc-jenner').skip === undefined ? 'CAS20' : undefined
  const model = await openModel({ ...SIZE, nativeTokens })
  const node = await startBscNode(model, stack)
  await checkTraffic(t, await attach(node, { replicas: 2, rules: 'detected' }, stack), model)
})

// Without portable calls the share is at the other end of the scale, so no constant passes both.
for (const portableCalls of ['on', 'off'])
  test(`drover compare forecasts the share that leaves the node, with portable calls ${portableCalls}`, {
    ...needs('geth'),
    timeout,
  }, async (t) => {
    await using stack = new AsyncDisposableStack()
    const model = await openModel(SIZE)
    const node = await startGethNode(model, stack)
    const masterFlags = portableCalls === 'off' ? ['--portable-calls', 'off'] : []
    const bed = await attach(node, { replicas: 2, rules: 'hidden', masterFlags }, stack)

    await checkForecast(t, bed, model)
    if (portableCalls === 'off') return

    const share = await checkForecast(t, bed, withNodeCalls(model))
    assert.ok(share >= 0.4 && share <= 0.7, `${share} is not an intermediate share`)
  })

/** Compares the forecast with what the cluster then does with other requests of the model. Returns the actual share. */
async function checkForecast(t: TestContext, bed: Bed, model: Model): Promise<number> {
  const { share, staying, cores } = await forecastFor(bed, model)
  const requests = model.draw(REQUESTS_PER_SECOND * FORECAST.seconds)
  const actual = localShare(await sendTraffic(bed, requests, FORECAST.seconds))

  const text = `forecast ${share}, actual ${actual}: ${JSON.stringify({ staying, cores })}`
  t.diagnostic(text)
  assert.ok(Math.abs(share - actual) <= FORECAST.errorMax, text)
  assert.ok(cores.kind === 'measured' && cores.gateways > 0 && cores.replicas > 0, text)
  return actual
}

/**
 * Changes 45 % of the requests so that they need the node. The replay sends those with block overrides, and has to
 * judge those at `pending` without sending them.
 */
function withNodeCalls(model: Model): Model {
  const change = (request: Request, i: number): Request => {
    if (i % 20 < 6) return { ...request, blockOverrides: { time: '0xffffffff' } }
    if (i % 20 < 9) return { ...request, tag: 'pending' }
    return request
  }
  return { ...model, draw: (count) => model.draw(count).map(change) }
}

/** Replays requests of the model that the cluster has not had yet. */
async function forecastFor({ node, cluster }: Bed, model: Model): Promise<Forecast> {
  const file = join(cluster.dir, 'requests.jsonl')
  const bodies = model.draw(FORECAST.requests).map((request) => bodyAt(request, 'latest'))
  writeFileSync(file, bodies.join('\n'))

  const both = ['--client', node.http, '--gateway', cluster.gateway.url]
  const replay = ['--file', file, '--requests', String(FORECAST.requests), '--json']
  const { output } = await DroverProcess.run('compare', ...both, ...replay)
  return (JSON.parse(output) as { forecast: Forecast }).forecast
}

async function checkTraffic(t: TestContext, bed: Bed, model: Model): Promise<void> {
  const send = (seconds: number) => sendTraffic(bed, model.draw(REQUESTS_PER_SECOND * seconds), seconds)
  const warmUp = await send(SECONDS.warmUp)
  const steady = await send(SECONDS.steady)

  // Wait until the gateway uses the restarted replica, because the other would otherwise serve everything.
  const replica = bed.cluster.replicas[0]?.process ?? assert.fail('the cluster has no replica')
  await replica.stop()
  await replica.start()
  await untilReady(bed)
  const afterRestart = await send(SECONDS.afterRestart)

  const compared = await compareWithNode(bed.node, [...warmUp, ...steady, ...afterRestart])
  t.diagnostic(`${compared} responses equal the node's`)

  const shares = [
    { what: 'from the second minute on', share: localShare(steady), min: LOCAL_SHARE_MIN.steady },
    ...sharesByKind(steady).map(({ kind, count, share }) => ({
      what: `${count} of the kind ${kind}`,
      share,
      min: LOCAL_SHARE_MIN.eachKind,
    })),
    { what: 'after the restart', share: localShare(afterRestart), min: LOCAL_SHARE_MIN.afterRestart },
  ]
  for (const { what, share } of shares) t.diagnostic(`${what}: ${(100 * share).toFixed(1)} % local`)
  for (const { what, share, min } of shares) assert.ok(share >= min, `${what}: ${share} is below ${min}`)
}
