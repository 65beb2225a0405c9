/**
 * The steps of the Kubernetes trial that put the chart's autoscalers under load, with a real metrics-server.
 * The loads are sized for a target of 150m of CPU for an on-demand replica, and 120m for a gateway.
 */
import assert from 'node:assert/strict'
import { randomInt } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { postText } from '#test/support/post-text.ts'
import type { Callers } from './callers.ts'
import { HASHER, WALKER, wordOf } from './chain.ts'
import { startMetricsServer } from './kubernetes-node.ts'
import { sh } from './namespaces.ts'
import { healthy, metricOf, metricsOf, moveGateways, podsOf, settle, upgrade } from './release.ts'
import { until } from './steps.ts'

const POLL_MS = 5_000
/** Covers metrics-server's resolution and the autoscaler's period, with which a change of load is noticed. */
const REACTION_MS = 45_000
const GROWTH_MS_MAX = 300_000
const COLD_CALLS_PER_SECOND = 120
/**
 * Two complete and two to four on-demand replicas share this load. It cannot be much lower, because the first pod gets a third.
 * Each pod also spends 35m to 75m of its target on following the chain, depending on how busy the machine is.
 */
const WARM_CORES = 0.5
const CALIBRATION_CALLS = 100
/** Each sends reads back to back, so the gateways are equally busy on a faster machine. */
const READERS = 2

type Role = 'on-demand' | 'gateway'

/** Sends calls that read 100 new slots each, at a rate that two complete replicas carry easily. No pod may start. */
export async function coldCalls({ callers }: { readonly callers: Callers }): Promise<void> {
  const { upMs } = await startAutoscaler('on-demand')
  await using _load = callers.load(COLD_CALLS_PER_SECOND, () => callOf(WALKER, callers))
  assert.equal(await nextCount('on-demand', 1, upMs + 2 * REACTION_MS), 1, 'cold calls start no pod')
}

/** Sends calls that compute on one hot slot. Pods must be added until their number settles, and leave afterwards. */
export async function warmCalls({ callers }: { readonly callers: Callers }): Promise<void> {
  const { downMs, max } = await startAutoscaler('on-demand')
  const expected = await callOf(HASHER, callers)
  const call = async () => assert.equal(await callOf(HASHER, callers), expected)
  const perSecond = (WARM_CORES * 1_000) / (await fastestMs(call))

  {
    await using _load = callers.load(perSecond, call)
    // A pod too many would be removed within this time.
    const counts = await countsUntilStable('on-demand', 1, downMs + REACTION_MS)
    console.log(`     ${Math.round(perSecond)} warm calls a second: ${counts.join(' → ')} pods`)
    assert.ok(counts.length > 1, 'warm calls add pods')
    assert.deepEqual(
      counts,
      counts.toSorted((a, b) => a - b),
      'no pod leaves under a constant load',
    )
    assert.ok(Math.max(...counts) < max, 'the load limits the number, and not maxReplicas')

    // An autoscaler of the operator's own has a signal too.
    for (const pod of await podsOf('on-demand'))
      assert.ok((await metricOf(pod, 'drover_replica_saturation_ratio')) > 0.02, `${pod} is busy`)
  }

  await shrinksTo('on-demand', 1, downMs)
}

/** Sends cheap reads. A gateway must join the group, serve, leave, and return with its old volume. */
export async function cheapReads({ callers }: { readonly callers: Callers }): Promise<void> {
  const scaling = [
    'enabled=true',
    'minReplicas=2',
    'maxReplicas=3',
    'behavior.scaleDown.stabilizationWindowSeconds=30',
  ]
  await moveGateways(2)
  await upgrade(scaling.map((change) => `gateway.autoscaling.${change}`).join())
  const { upMs, downMs } = await startAutoscaler('gateway')

  // Whichever gateway responds, its head is at least that of every response received before the request.
  let head = 0
  const readHead = async (connection: 'close' | 'keep-alive'): Promise<void> => {
    const before = head
    const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_blockNumber' })
    callers.counts.requests++
    const response = await postText(callers.url, body, { headers: { connection } })
    const number = Number(JSON.parse(response).result)
    assert.ok(number >= before, `after block ${before}, a gateway responded ${response}`)
    head = Math.max(head, number)
  }
  const readForOneSecond = async (): Promise<void> => {
    for (const untilMs = Date.now() + 1_000; Date.now() < untilMs;) await readHead('keep-alive')
  }
  const serves = () =>
    until(metricsOf('drover-gateway-2'), /^drover_gateway_requests_total\{outcome="served"\} \d{2}/m)

  // Only new connections reach a new gateway.
  await using _connections = callers.load(10, () => readHead('close'))

  {
    await using _load = callers.load(READERS, readForOneSecond)
    assert.equal(await nextCount('gateway', 2, upMs + 2 * REACTION_MS), 3, 'cheap reads add a gateway')
    await serves()

    const ratios = (await podsOf('gateway')).map((pod) => metricOf(pod, 'drover_gateway_saturation_ratio'))
    assert.ok(Math.max(...(await Promise.all(ratios))) > 0.1, 'a gateway is busy')
  }

  await shrinksTo('gateway', 2, downMs)
  await upgrade('gateway.autoscaling.minReplicas=3')
  await serves()
  await healthy()
}

/** Waits until the role's autoscaler has metrics, and returns its stabilization windows and its maximum. */
async function startAutoscaler(role: Role) {
  await startMetricsServer()
  await until(`kubectl get hpa drover-${role} -o jsonpath={.status.currentMetrics..averageValue}`, /\d/)
  const { behavior, maxReplicas } = JSON.parse(await sh(`kubectl get hpa drover-${role} -o jsonpath={.spec}`))
  return {
    upMs: 1_000 * behavior.scaleUp.stabilizationWindowSeconds,
    downMs: 1_000 * behavior.scaleDown.stabilizationWindowSeconds,
    max: Number(maxReplicas),
  }
}

/** Its input is new each time, so that no cache has the result. */
function callOf(to: string, callers: Callers): Promise<unknown> {
  return callers.ask('eth_call', { to, data: wordOf(randomInt(2 ** 47)) }, 'latest')
}

/** Estimates the CPU time of a call on this machine. */
async function fastestMs(call: () => Promise<void>): Promise<number> {
  let fastest = Infinity
  for (let i = 0; i < CALIBRATION_CALLS; i++) {
    const startMs = performance.now()
    await call()
    fastest = Math.min(fastest, performance.now() - startMs)
  }
  return fastest
}

/** Lists the numbers of pods from `first` on, until one has lasted for `stableMs`. */
async function countsUntilStable(role: Role, first: number, stableMs: number): Promise<number[]> {
  const counts = [first]
  const untilMs = Date.now() + GROWTH_MS_MAX
  for (let count = first; Date.now() < untilMs; counts.push(count)) {
    const next = await nextCount(role, count, stableMs)
    if (next === count) return counts
    count = next
  }
  return assert.fail(`the number of pods does not settle: ${counts.join(' → ')}`)
}

async function shrinksTo(role: Role, least: number, downMs: number): Promise<void> {
  let count = await countOf(role)
  const counts = [count]
  while (count > least) {
    const next = await nextCount(role, count, downMs + 2 * REACTION_MS)
    assert.ok(next < count, `without load, ${count} pods became ${next}`)
    count = next
    counts.push(count)
  }
  console.log(`     without load: ${counts.join(' → ')} pods`)

  await settle()
  await healthy()
}

/** Waits until the workload wants another number of pods than `count`, and returns it. After `waitMs`, returns `count`. */
async function nextCount(role: Role, count: number, waitMs: number): Promise<number> {
  for (const untilMs = Date.now() + waitMs; Date.now() < untilMs; await sleep(POLL_MS)) {
    const current = await countOf(role)
    if (current !== count) return current
  }
  return count
}

/** Also logs what the autoscaler has measured, which explains a failure. */
async function countOf(role: Role): Promise<number> {
  const workload = role === 'gateway' ? 'statefulset' : 'deployment'
  return Number(
    await sh(`echo $(date +%T) $(kubectl get hpa drover-${role} --no-headers) >>logs/autoscalers.log
      kubectl get ${workload} drover-${role} -o jsonpath={.spec.replicas}`),
  )
}
