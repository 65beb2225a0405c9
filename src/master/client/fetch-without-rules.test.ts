import assert from 'node:assert/strict'
import { test } from 'node:test'
import { frameOfFlat } from '#ethereum/chain/block/flat-block.ts'
import {
  ommersHash,
  receiptsRootAndBloom,
  transactionsRoot,
  withdrawalsRoot,
} from '#ethereum/chain/block/roots.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { encodeReceipt } from '#ethereum/chain/transaction/receipt-rlp.ts'
import { decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { concatBytes, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import {
  type ClientBlock,
  clientOf,
  readClientBlock,
  replicaOn,
  storeWith,
} from '#test/support/without-rules.ts'
import type { ExecutionClient } from './client.ts'
import { fetchBlockWithoutRules } from './fetch-without-rules.ts'

const DEPOSIT = 0x7e
/** A deposit's receipt before Canyon, whose root leaves out the nonce. */
const RECEIPT: Receipt = {
  type: DEPOSIT,
  outcome: { status: 1 },
  cumulativeGasUsed: 21_000n,
  logs: [],
  extra: [7n],
}

/** Returns a node's results for a block with one deposit. */
function depositBlock(): Promise<ClientBlock> {
  const address = new Uint8Array(20).fill(1)
  const fields = [new Uint8Array(32), address, address, ...[0, 0, 21_000, 0, 0].map(rlpOf)]
  const transactions = [decodeTransaction(concatBytes(Uint8Array.of(DEPOSIT), encodeRlp(fields)))]

  const builder = createChainBuilder()
  const frame = builder.next()
  const header = headerFromFields({
    ...frame.block.header,
    transactionsRoot: transactionsRoot(transactions),
    receiptsRoot: receiptsRootAndBloom([RECEIPT]).root,
    ommersHash: ommersHash([]),
    withdrawalsRoot: withdrawalsRoot([]),
  })
  const block = { ...frame.block, header, transactions, senders: [address] }
  return readClientBlock(
    replicaOn(storeWith({ ...frame, block, receipts: [RECEIPT] }), builder.genesis.config),
    1,
  )
}

async function receiptsFrom(results: ClientBlock, client: ExecutionClient = clientOf(results)) {
  const deps = { profile: { rawBlocks: 'hash', rawReceipts: 'number' } as const, clock: createVirtualClock() }
  const found = await fetchBlockWithoutRules(client, results.block['hash'] as never, deps)
  return frameOfFlat(found?.block ?? assert.fail('no block')).receipts
}

test('fetchBlockWithoutRules takes a field that the receipts root leaves out from the JSON', async () => {
  const results = await depositBlock()
  for (const extra of [[], [8n]]) {
    const rawReceipts = [toHex(encodeReceipt({ ...RECEIPT, extra }))]
    assert.deepEqual(await receiptsFrom({ ...results, rawReceipts }), [RECEIPT])
  }
})

test('fetchBlockWithoutRules fails for a timeout of the raw receipts only if the JSON does not prove', async () => {
  const withTimeout = (results: ClientBlock) => {
    const client = clientOf(results)
    const request: ExecutionClient['request'] = (method, params) =>
      method === 'debug_getRawReceipts'
        ? Promise.reject(new Fault('master/client-timeout', 'slow'))
        : client.request(method, params)
    return receiptsFrom(results, { ...client, request })
  }

  const results = await depositBlock()
  assert.deepEqual(await withTimeout(results), [RECEIPT])
  const receipts = results.receipts.map((one) => ({ ...one, status: '0x0' }))
  await assert.rejects(withTimeout({ ...results, receipts }), { code: 'master/client-timeout' })
})

test('fetchBlockWithoutRules rejects a response that is too deep to send to a thread', async () => {
  const text = `${'['.repeat(6_000)}${']'.repeat(6_000)}`
  const results = await depositBlock()
  await assert.rejects(receiptsFrom({ ...results, raw: JSON.parse(text) }), {
    code: 'master/client-bad-response',
  })
})
