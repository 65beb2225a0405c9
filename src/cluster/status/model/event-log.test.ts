import assert from 'node:assert/strict'
import test from 'node:test'
import type { MemberRole, MemberState } from '#cluster/status/contract.ts'
import { createEventLog, type EventLog } from './event-log.ts'

const texts = (eventLog: EventLog): readonly string[] => eventLog.events().map(({ text }) => text)

/**
 * Plays a plan of states and start times, such as `at head 0, down 2000`, and observes the member every 100
 * ms.
 */
function play(eventLog: EventLog, id: string, role: MemberRole, plan: string, untilMs = 60_000): void {
  const steps = plan.split(', ').map((step) => {
    const [, state, ms] = /^(.*) (\d+)$/.exec(step) ?? []
    return { state: state as MemberState, ms: Number(ms) }
  })
  for (let at = 0; at <= untilMs; at += 100) {
    const { state } = steps.findLast(({ ms }) => ms <= at) ?? { state: 'starting' }
    eventLog.observe({ id, role, state }, at)
  }
}

test('the event log records the start and end of an outage, and keeps its periods', () => {
  const eventLog = createEventLog()
  play(eventLog, 'r2', 'replica', 'at head 0, down 2000, catching up 5000, at head 5500')
  assert.deepEqual(texts(eventLog), ['Replica r2 recovered after 3.5 s.', 'Replica r2 is down.'])
  const { since, outages } = eventLog.observe({ id: 'r2', role: 'replica', state: 'at head' }, 60_100)
  assert.equal(since, 5_500)
  assert.deepEqual(outages, [
    { state: 'down', from: 2_000, to: 5_000 },
    { state: 'catching up', from: 5_000, to: 5_500 },
  ])
})

test('the duration of an outage counts from its start, whatever states it passes through', () => {
  for (const plan of [
    'down 2000, catching up 17000',
    'draining 2000, down 2500, stalled 9000, catching up 17000',
  ]) {
    const eventLog = createEventLog()
    play(eventLog, 'm1', 'master', `at head 0, ${plan}, at head 19000`)
    assert.equal(texts(eventLog)[0], 'Master m1 recovered after 17 s.', plan)
  }
})

test('a state that lasts less than a second is recorded as an outage but logs no event', () => {
  const eventLog = createEventLog()
  play(eventLog, 'gateway', 'gateway', 'at head 0, down 2000, at head 2900')
  assert.deepEqual(texts(eventLog), [])
  assert.equal(
    eventLog.observe({ id: 'gateway', role: 'gateway', state: 'at head' }, 60_100).outages.length,
    1,
  )
})

test('events name the node and the gateway by role, with the level "critical"', () => {
  const eventLog = createEventLog()
  play(eventLog, 'client', 'client', 'at head 0, stalled 2000, at head 14000')
  play(eventLog, 'gateway', 'gateway', 'at head 0, down 2000')
  assert.deepEqual(
    eventLog.events().map(({ level, text }) => `${level}: ${text}`),
    ['critical: Gateway is down.', 'ok: Chain resumed after 12 s.', 'critical: Chain stalled.'],
  )
})

test('the event log uses knownSince for a new member until its state first changes', () => {
  const eventLog = createEventLog()
  const see = (state: MemberState, at: number) =>
    eventLog.observe({ id: 'r1', role: 'replica', state, knownSince: 1_000 }, at).since
  assert.deepEqual(
    [see('at head', 9_000), see('down', 10_000), see('at head', 12_000)],
    [1_000, 10_000, 12_000],
  )
})

test('a member that is already down when first observed logs no event', () => {
  const eventLog = createEventLog()
  eventLog.observe({ id: 'r1', role: 'replica', state: 'down', began: 500 }, 9_000)
  assert.deepEqual(texts(eventLog), [])
  assert.equal(eventLog.observe({ id: 'r1', role: 'replica', state: 'down' }, 9_100).since, 500)
})

test('one event is logged when one of two members with the same id goes down', () => {
  const eventLog = createEventLog()
  for (let at = 0; at < 9_000; at += 100) {
    const state = at < 2_000 ? 'at head' : 'down'
    eventLog.observe({ id: 'r1', address: 'a:1', role: 'replica', state, began: Math.min(at, 2_000) }, at)
    eventLog.observe({ id: 'r1', address: 'b:1', role: 'replica', state: 'at head' }, at)
  }
  assert.deepEqual(texts(eventLog), ['Replica r1 is down.'])
})

test('a member that returns at another address counts as recovered and keeps its outages', () => {
  const eventLog = createEventLog()
  const see = (address: string, state: MemberState, at: number) =>
    eventLog.observe({ id: 'r1', role: 'replica', address, state }, at)
  see('old', 'at head', 0)
  for (const at of [1_000, 3_000]) see('old', 'down', at)
  assert.deepEqual(see('new', 'at head', 5_000).outages, [{ state: 'down', from: 1_000, to: 5_000 }])
  see('old', 'down', 6_000)
  assert.deepEqual(texts(eventLog), ['Replica r1 recovered after 4.0 s.', 'Replica r1 is down.'])
})

test('a new member joins and leaves, whereas one that moves to another address does neither', () => {
  const eventLog = createEventLog()
  for (let at = 0; at < 30_000; at += 500) {
    const see = (id: string, state: MemberState, address = id) =>
      eventLog.observe({ id, role: 'replica', state, address }, at)
    see('r1', 'at head', at < 5_000 ? 'old' : 'new')
    if (at >= 2_000 && at < 15_000) see('od1', at < 9_700 ? 'catching up' : 'at head')
    if (at >= 20_000) see('od1', 'at head')
    eventLog.endCollection(at)
  }
  assert.deepEqual(texts(eventLog), [
    'Replica od1 has joined.',
    'Replica od1 has left.',
    'Replica od1 has joined.',
  ])
})
