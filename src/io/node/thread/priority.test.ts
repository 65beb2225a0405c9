import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { getPriority } from 'node:os'
import { test } from 'node:test'
import { lowerPriority, POOL, V8_HELPERS } from './priority.ts'

const skip = process.platform !== 'linux' || getPriority() === 19

test("Node's pool and V8's helpers, four threads each, give way, and the event loop does not", {
  skip,
}, async () => {
  const own = getPriority()
  const lowered = () => readdirSync('/proc/self/task').filter((id) => getPriority(Number(id)) === 19).length
  await lowerPriority(POOL, 19)
  assert.equal(lowered(), 4)
  await lowerPriority(V8_HELPERS, 19)
  assert.deepEqual([lowered(), getPriority()], [8, own])
})
