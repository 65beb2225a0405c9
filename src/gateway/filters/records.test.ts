import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { createStatusTimestamps } from '#gateway/status/status-timestamps.ts'
import { RoundTrip } from '#cluster/net/round-trip.ts'
import { createFilterRecords } from './records.ts'

test('a filter lookup ignores replicas that have been down for longer than the filter timeout', async () => {
  const clock = createVirtualClock()
  const times = createStatusTimestamps(clock)
  const request = async () => ({
    kind: 'response',
    response: { items: [{ kind: 'responded', json: '{"result":null}' }] },
  })
  const link = {
    group: 'r3',
    member: { streams: 1 },
    roundTrip: new RoundTrip(),
    lastStatus: () => undefined,
    request,
  } as never
  const records = createFilterRecords({
    clock,
    times,
    links: { all: () => [link], members: () => ['r1', 'r2', 'r3'] },
  })
  const find = () => records.find('0x1', { signal: AbortSignal.abort() })
  assert.equal(await find(), 'unknown')
  await clock.advance(gatewayLimits.filterTimeoutMs.value + 1_000)
  times.recordMemberState('r3', 'ready')
  assert.equal(await find(), null)
})

test('a filter lookup retries a replica whose response was late', async () => {
  const clock = createVirtualClock()
  const request = async () => {
    if (clock.nowMs() > 0)
      return { kind: 'response', response: { items: [{ kind: 'responded', json: '{"result":"ended"}' }] } }
    await clock.sleep(2_000)
    return { kind: 'late' }
  }
  const link = {
    group: 'r1',
    member: { streams: 1 },
    roundTrip: new RoundTrip(),
    lastStatus: () => undefined,
    request,
  } as never
  const records = createFilterRecords({
    clock,
    times: createStatusTimestamps(clock),
    links: { all: () => [link], members: () => ['r1'] },
  })
  const finding = records.find('0x1', new AbortController())
  await clock.advance(3_000)
  assert.equal(await finding, 'ended')
})

test('a filter record is stored in each of two generations', async () => {
  const clock = createVirtualClock()
  const record = { reads: 0 } as never
  const items = [{ kind: 'responded', json: JSON.stringify({ result: record }) }]
  const requested: number[] = []
  const replicas = [1, 1, 1, 2, 2].map((generation, i) => ({
    address: `r${i}`,
    group: `r${i}`,
    member: { cluster: 'c', generation },
    roundTrip: new RoundTrip(),
    lastStatus: () => undefined,
    request: async () => (requested.push(generation), { kind: 'response', response: { items } }),
  }))
  const links = { all: () => replicas as never, members: () => [] }
  const records = createFilterRecords({ clock, times: createStatusTimestamps(clock), links })
  for (let id = 0; id < 50; id++) {
    await records.keep(`0x${id}`, record, new AbortController())
    assert.deepEqual(new Set(requested.splice(0)), new Set([1, 2]))
  }
})

test('a filter record is not stored on an on-demand replica while there are two others', async () => {
  const clock = createVirtualClock()
  const record = { reads: 0 } as never
  const items = [{ kind: 'responded', json: JSON.stringify({ result: record }) }]
  const requested = new Set<number>()
  const replicas = [true, false, true, true, false].map((isOnDemand, i) => ({
    address: `r${i}`,
    group: `r${i}`,
    member: { isOnDemand },
    roundTrip: new RoundTrip(),
    lastStatus: () => undefined,
    request: async () => (requested.add(i), { kind: 'response', response: { items } }),
  }))
  const links = { all: () => replicas as never, members: () => [] }
  const records = createFilterRecords({ clock, times: createStatusTimestamps(clock), links })
  for (let id = 0; id < 50; id++) await records.keep(`0x${id}`, record, new AbortController())
  assert.deepEqual(requested, new Set([1, 4]))
})

test("a new filter gets a final error only if every member finds its caller's own filters too many", async () => {
  const refused = {
    kind: 'response',
    response: { items: [{ kind: 'responded', json: '{"error":{"code":-32000,"message":"too many"}}' }] },
  }
  const keep = (...outcomes: readonly object[]) => {
    const clock = createVirtualClock()
    const links = outcomes.map((outcome, i) => ({
      group: `r${i}`,
      member: { streams: 1 },
      roundTrip: new RoundTrip(),
      lastStatus: () => undefined,
      request: async () => outcome,
    })) as never[]
    const times = createStatusTimestamps(clock)
    const records = createFilterRecords({ clock, times, links: { all: () => links, members: () => [] } })
    return records.keep('0x1', { reads: 0 } as never, { signal: AbortSignal.abort() })
  }
  await assert.rejects(keep(refused, refused), /too many/)
  assert.equal(await keep(refused, { kind: 'overloaded' }), 'unknown')
})

test('a filter waits for a busy replica until its request times out', async () => {
  const record = { reads: 0 } as never
  const items = [{ kind: 'responded', json: JSON.stringify({ result: record }) }]
  const outcomesAfter = async (takesMs: number): Promise<unknown[]> => {
    const clock = createVirtualClock()
    const link = {
      address: 'r1',
      group: 'r1',
      member: { streams: 1 },
      roundTrip: new RoundTrip(),
      lastStatus: () => ({ atMs: clock.nowMs(), status: { phase: 'ready' } }),
      async request({ deadlineMs }: { deadlineMs: number }) {
        await clock.sleep(Math.min(deadlineMs, takesMs))
        return deadlineMs < takesMs ? { kind: 'late' } : { kind: 'response', response: { items } }
      },
    } as never
    const links = { all: (role: string) => (role === 'replica' ? [link] : []), members: () => ['r1'] }
    const records = createFilterRecords({ clock, times: createStatusTimestamps(clock), links })

    const caller = new AbortController()
    const outcomes = Promise.all([
      records.keep('0x1', record, caller, 30_000),
      records.find('0x1', caller, 30_000),
    ])
    await clock.advance(35_000)
    return await outcomes
  }

  assert.deepEqual(await outcomesAfter(4_000), [record, record])
  assert.deepEqual(await outcomesAfter(60_000), ['unknown', 'unknown'])
})
