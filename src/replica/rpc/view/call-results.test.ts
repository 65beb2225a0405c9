import assert from 'node:assert/strict'
import test from 'node:test'
import type { Spools } from '#base/io/storage/spools.ts'
import { concatBytes, fromUtf8 } from '#base/lib/bytes.ts'
import { CallResults } from './call-results.ts'
import { SpooledResult } from './trace-output.ts'

const MIB = 2 ** 20

function rig({ freeBytes = Infinity, isInBatch = false } = {}) {
  const written: Uint8Array[] = []
  const spools: Spools = {
    responseBytesMax: 400 * MIB,
    create: () => ({ name: 'only', length: 0, checksums: [] }),
    append: (_, bytes) => written.push(bytes.slice()) > 0,
    write: () => assert.fail(),
    readAll: () => assert.fail(),
    readAt: () => assert.fail(),
    truncate: () => assert.fail(),
    read: () => assert.fail(),
    drop: () => assert.fail(),
  }
  const hasFreeMemory = (bytes: number): boolean => bytes <= freeBytes
  const results = new CallResults({ spools, hasFreeMemory, paging: isInBatch ? undefined : {} })
  const charge = (calls: number): void => {
    for (let i = 0; i < calls; i++) results.charge(MIB)
  }
  return { results, charge, written }
}

test('the results of calls may grow up to --max-response-size, which the error names', () => {
  const { results, charge } = rig()
  charge(200)
  assert.throws(() => results.charge(1), /too large.* 419430400 bytes, the limit of --max-response-size/)
})

test('only large results of calls fail when memory is short, or in a batch', () => {
  rig({ freeBytes: 0 }).charge(8)
  rig({ freeBytes: 150 * MIB }).charge(50)
  assert.throws(() => rig({ freeBytes: 150 * MIB }).charge(60), /too large.*--max-memory/)

  rig({ isInBatch: true }).charge(28)
  assert.throws(() => rig({ isInBatch: true }).charge(29), /too large.*in a batch/)
})

test('small results stay a value, and large ones are spooled as the same JSON', () => {
  const { results, charge, written } = rig()
  const logs = [{ topics: ['0x1'], data: '0x', removed: false }]
  const call = { returnData: `0x${'ab'.repeat(MIB)}`, logs, to: null, absent: undefined }
  const blocks = [
    { calls: [...Array(20).fill(call), { logs: [], error: { code: 3, message: 'é"\n' } }] },
    { calls: [] },
  ]
  assert.equal(results.encode(blocks), blocks)

  charge(20)
  assert.ok(results.encode(blocks) instanceof SpooledResult)
  assert.ok(fromUtf8(concatBytes(...written)) === JSON.stringify(blocks))
})
