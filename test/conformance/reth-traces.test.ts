/** Replays the chain that reth 2.5.1 was recorded on, and compares every recorded `trace_*` response at its step. The only
 * difference allowed is the place of a vmTrace's subtraces (test/differential/parity/subtraces.ts). */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { gunzipSync } from 'node:zlib'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { fromHex, type Hex } from '#base/lib/bytes.ts'
import { toGethError } from '#ethereum/rpc/dialect/client-errors.ts'
import type { JsonRpcResponse } from '#test/support/json-rpc.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { withMovedSubtraces } from '#test/differential/parity/subtraces.ts'
import { createExecutedChain, senderTo } from './executed-chain.ts'
import { firstDifference } from './runner/compare.ts'

interface Line {
  readonly step: number
  readonly via?: string
  readonly dropped?: readonly string[]
  readonly request?: { readonly method: string; readonly params: readonly unknown[] }
  readonly response?: JsonRpcResponse
}

test('every recorded trace of reth is equal, also across reorgs', needs('reth'), async () => {
  const read = (name: string): Buffer => readFileSync(join(testData('reth'), name))
  const texts = gunzipSync(read('exchanges.jsonl.gz')).toString().trim().split('\n')
  const lines = texts.map((text) => JSON.parse(text) as Line)
  const chain = createExecutedChain(read('genesis.json').toString())
  const counts: Record<string, number> = {}
  for (const ofStep of Map.groupBy(lines, ({ step }) => step).values()) {
    chain.undo(ofStep[0]?.dropped?.length ?? 0)
    for (const { step, request, response } of ofStep)
      if (step > 0 && request?.method === 'debug_getRawBlock' && response?.result !== undefined)
        chain.add(decodeRlp(fromHex(response.result as Hex)), false)
    const send = senderTo(chain.rpcHandler())
    for (const { request, response, via } of ofStep) {
      if (via !== 'ipc' || !request?.method.startsWith('trace_')) continue
      const { result, error } = await send(request.method, request.params)
      const expectedError = response?.error && toGethError(request.method, response.error, request.params)
      assert.deepEqual(error, expectedError, JSON.stringify(request))
      const isEqual = isDeepStrictEqual(result, response?.result)
      const [theirs, ours] = withMovedSubtraces([request.method], response?.result as never, result as never)
      assert.equal(firstDifference(theirs, ours, { words: 'count' }), undefined, JSON.stringify(request))

      let kind = request.method
      if (result == null) kind += ' after a reorg'
      else if (!isEqual) kind += ' with misplaced subtraces'
      counts[kind] = (counts[kind] ?? 0) + 1
    }
  }
  assert.deepEqual(counts, {
    trace_block: 35,
    'trace_block after a reorg': 4,
    trace_replayBlockTransactions: 35,
    'trace_replayBlockTransactions after a reorg': 4,
    trace_transaction: 80,
    'trace_transaction after a reorg': 9,
    trace_replayTransaction: 79,
    'trace_replayTransaction with misplaced subtraces': 1,
    'trace_replayTransaction after a reorg': 9,
    trace_filter: 1,
    trace_get: 1,
  })
})
