/** Checks that headers and transactions are rebuilt byte for byte from recorded responses of nodes. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import '#test/support/wasm.ts'
import { equalBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { headerFromJson } from './header/header-json.ts'
import { recoverSender } from './transaction/sender.ts'
import { transactionFromJson } from './transaction/transaction-json.ts'
import { decodeTransaction } from './transaction/transaction-rlp.ts'

type Json = Record<string, unknown>

function responses(method: string): Json[] {
  const dir = join(testData('execution-apis'), method)
  return readdirSync(dir).flatMap((name) =>
    readFileSync(join(dir, name), 'utf8')
      .split('\n')
      .filter((line) => line.startsWith('<< '))
      .map((line) => (JSON.parse(line.slice(3)) as Json)['result'] as Json)
      .filter((result) => typeof result === 'object' && result !== null),
  )
}

test('headerFromJson reproduces the hashes in recorded node responses', needs('execution-apis'), () => {
  const blocks = [...responses('eth_getBlockByNumber'), ...responses('eth_getBlockByHash')]
  for (const block of blocks) {
    const header = headerFromJson(block)
    assert.equal(header.hash, block['hash'])
    assert.throws(
      () => headerFromJson({ ...block, timestamp: '0x1' }),
      (error) => faultCode(error) === 'chain/header-mismatch',
    )
  }
  assert.ok(blocks.length >= 8)
})

test(
  'transactionFromJson reproduces the hashes and senders in recorded node responses',
  needs('execution-apis'),
  () => {
    const inBlocks = [...responses('eth_getBlockByNumber'), ...responses('eth_getBlockByHash')].flatMap(
      (block) => (block['transactions'] as (Json | string)[]).filter((t): t is Json => typeof t === 'object'),
    )
    const alone = [
      ...responses('eth_getTransactionByHash'),
      ...responses('eth_getTransactionByBlockNumberAndIndex'),
      ...responses('eth_getTransactionByBlockHashAndIndex'),
    ]
    const types = new Set<number>()
    for (const json of [...inBlocks, ...alone]) {
      const transaction = transactionFromJson(json)
      types.add(transaction.type)
      assert.equal(toHex(transaction.hash), json['hash'])
      assert.equal(toHex(recoverSender(transaction) ?? assert.fail('a sender')), json['from'])
      assert.throws(
        () => transactionFromJson({ ...json, nonce: '0xffff' }),
        (error) => faultCode(error) === 'chain/transaction-mismatch',
      )
      const unsigned = transactionFromJson({ ...json, r: '0x0', s: '0x0' })
      assert.notEqual(toHex(unsigned.hash), json['hash'], 'a node made up the hash of what nobody signed')
      assert.throws(
        () => transactionFromJson({ ...json, type: '0x6a' }),
        (error) => faultCode(error) === 'chain/unknown-transaction-type',
      )
    }
    assert.ok(types.has(0) && types.has(2) && types.has(3) && types.has(4), `types ${[...types]}`)
  },
)

test('recoverSender matches the senders in traces of real transactions', needs('geth-traces'), () => {
  const dir = join(testData('geth-traces'), 'call_tracer')
  let count = 0
  for (const name of readdirSync(dir)) {
    const { input, result } = JSON.parse(readFileSync(join(dir, name), 'utf8')) as {
      input?: string
      result?: Json
    }
    if (typeof input !== 'string' || result === undefined) continue
    const transaction = decodeTransaction(fromHex(input))
    assert.ok(equalBytes(transaction.raw, fromHex(input)))
    assert.equal(toHex(recoverSender(transaction) ?? assert.fail('a sender')), result['from'], name)
    count++
  }
  assert.ok(count >= 10, `${count} transactions`)
})
