import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import * as fc from 'fast-check'
import { createClock } from '#base/io/node/clock/clock.ts'
import { SeqlockReader, SeqlockWriter } from './seqlock.ts'

/** Returns the value of the nth write. Its length varies, and any mix of two values differs from both. */
function valueOf(n: number): string {
  return String(n).repeat(3 + ((5 * n) % 7))
}

test('a reader gets a whole value that is at least as new as its read, however it interleaves with the writer', async () => {
  const { load, store } = Atomics
  const schedules = fc.array(fc.nat(8), { minLength: 4, maxLength: 60 })

  await fc.assert(
    fc.property(schedules, (schedule) => {
      // Record the stores of five writes, without their effect.
      const writer = new SeqlockWriter(valueOf(0), 16)
      const reader = new SeqlockReader<string>(writer.memory)
      const stores: (() => void)[] = []
      let newest = 0
      Object.assign(Atomics, {
        store: (words: Int32Array, i: number, word: number) => stores.push(() => store(words, i, word)),
      })
      for (let n = 1; n <= 5; n++) {
        writer.write(valueOf(n))
        const last = stores.pop()
        stores.push(() => [last?.(), (newest = n)])
      }

      // Let some of them take effect before each of the reader's loads.
      const bursts = [...schedule]
      Object.assign(Atomics, {
        store,
        load(words: Int32Array, i: number) {
          for (const run of stores.splice(0, bursts.shift() ?? 1)) run()
          return load(words, i)
        },
      })
      try {
        while (stores.length > 0) {
          const before = newest
          const value = reader.read()
          const n = Number(value[0])
          assert.equal(value, valueOf(n))
          assert.ok(n >= before && n <= newest, `write ${n} is read between writes ${before} and ${newest}`)
        }
      } finally {
        Object.assign(Atomics, { load })
      }
    }),
    { numRuns: 2_000 },
  )
})

test('a reader keeps its object until the value changes, at the cost of one load', (t) => {
  const writer = new SeqlockWriter({ n: 1 }, 16)
  const reader = new SeqlockReader(writer.memory)
  const first = reader.read()
  writer.write({ n: 1 })

  const load = t.mock.method(Atomics, 'load')
  assert.equal(reader.read(), first)
  assert.equal(load.mock.callCount(), 1)
})

test('a time that one thread writes means the same on the clock of another', async () => {
  const clock = createClock()
  await clock.sleep(20)
  const beforeMs = clock.nowMs()
  const url = import.meta.resolve('#base/io/node/clock/clock.ts')
  const source = `import('${url}').then((m) => require('node:worker_threads').parentPort.postMessage(m.createClock().nowMs()))`
  const [atWorkerMs] = await once(new Worker(source, { eval: true }), 'message')

  assert.ok(atWorkerMs > beforeMs && atWorkerMs < clock.nowMs())
})
