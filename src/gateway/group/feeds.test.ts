import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createGatewayMetrics, GATEWAY_CONDITIONS } from '#gateway/metrics.ts'
import { block, headAt } from '#gateway/testing/stub-replica.ts'
import { Feeds } from './feeds.ts'
import { WITHOUT_NODES } from '#gateway/testing/without-nodes.ts'

test('Feeds raises the head-held condition only for a dispute in the served feed', async () => {
  const clock = createVirtualClock()
  const nonces: number[] = []
  const conditions = createConditions(GATEWAY_CONDITIONS, { log: silent, gauge: { set() {} } })
  const feeds = new Feeds(
    {
      clock,
      log: silent,
      metrics: createGatewayMetrics(createMeterRegistry()),
      random: createPrng(1),
      conditions,
      ...WITHOUT_NODES,
      requestFeedEnd: (_, nonce) => nonces.push(nonce),
      giveUp() {},
    },
    () => {},
  )
  const report = (feed: string, id: string, position: number, branch = 0): void => {
    const head = headAt(position, block(100 + position, branch))
    const facts = { role: 'replica', holds: undefined, routable: true } as const
    feeds.take({ kind: 'status', id, group: id, applied: position + 1, passed: [], head, ...facts }, feed)
    for (const nonce of nonces.splice(0)) feeds.take({ kind: 'feedEnd', nonce, next: 0 }, feed)
  }
  for (let position = 1; position < 50; position++) {
    for (const id of ['a', 'b']) report('c/1', id, position, Number(id === 'b' && position > 5))
    for (const id of ['c', 'd']) report('c/2', id, position)
    await clock.advance(100)
  }
  const shown = ['c/2', 'c/1', undefined].map((served) => {
    feeds.reportStall(served)
    return conditions.has('gateway/head-stalled')
  })
  assert.deepEqual(shown, [false, true, true])
})
