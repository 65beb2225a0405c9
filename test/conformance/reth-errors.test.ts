/** Translates the errors that were recorded from a real reth (the `reth` suite of outside data). */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { classifyError, toGethError } from '#ethereum/rpc/dialect/client-errors.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { needs, testData } from '#test/support/prerequisites.ts'

const NO_FUNDS = 'insufficient funds for gas * price + value'

/** Every distinct translation, as `kind code message`, without the name of the method. */
const EXPECTED = [
  'unsupported -32601 the method … does not exist/is not available',
  'unknownBlock -32000 header for hash not found',
  'unknownBlock -32000 header not found',
  'unknownBlock -32000 unknown block',
  'prunedState -32000 historical state is not available',
  'reverted 3 execution reverted: balance',
  'alreadyKnown -32000 already known',
  'nonceTooLow -32000 nonce too low: next nonce 70, tx nonce 0',
  'poolConflict -32000 replacement transaction underpriced',
  ...[
    'transaction not found',
    'out of gas',
    'gas required exceeds allowance (30000)',
    'invalid opcode: INVALID',
    'invalid jump destination',
    'stack underflow',
    NO_FUNDS,
    `${NO_FUNDS}: balance 0, tx cost 2100000000000000, overshot 2100000000000000`,
    'intrinsic gas too low',
    'max fee per gas less than block base fee',
    'rlp: the transaction cannot be decoded',
    'invalid sender: invalid chain id for signer',
  ].map((message) => `rejected -32000 ${message}`),
]

test("every recorded error of reth is classified, and translated into geth's", needs('reth'), () => {
  const text = gunzipSync(readFileSync(join(testData('reth'), 'exchanges.jsonl.gz'))).toString()
  const found = new Set<string>()
  for (const line of text.split('\n').filter((each) => each.includes('error'))) {
    const { request, response } = JSON.parse(line)
    const error: RpcError | undefined = response?.error
    if (error === undefined) continue
    const geth = toGethError(request.method, error, request.params)
    assert.deepEqual(toGethError(request.method, geth, request.params), geth, 'translating twice')
    assert.equal(geth.data, error.data)
    if (PASS_THROUGH.has(request.method) && classifyError(error) === 'unknownBlock') {
      assert.deepEqual(geth, error, 'a method that only the node serves keeps its errors')
      continue
    }
    found.add(`${classifyError(error)} ${geth.code} ${geth.message.replace(request.method, '…')}`)
  }
  assert.deepEqual([...found].sort(), EXPECTED.toSorted())
})
