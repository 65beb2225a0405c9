import assert from 'node:assert/strict'
import { Writable } from 'node:stream'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import * as fc from 'fast-check'
import { SocketWriter } from './socket-writer.ts'
import { Turn } from './turn.ts'

/** Creates a writer on a socket that completes no write while `isFull`, until `accept` is called. */
function rig() {
  let complete: (() => void) | undefined
  const state = { writes: [] as Buffer[], isFull: false, unreadBytes: 0, flushes: 0 }
  const socket = new Writable({
    writev(chunks, done) {
      state.writes.push(Buffer.concat(chunks.map(({ chunk }) => chunk as Buffer)))
      if (state.isFull) complete = done
      else done()
    },
  })
  const writer = new SocketWriter(socket, new Turn(), {
    onUnread: (changeBytes) => (state.unreadBytes += changeBytes),
    onFlushed: () => state.flushes++,
  })

  const accept = (): void => {
    const done = complete
    complete = undefined
    done?.()
  }
  return { writer, state, accept }
}

test('SocketWriter writes the short messages of a turn together, and is flushed only then', async () => {
  const { writer, state } = rig()
  writer.send(['één', Uint8Array.of(0x21)])
  writer.send(['two'])
  assert.deepEqual([state.writes, writer.isFlushed], [[], false])

  await nextTurn()
  assert.deepEqual([state.writes.map(String), writer.isFlushed, state.flushes], [['één!two'], true, 1])
})

test('SocketWriter joins thousands of small messages for a slow caller into a few writes', async () => {
  const { writer, state, accept } = rig()
  state.isFull = true
  const messages = Array.from({ length: 10_000 }, (_, i) => `message ${i};`)
  const accepted = messages.map((message) => writer.send([message]))
  assert.equal(accepted.at(-1), false)
  assert.equal(state.unreadBytes, messages.join('').length)

  state.isFull = false
  accept()
  await nextTurn()
  assert.equal(state.writes.length, 2)
  assert.equal(state.writes.join(''), messages.join(''))
})

test('SocketWriter writes nothing that it holds when the socket closes', async () => {
  const { writer, state } = rig()
  writer.send(['lost'])
  writer.close()
  await nextTurn()
  assert.deepEqual([state.writes, state.flushes], [[], 0])
})

test('SocketWriter keeps the order of all bytes, and ends each wait, whenever the socket fills up', async () => {
  const sizes = fc.array(fc.constantFrom(0, 1, 4_095, 4_096, 16_384, 300_000), { maxLength: 3 })
  const steps = fc.array(fc.oneof(sizes, fc.constantFrom('fill', 'drain', 'accept', 'turn', 'flush')))
  await fc.assert(
    fc.asyncProperty(steps, async (drawn) => {
      const { writer, state, accept } = rig()
      const sent: Buffer[] = []
      let awaitedFlushes = 0

      for (const step of drawn) {
        if (step === 'fill' || step === 'drain') state.isFull = step === 'fill'
        else if (step === 'accept') accept()
        else if (step === 'turn') await nextTurn()
        else if (step === 'flush') writer.flush()
        else {
          const parts = step.map((size, i) => Buffer.alloc(size, sent.length + i))
          sent.push(...parts)
          const flushes = state.flushes
          const wantsMore = writer.send(parts)
          assert.equal(state.flushes, flushes, 'no event during a send')
          if (!wantsMore || !writer.isFlushed) awaitedFlushes = flushes + 1
        }
      }

      state.isFull = false
      accept()
      await nextTurn()
      assert.ok(Buffer.concat(state.writes).equals(Buffer.concat(sent)))
      assert.ok(state.flushes >= awaitedFlushes)
      assert.deepEqual([state.unreadBytes, writer.isFlushed, writer.send(['more'])], [0, true, true])
    }),
  )
})
