import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { getPriority } from 'node:os'
import { test } from 'node:test'
import { lowerPriority, POOL, V8_HELPERS } from './priority.ts'

const skip = process.platform !== 'linux' || getPriority() === 19

test('lowerPriority renices the four libuv and four V8 helper threads, but not the event loop', {
  skip,
}, async () => {
  const own = getPriority()
  const lowered = () => readdirSync('/proc/self/task').filter((id) => getPriority(Number(id)) === 19).length
  await lowerPriority(POOL, 19)
  assert.equal(lowered(), 4)
  await lowerPriority(V8_HELPERS, 19)
  assert.deepEqual([lowered(), getPriority()], [8, own])
})
