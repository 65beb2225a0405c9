import assert from 'node:assert/strict'
import test from 'node:test'
import type { Spools } from '#io/storage/spools.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { SpooledResult, writeTrace } from './trace-output.ts'

const MIB = new Uint8Array(2 ** 20)

function rig({ hasDiskSpace = true, isInBatch = false } = {}) {
  const sizes = new Map<string, number>()
  const spools: Spools = {
    create: () => 'only',
    append(name, { length }) {
      sizes.set(name, (sizes.get(name) ?? 0) + length)
      return hasDiskSpace
    },
    read: () => assert.fail('another thread reads'),
    drop: (name) => void sizes.delete(name),
  }
  /** @param transactions the size of each transaction's struct logs, in MiB */
  const trace = (...transactions: readonly number[]) =>
    writeTrace({ spools, paging: isInBatch ? undefined : {} }, ({ out, budget }) => {
      for (const pieces of transactions) {
        for (let i = 0; i < pieces; i++) {
          out.raw(MIB)
          budget.recordOutput(MIB.length)
        }
        budget.endTransaction()
      }
    })
  return { sizes, trace }
}

test('writeTrace keeps a small trace in memory and spools a large one completely', () => {
  const { sizes, trace } = rig()
  assert.ok(!(trace(1, 1) instanceof SpooledResult))
  assert.ok(trace(200, 101) instanceof SpooledResult)
  assert.deepEqual([...sizes.values()], [301 * MIB.length])
})

test('writeTrace fails as a whole and removes its spool if a later transaction exceeds a limit', () => {
  const { traceStepsBytesMax, spoolBytesMax, traceBytesMax } = replicaRpcLimits
  const cases = [
    [rig(), [30, 300], `more than ${traceStepsBytesMax.value} bytes`],
    [rig(), [250, 250, 250, 250, 250], `more than ${spoolBytesMax.value} bytes`],
    [rig({ isInBatch: true }), [30, 30], `more than ${traceBytesMax.value} bytes`],
    [rig({ hasDiskSpace: false }), [1, 30], 'not enough disk space'],
  ] as const
  for (const [{ sizes, trace }, transactions, reason] of cases) {
    assert.throws(() => trace(...transactions), new RegExp(reason))
    assert.equal(sizes.size, 0)
  }
})
