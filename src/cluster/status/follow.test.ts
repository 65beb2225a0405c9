import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { Fault } from '#base/lib/fault.ts'
import { openScope } from '#base/lib/scope.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { type ClusterDeps, followCluster } from './follow.ts'
import { addressOf, observe } from './testing/cut-cluster.ts'

/** Follows a cluster through its gateway g1. */
function follow(t: TestContext) {
  const clock = createVirtualClock()
  const { names, reportOf } = observe({})
  const world = { isWatched: false, collections: 0, warnings: 0, reachable: names }
  const request: ClusterDeps['request'] = async ({ address }) => {
    const name = world.reachable.find((one) => addressOf(one) === address)
    if (name === undefined) throw new Fault('net/timeout', 'no response')
    return reportOf(name)
  }
  const scope = openScope('dashboard')
  t.after(() => scope.close())
  const askGateway = async () => {
    world.collections++
    await request({ address: addressOf('g1') }, scope.signal)
    return { reports: names.map(reportOf), unheard: [] }
  }
  const view = followCluster(
    { seeds: [], expected: [] },
    { clock, request, askGateway, log: { warn: () => world.warnings++ } },
    { changed() {}, isWatched: () => world.isWatched, capabilities: () => null },
    scope,
  )
  return { world, clock, names, verdict: () => view().status.verdict }
}

test('followCluster collects rarely while no page is open', async (t) => {
  const { world, clock } = follow(t)
  await clock.advance(60_000)
  assert.ok(world.collections <= 16)
  world.isWatched = true
  await clock.advance(60_000)
  assert.ok(world.collections > 76)
})

test('followCluster asks the members while its gateway is lost, and knows nothing without reports', async (t) => {
  const { world, clock, names, verdict } = follow(t)
  assert.equal(verdict().level, 'unknown')
  for (const [reachable, title] of [
    [names, 'Healthy'],
    [names.slice(1), 'Gateway g1 does not respond'],
    [[], 'No gateway has reported'],
    [names, 'Healthy'],
  ] as const) {
    world.reachable = [...reachable]
    await clock.advance(10_000)
    assert.equal(verdict().title, title)
  }
  assert.equal(world.warnings, 1)
})
