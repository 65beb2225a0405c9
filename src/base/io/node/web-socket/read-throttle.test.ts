import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { ReadThrottle } from './read-throttle.ts'

/** @param pausesAfter the indexes of the slices that trigger a pause of one second */
function intakeOf(t: TestContext, pausesAfter: readonly number[]) {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const given: number[] = []
  const socket = {
    isPaused: false,
    pause: () => void (socket.isPaused = true),
    resume: () => void (socket.isPaused = false),
  }
  let slices = 0
  const intake: ReadThrottle = new ReadThrottle(socket, (bytes) => {
    given.push(...bytes)
    if (pausesAfter.includes(++slices)) intake.pauseFor(1_000)
    intake.resume()
    return true
  })
  const bytesAfter = (delayMs: number): number => {
    t.mock.timers.tick(delayMs)
    return given.length
  }
  return { intake, socket, given, bytesAfter }
}

const BYTES = Uint8Array.from({ length: 1_000 }, (_, i) => i % 251)

test('after a pause ReadThrottle replays the backlog at one slice per millisecond, then resumes the socket', (t) => {
  const { intake, socket, given, bytesAfter } = intakeOf(t, [1])
  intake.push(BYTES.subarray(0, 900))
  intake.push(BYTES.subarray(900))
  assert.deepEqual([999, 1, 1, 1, 1].map(bytesAfter), [256, 512, 768, 900, 1_000])
  assert.equal(socket.isPaused, true)
  bytesAfter(1)
  assert.equal(socket.isPaused, false)
  assert.deepEqual(given, [...BYTES])
})

test('a slice of the backlog can trigger another full pause', (t) => {
  const { intake, bytesAfter } = intakeOf(t, [1, 2])
  intake.push(BYTES)
  assert.deepEqual([1_000, 999, 1].map(bytesAfter), [512, 512, 768])
})

test('ReadThrottle delivers nothing after close', (t) => {
  const { intake, bytesAfter } = intakeOf(t, [1])
  intake.push(BYTES)
  intake.close()
  intake.pauseFor(1)
  assert.equal(bytesAfter(2_000), 256)
})
