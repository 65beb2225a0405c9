import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { UsageReport } from './group-limits.ts'
import { UsageRelay } from './usage-relay.ts'

function rig() {
  const clock = createVirtualClock()
  const sent: UsageReport[] = []
  const relay = new UsageRelay(clock, (report) => sent.push(report))
  const report = (worker: object, fields: Partial<UsageReport>): void =>
    relay.add(worker, {
      kind: 'usage',
      gateway: 'g',
      sentMs: 0,
      since: undefined,
      spentMs: [],
      sockets: [],
      ...fields,
    })
  return { clock, sent, relay, report, first: {}, second: {} }
}

const since = (ms: number, coordinator = 'c'): UsageReport['since'] => ({ coordinator, ms })

test("the workers' spending is added up, and dated by its oldest part", async () => {
  const { clock, sent, report, first, second } = rig()
  report(first, { since: since(1) })
  report(second, { since: since(5), spentMs: [['a', 10]] })
  report(second, { since: since(2, 'former'), spentMs: [['a', 100]] })
  await clock.advance(100)
  report(first, {
    since: since(7),
    spentMs: [
      ['a', 1],
      ['b', 2],
    ],
  })

  assert.deepEqual(
    sent.map(({ since, spentMs }) => [since?.ms, Object.fromEntries(spentMs)]),
    [
      [1, {}],
      [5, { a: 11, b: 2 }],
    ],
  )
  assert.equal(sent[1]?.sentMs, clock.nowMs())
})

test("a worker's WebSockets count until it reports again or exits", async () => {
  const { clock, sent, relay, report, first, second } = rig()
  report(second, { sockets: [['a', 2]] })
  for (const step of [() => {}, () => {}, () => relay.remove(second)]) {
    step()
    await clock.advance(100)
    report(first, { sockets: [['a', 1]] })
  }

  assert.deepEqual(
    sent.map(({ sockets }) => sockets[0]?.[1]),
    [2, 3, 3, 1],
  )
})
