import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { openScope } from '#lib/scope.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { type ClusterDeps, followCluster } from './follow.ts'
import { gatewayReport } from './testing/reports.ts'

/** Follows a gateway that has no members and whose head advances twice a second. */
function follow(t: TestContext, mode: 'pushes' | 'has no WebSockets') {
  const clock = createVirtualClock()
  const world = { isWatched: false, number: 0, collections: 0, requested: [] as string[], changed() {} }
  let push = (_text: string): void => {}
  const status = (): string =>
    JSON.stringify(gatewayReport({ head: { number: world.number, hash: '0x', ageSeconds: 0 } }))
  const deps: Partial<ClusterDeps> = {
    clock,
    readClient: () => undefined,
    http: {
      async request(url) {
        if (url.endsWith('/cluster')) world.collections++
        else world.requested.push(url)
        return { status: 200, headers: {}, body: utf8(url.endsWith('/status') ? status() : '') }
      },
    },
    webSocket: {
      async connect() {
        if (mode !== 'pushes') throw new Fault('net/unreachable', 'it answers with HTTP 200')
        return { onMessage: (handler) => void (push = handler), send() {}, onLost() {}, close() {} }
      },
    },
  }
  const scope = openScope('dashboard')
  t.after(() => scope.close())
  const document = followCluster(
    {
      gatewayUrl: 'http://g',
      seeds: [],
      expected: [],
      secret: undefined,
      metrics: new Map([['r1', 'http://r1']]),
    },
    deps as ClusterDeps,
    { changed: () => world.changed(), isWatched: () => world.isWatched, capabilities: () => null },
    scope,
  )
  const grow = async (blocks: number): Promise<void> => {
    for (let i = 0; i < blocks; i++) {
      world.number++
      await clock.advance(500)
      push(status())
    }
  }
  return { world, clock, document, grow }
}

test('followCluster receives pushed heads and scrapes no metrics while no page is open', async (t) => {
  const { world, document, grow } = follow(t, 'pushes')
  await grow(120)
  assert.equal(document().served?.number, 120)
  assert.deepEqual(world.requested.splice(0), ['http://g/status'])
  assert.ok(world.collections <= 16, 'reports are collected every four seconds')
  world.isWatched = true
  await grow(1)
  world.isWatched = false
  await grow(120)
  assert.deepEqual(world.requested, ['http://r1/metrics', 'http://g/metrics'])
})

test('followCluster polls a gateway that has no WebSocket support', async (t) => {
  const { document, grow } = follow(t, 'has no WebSockets')
  await grow(20)
  assert.equal(document().served?.number, 20)
})

test('followCluster reports an unresponsive gateway to an open page before the next one-second tick', async (t) => {
  const { world, clock, document, grow } = follow(t, 'pushes')
  world.isWatched = true
  await grow(4)
  let shown = ''
  world.changed = () => void (shown = document().verdict.title)
  await clock.advance(1_500)
  assert.equal(shown, 'Gateway is down')
})
