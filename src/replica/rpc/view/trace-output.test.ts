import assert from 'node:assert/strict'
import test from 'node:test'
import type { Spools } from '#base/io/storage/spools.ts'
import { concatBytes } from '#base/lib/bytes.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { RpcFailure } from '#ethereum/rpc/server/errors.ts'
import type { SpillState } from '#ethereum/rpc/server/spill-buffer.ts'
import { ForwardRequired } from './rpc-context.ts'
import { SpooledResult, writeTrace } from './trace-output.ts'

const MIB = new Uint8Array(2 ** 20)
const RESPONSE_BYTES_MAX = 400 * MIB.length

function rig({
  hasDiskSpace = true,
  isInBatch = false,
  keepsBytes = false,
  of = 'mined' as 'mined' | 'calls',
} = {}) {
  const sizes = new Map<string, number>()
  let kept: Uint8Array = new Uint8Array(0)
  const spools: Spools = {
    write: () => assert.fail(),
    responseBytesMax: RESPONSE_BYTES_MAX,
    create: () => ({ name: 'only', length: 0, checksums: [] }),
    append({ name }, bytes) {
      sizes.set(name, (sizes.get(name) ?? 0) + bytes.length)
      if (keepsBytes) kept = concatBytes(kept, bytes)
      return hasDiskSpace
    },
    readAll: () => assert.fail(),
    readAt: (_, offset, length) => kept.slice(offset, offset + length),
    truncate: ({ name }, length) => void sizes.set(name, length),
    read: () => assert.fail('another thread reads'),
    drop: ({ name }) => void sizes.delete(name),
  }
  const context = { spools, paging: isInBatch ? undefined : {} }
  /** @param transactions the size of each transaction's struct logs, in MiB */
  const trace = (...transactions: readonly number[]) =>
    writeTrace(
      context,
      ({ out, budget }) => {
        for (const pieces of transactions) {
          for (let i = 0; i < pieces; i++) {
            const { length } = out
            assert.equal(out.raw(MIB).length, length + MIB.length, 'tracers compare lengths to place commas')
          }
          budget.endTransaction()
        }
      },
      { of },
    )
  return { sizes, context, trace }
}

test('writeTrace keeps a small trace in memory and spools a large one completely', () => {
  const { sizes, trace } = rig()
  assert.ok(!(trace(1, 1) instanceof SpooledResult))
  assert.ok(trace(300, 1) instanceof SpooledResult)
  assert.deepEqual([...sizes.values()], [301 * MIB.length])
})

test("only --max-response-size limits the struct logs and the frames' data of a caller's own call", () => {
  const { sizes, trace } = rig({ of: 'calls' })
  trace(400)
  assert.deepEqual([...sizes.values()], [RESPONSE_BYTES_MAX])

  const hold = (frames: number) => () =>
    writeTrace(
      rig().context,
      ({ budget }) => {
        for (let i = 0; i < frames; i++) budget.hold({ input: MIB }, 'input')
      },
      { of: 'calls' },
    )
  hold(200)()
  assert.throws(hold(201), /--max-response-size/)
})

test('writeTrace fails as a whole and removes its spool if a later transaction exceeds a limit', () => {
  const { traceBytesMax } = replicaRpcLimits
  const cases = [
    [rig({ of: 'calls' }), [30, 371], 'the limit of --max-response-size'],
    [rig(), [200, 201], `more than ${RESPONSE_BYTES_MAX} bytes, the limit of --max-response-size`],
    [rig({ isInBatch: true }), [30, 30], `more than ${traceBytesMax.value} bytes`],
    [rig({ hasDiskSpace: false }), [1, 30], 'not enough disk space'],
  ] as const
  for (const [{ sizes, trace }, transactions, reason] of cases) {
    assert.throws(() => trace(...transactions), new RegExp(reason))
    assert.equal(sizes.size, 0)
  }
})

test('the data of frames moves to disk, reads back unchanged, and is deleted with its transaction', () => {
  const { sizes, context } = rig({ keepsBytes: true })
  const dataOf = (i: number) => new Uint8Array(i % 3 === 0 ? i : 300_000 + i).fill(i)
  writeTrace(context, ({ budget }) => {
    const frames = Array.from({ length: 70 }, (_, i) => ({ input: dataOf(i) }))
    for (const frame of frames) budget.hold(frame, 'input')
    assert.equal(sizes.size, 1)
    for (const [i, { input }] of frames.entries()) assert.deepEqual(input, dataOf(i))
  })
  assert.equal(sizes.size, 0)
})

test('a tracer grows while there is memory, and then leaves only a mined transaction to a node', () => {
  const grow = (hasFreeMemory: boolean, of: 'mined' | 'calls') => () =>
    writeTrace(
      { ...rig().context, hasFreeMemory: () => hasFreeMemory },
      ({ budget }) => budget.reserve(1e8),
      { of },
    )
  grow(true, 'mined')()
  assert.throws(grow(false, 'mined'), ForwardRequired)
  grow(true, 'calls')()
  assert.throws(grow(false, 'calls'), RpcFailure)
  assert.throws(grow(false, 'calls'), /response too large.*--max-memory/)
})

test('a suspended trace resumes in its spool, without what it has taken back', () => {
  const { sizes, context } = rig()
  let resumed: SpillState | undefined
  const suspend = () =>
    writeTrace(context, ({ out }, buffer) => {
      for (let i = 0; i < 40; i++) out.raw(MIB)
      buffer.truncate(7)
      resumed = buffer.finish()
      throw new Error('suspended')
    })
  assert.throws(suspend, /suspended/)
  for (const attempt of ['first', 'after a failed thread']) {
    writeTrace(context, ({ out }) => void out.text(']'), { resumed })
    assert.deepEqual([...sizes.values()], [8], attempt)
  }
})
