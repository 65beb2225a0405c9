import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { type Claim, Semaphore } from './semaphore.ts'

function fill(semaphore: Semaphore, caller: number): number {
  let taken = 0
  while (semaphore.tryAcquire(caller)) taken++
  return taken
}

/** Starts the claims, and returns a list that receives `name outcome` as each wait ends. */
function watch(semaphore: Semaphore, claims: Record<string, Claim>): string[] {
  const ended: string[] = []
  for (const [name, claim] of Object.entries(claims))
    void semaphore.acquire(claim).then((outcome) => ended.push(`${name} ${outcome}`))
  return ended
}

const settled = (): Promise<void> => Promise.resolve()

test('Semaphore gives each greedy caller four fifths of the free permits until none is left', () => {
  const semaphore = new Semaphore(125, { fairShare: true })
  assert.deepEqual(
    [1, 2, 3, 4, 5].map((caller) => fill(semaphore, caller)),
    [100, 20, 4, 1, 0],
  )
})

test('Semaphore converges to equal shares for two greedy callers', () => {
  const semaphore = new Semaphore(90, { fairShare: true })
  const held = [fill(semaphore, 0), fill(semaphore, 1)]
  for (let turn = 0; turn < 200; turn++) {
    const caller = turn % 2
    semaphore.release(caller)
    held[caller] = (held[caller] as number) - 1 + fill(semaphore, caller)
  }
  assert.ok(Math.abs((held[0] as number) - (held[1] as number)) <= 4, `${held}`)
})

test('Semaphore serves callers round-robin, and each caller in order', async () => {
  const semaphore = new Semaphore(1)
  semaphore.tryAcquire()
  const ended = watch(semaphore, {
    a1: { caller: 1 },
    a2: { caller: 1 },
    a3: { caller: 1 },
    b1: { caller: 2 },
  })
  for (let i = 0; i < 4; i++) semaphore.release()
  await settled()
  assert.deepEqual(ended, ['a1 acquired', 'b1 acquired', 'a2 acquired', 'a3 acquired'])
})

test('Semaphore lets a newcomer pass a caller that waits only for its share', () => {
  const semaphore = new Semaphore(10, { fairShare: true })
  fill(semaphore, 1)
  watch(semaphore, { greedy: { caller: 1 } })
  assert.deepEqual([semaphore.waiting, semaphore.tryAcquire(2)], [1, true])
})

test('Semaphore keeps light claims behind a heavy one until it is aborted', async () => {
  const semaphore = new Semaphore(10)
  const heavy = new AbortController()
  semaphore.tryAcquire(0, 5)
  const ended = watch(semaphore, {
    heavy: { caller: 1, weight: 8, signal: heavy.signal },
    light: { caller: 2 },
  })
  await settled()
  assert.equal(ended.length, 0)
  heavy.abort()
  await settled()
  assert.deepEqual([ended, semaphore.held], [['heavy aborted', 'light acquired'], 6])
})

test('Semaphore ends a wait at its deadline, and cancels the timer of a granted one', async () => {
  const timers = new Map<number, () => void>()
  const clock = {
    nowMs: () => 100,
    after(delayMs: number, callback: () => void) {
      timers.set(delayMs, callback)
      return { cancel: () => void timers.delete(delayMs) }
    },
  }
  const semaphore = new Semaphore(1)
  semaphore.tryAcquire()
  const ended = watch(semaphore, {
    early: { deadline: { clock, untilMs: 110 } },
    late: { deadline: { clock, untilMs: 150 } },
  })
  timers.get(10)?.()
  semaphore.release()
  await settled()
  assert.deepEqual([ended, timers.size], [['early timeout', 'late acquired'], 0])
})

test('Semaphore bounds its queue, and keeps room in it for another caller', async () => {
  const semaphore = new Semaphore(1, { waitingMax: 5 })
  semaphore.tryAcquire()
  const one = { caller: 1 }
  const ended = watch(semaphore, {
    a: one,
    b: one,
    c: one,
    d: one,
    e: one,
    f: { caller: 2 },
    g: { caller: 3 },
  })
  await settled()
  assert.deepEqual([ended, semaphore.waiting], [['e full', 'g full'], 5])
})

test('Semaphore grants every claim, and exceeds its capacity only for a lone oversized one', async () => {
  const claims = fc.array(fc.record({ caller: fc.nat(4), weight: fc.integer({ min: 1, max: 120 }) }))
  await fc.assert(
    fc.property(claims, fc.boolean(), async (all, fairShare) => {
      const semaphore = new Semaphore(100, { fairShare })
      const run = async ({ caller, weight }: (typeof all)[number]): Promise<void> => {
        assert.equal(await semaphore.acquire({ caller, weight }), 'acquired')
        assert.ok(semaphore.held <= Math.max(100, weight))
        for (let turn = 0; turn < weight % 5; turn++) await settled()
        semaphore.release(caller, weight)
      }
      await Promise.all(all.map(run))
      assert.deepEqual([semaphore.held, semaphore.waiting], [0, 0])
    }),
  )
})
