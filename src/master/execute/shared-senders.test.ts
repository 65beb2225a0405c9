import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { encodeBlock, type RawBlock } from '#ethereum/chain/block/block-rlp.ts'
import { type Block, refOf } from '#ethereum/chain/block/frame.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { decodeTransaction, encodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { sealBlock } from '#ethereum/evm/testing/witness.ts'
import { address, createWorld, nextBlock } from '#ethereum/evm/testing/world.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { silent } from '#base/io/logger.ts'
import { mailboxPair } from '#base/io/testing/mailbox-pair.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { openStore } from '#store/open-store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import type { ChannelMessage } from '#base/io/channel.ts'
import { createExecutor } from './executor.ts'
import { createExecutorClient } from './messages.ts'
import { recoverShared } from './shared-senders.ts'
import { configText } from '#ethereum/chain/fork/later-forks.ts'

async function start(
  { header, config, view }: ReturnType<typeof createWorld>,
  recoverAhead: typeof recoverShared = () => {},
) {
  const store = openStore(memoryKeyValue(), { compress: stored, trie: true })
  const identity = { cluster: 'test', chainId: 1n, genesisHash: header.hash, generation: 1, feed: 'test' }
  store.initialise(identity, {
    header,
    config,
    ...view.contents(),
    codes: [...view.codes].map(([hash, code]) => ({ hash: fromHex(hash), code })),
  })
  const [mine, theirs] = mailboxPair<ChannelMessage>()
  createExecutor(theirs, {
    openStore: () => ({ store, close() {} }),
    recoverAhead,
    compress: stored,
    clock: createVirtualClock(),
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
  })
  const executor = createExecutorClient(mine)
  await executor.request('open', { chainConfig: configText(config.json), chain: [refOf(header)] })
  assert.equal(await executor.request('checkStore', undefined), undefined)
  return {
    executor,
    /** Resolves with the level of the block's frame, or with the field for which it was rejected. */
    async execute(block: Block | RawBlock): Promise<string> {
      const outcome = await executor.request('prove', { block })
      assert.ok(!('obstacle' in outcome))
      return 'frame' in outcome ? outcome.frame.level : outcome.rejection.field
    },
  }
}

/** Returns a block of transactions that cost nothing, so that any signature's sender can send them. */
function signedBlock(s = 1n) {
  const createCounter = () => {
    const world = createWorld({ 1: { code: fromHex('0x6001335500'), storage: { 7: 7n } } }) // stores 1 at the caller
    return { ...world, header: headerFromFields({ ...world.header, baseFeePerGas: 0n }) }
  }
  const world = createCounter()
  const fields = {
    type: 0,
    nonce: 0n,
    gasPrice: 0n,
    gasLimit: 100_000n,
    to: address(1),
    value: 0n,
    v: 27n,
  } as const
  const transactions = [1, 2, 3].map((byte) =>
    decodeTransaction(encodeTransaction({ ...fields, data: Uint8Array.of(byte), r: 1n, s })),
  )
  const senders = transactions.map((transaction, i) => recoverSender(transaction) ?? address(10 + i))
  const block = sealBlock({ ...nextBlock(world, []), transactions, senders }, world)
  return { world: createCounter(), block, raw: { header: block.header, rlp: encodeBlock(block) } }
}

test('the executor makes the same frame of a raw block, whichever thread recovers its senders', async () => {
  const { world, block, raw } = signedBlock()
  const expected = await (await start(world)).executor.request('prove', { block })
  assert.ok('frame' in expected)
  for (const recoverAhead of [() => {}, recoverShared]) {
    const { executor } = await start(world, recoverAhead)
    assert.deepEqual(await executor.request('prove', { block: raw }), expected)
  }
})

test('the executor rejects a raw block with an invalid signature, another body or a malformed one', async () => {
  const { world, raw, block } = signedBlock(2n ** 256n - 1n)
  const { execute } = await start(world)
  assert.equal(await execute(raw), 'transactions')
  assert.equal(
    await execute({ ...raw, rlp: encodeBlock({ ...block, transactions: [] }) }),
    'transactionsRoot',
  )
  await assert.rejects(execute({ ...raw, rlp: raw.rlp.subarray(1) }), { code: 'master/client-bad-response' })
})
