import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { type Owner, Scheduler, type SchedulerEvent } from './scheduler.ts'

test('Scheduler runs events in time order, and simultaneous events in creation order', async () => {
  await fc.assert(
    fc.property(fc.array(fc.nat({ max: 20 }), { maxLength: 60 }), (delays) => {
      const scheduler = new Scheduler()
      const ran: number[] = []
      delays.forEach((delay, i) => scheduler.after(delay, undefined, () => ran.push(i)))
      while (scheduler.turn(1_000)) assert.equal(scheduler.nowMs(), delays[ran.at(-1) as number])
      const sorted = delays
        .map((delay, i) => ({ delay, i }))
        .toSorted((a, b) => a.delay - b.delay || a.i - b.i)
      assert.deepEqual(
        ran,
        sorted.map(({ i }) => i),
      )
    }),
  )
})

test('Scheduler skips cancelled events and runs nothing after the end time', () => {
  const scheduler = new Scheduler()
  const ran: string[] = []
  scheduler.after(1, undefined, () => ran.push('cancelled')).cancel()
  scheduler.after(5, undefined, () => ran.push('in time'))
  scheduler.after(11, undefined, () => ran.push('late'))
  assert.equal(scheduler.pendingCount(), 2)
  while (scheduler.turn(10)) continue
  assert.deepEqual(ran, ['in time'])
})

test('Scheduler defers the events of a paused owner in order, and drops those of a dead owner', () => {
  const scheduler = new Scheduler()
  const ran: string[] = []
  const held: SchedulerEvent[] = []
  let fate: 'run' | 'hold' | 'drop' = 'hold'
  const owner: Owner = { disposition: () => fate, hold: (event) => void held.push(event) }
  scheduler.after(1, owner, () => ran.push('first'))
  const second = scheduler.after(2, owner, () => ran.push('second'))
  scheduler.after(3, owner, () => ran.push('third'))
  while (scheduler.turn(10)) continue
  assert.equal(ran.length, 0)
  fate = 'run'
  for (const event of held) scheduler.reschedule(event)
  second.cancel()
  while (scheduler.turn(20)) continue
  assert.deepEqual(ran, ['first', 'third'])
  scheduler.after(1, owner, () => void ran.push('dropped'))
  fate = 'drop'
  while (scheduler.turn(30)) continue
  assert.deepEqual(ran, ['first', 'third'])
})
