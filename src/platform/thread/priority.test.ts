import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { getPriority } from 'node:os'
import { test } from 'node:test'
import { lowerPriority, POOL } from './priority.ts'

const skip = process.platform !== 'linux' || getPriority() === 19

test("the four threads of Node's pool give way, and the event loop does not", { skip }, async () => {
  const own = getPriority()
  await lowerPriority(POOL, 19)
  const lowered = readdirSync('/proc/self/task').filter((id) => getPriority(Number(id)) === 19)
  assert.deepEqual([lowered.length, getPriority()], [4, own])
})
