import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { returnFreedMemory } from '#base/io/node/memory/allocator.ts'
import { collectGarbage } from '#base/io/node/memory/memory.ts'
import { reserveDescriptors } from '#base/io/node/process/descriptors.ts'
import { openFilesMax, ownUsage } from '#base/io/node/process/usage.ts'
import { loadAddon } from './wasm.ts'

const MIB = 1024 * 1024
const addon = loadAddon()
const skip = addon === undefined && 'this platform has no native addon'

test('returnFreedMemory returns freed buffers between live ones to the OS', { skip }, async () => {
  assert.ok(addon !== undefined)
  const due = Promise.withResolvers<void>()
  const sleeps = [due.promise]
  const sleep = (): Promise<void> => sleeps.pop() ?? new Promise(() => {})
  void returnFreedMemory({ allocator: addon, clock: { sleep } }, new AbortController().signal)
  let buffers = Array.from({ length: 256 }, () => Buffer.alloc(MIB, 1))
  buffers = buffers.filter((_, i) => i % 8 === 7)
  // V8 frees the buffers on another thread, and waits for that at its next collection.
  collectGarbage()
  await nextTurn()
  collectGarbage()
  const keptBytes = ownUsage().memoryBytes

  due.resolve()
  await nextTurn()

  const returnedMib = (keptBytes - ownUsage().memoryBytes) / MIB
  assert.ok(returnedMib > 150, `${returnedMib} of 224 MiB were returned`)
  assert.equal(buffers.length, 32)
})

test('reserveDescriptors grows the file descriptor table before the first connection', { skip }, () => {
  assert.ok(addon !== undefined)
  const entries = () => Number(/^FDSize:\s+(\d+)/m.exec(readFileSync('/proc/self/status', 'utf8'))?.[1])
  const wanted = Math.min(20_000, openFilesMax())
  assert.ok(entries() < wanted)

  reserveDescriptors(addon)

  assert.ok(entries() >= wanted)
})
