import assert from 'node:assert/strict'
import { test } from 'node:test'
import { processOptionsOf } from './process-options.ts'

const UNSET = { rpcThreads: 0, processes: undefined, memoryMaxBytes: undefined }

test('processOptionsOf takes the most threads that any option asks for', () => {
  assert.equal(processOptionsOf(UNSET, undefined).rpcThreads, 0)
  assert.equal(processOptionsOf({ ...UNSET, processes: 4 }, undefined).rpcThreads, 4)
  assert.equal(processOptionsOf({ ...UNSET, rpcThreads: 2 }, { ...UNSET, rpcThreads: 3 }).rpcThreads, 3)
})

test("processOptionsOf keeps a replica's default threads beside a gateway with few processes", () => {
  const threadsOf = (gateway: object, replica: object = {}) =>
    processOptionsOf({ ...UNSET, ...gateway }, { ...UNSET, ...replica }, () => 15).rpcThreads

  assert.deepEqual([threadsOf({}), threadsOf({ processes: 2 }), threadsOf({ processes: 20 })], [15, 15, 20])
  assert.deepEqual([threadsOf({ rpcThreads: 2 }), threadsOf({ processes: 2 }, { rpcThreads: 1 })], [2, 2])
})

test("processOptionsOf adds the memory limits, and never bounds a replica by a gateway's", () => {
  const limitOf = (gateway: number | undefined, replica: number | undefined) =>
    processOptionsOf({ ...UNSET, memoryMaxBytes: gateway }, { ...UNSET, memoryMaxBytes: replica })
      .memoryMaxBytes

  assert.deepEqual([limitOf(1, 4), limitOf(undefined, 4), limitOf(1, undefined)], [5, 4, undefined])
  assert.equal(processOptionsOf({ ...UNSET, memoryMaxBytes: 1 }, undefined).memoryMaxBytes, 1)
})
