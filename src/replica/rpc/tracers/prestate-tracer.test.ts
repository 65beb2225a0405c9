import assert from 'node:assert/strict'
import test from 'node:test'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { SPEC } from '#ethereum/revm/evm-values.ts'
import type { TouchedAccount } from '#ethereum/revm/run-watcher.ts'
import { JsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import { bigintTo, fromHex, fromUtf8, toHex } from '#base/lib/bytes.ts'
import { createTraceBudget } from '#replica/rpc/view/trace-output.ts'
import { createPrestateTracer } from './prestate-tracer.ts'
import type { TracedResult } from './tracer.ts'

const ADDRESS = new Uint8Array(20).fill(7)
const KEY = bigintTo(1n, 32)
const VALUE = bigintTo(3n, 32)
const REACHED = { isNamed: true, isReached: true }
const EMPTY = { nonce: 0n, balance: 0n, codeHash: fromHex(EMPTY_CODE_HASH), code: new Uint8Array() }

/** Returns the storage in `pre` of an account whose balance has changed, and of which one slot was read. */
function priorStorage(outcome: Pick<TouchedAccount, 'after' | 'isAbsentAfter'>): unknown {
  const out = new JsonBytes()
  const deps = { traced: { gas: 0n, spec: SPEC.osaka }, budget: createTraceBudget(), out }
  const tracer = createPrestateTracer({ diffMode: true }, deps)

  tracer.watcher.touched?.account({
    ...REACHED,
    address: ADDRESS,
    isCreated: false,
    isDestructed: false,
    isDeployed: false,
    before: { ...EMPTY, balance: 2n ** 256n - 1n },
    slots: [{ ...REACHED, key: KEY, isWritten: false, before: VALUE, after: VALUE }],
    ...outcome,
  })
  tracer.write({} as TracedResult)

  const { pre } = JSON.parse(fromUtf8(out.view())) as { pre: Record<string, { storage?: unknown }> }
  return (pre[toHex(ADDRESS)] ?? assert.fail()).storage
}

test('in diff mode, the prestateTracer lists a slot that was only read if its account is deleted as empty', () => {
  assert.equal(priorStorage({ after: { ...EMPTY, balance: 1n } }), undefined)
  assert.deepEqual(priorStorage({ after: EMPTY, isAbsentAfter: true }), { [toHex(KEY)]: toHex(VALUE) })
})
