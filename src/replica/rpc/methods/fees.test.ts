import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import {
  decodeTransaction,
  encodeTransaction,
  type TransactionFields,
} from '#ethereum/chain/transaction/transaction-rlp.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { EncodedResult } from '#ethereum/rpc/server/response.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { openStore } from '#store/open-store.ts'
import type { StoreView } from '#store/store-view.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { feeHistoryMethods } from './fee-history.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import { complete } from '#base/lib/steps.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

const PERCENTILES = [0, 10, 50, 99.5, 100]

interface Paying {
  readonly isLegacy: boolean
  readonly price: bigint
  readonly tip: bigint
}
/** Some are not safe integers, and none is below the base fee of 7. */
const price = fc.oneof(fc.bigInt(7n, 15n), fc.bigInt(7n, 1n << 60n), fc.bigInt(7n, 1n << 90n))
const blocks = fc.array(
  fc.array(fc.record({ isLegacy: fc.boolean(), price, tip: price }), { maxLength: 12 }),
  {
    minLength: 1,
    maxLength: 4,
  },
)

function transactionOf({ isLegacy, price: most, tip }: Paying, nonce: number) {
  const common = {
    nonce: BigInt(nonce),
    gasLimit: 21_000n,
    to: makeAddress(1),
    value: 1n,
    data: new Uint8Array(2),
  }
  const signed = { r: 1n, s: 1n }
  const fields: TransactionFields = isLegacy
    ? { type: 0, gasPrice: most, v: 27n, ...common, ...signed }
    : {
        type: 2,
        chainId: 1n,
        maxFeePerGas: most,
        maxPriorityFeePerGas: tip,
        accessList: [],
        v: 0n,
        ...common,
        ...signed,
      }
  return decodeTransaction(encodeTransaction(fields))
}

function tipIn(transaction: Transaction, baseFee: bigint): bigint {
  if ('gasPrice' in transaction) return transaction.gasPrice - baseFee
  const { maxFeePerGas, maxPriorityFeePerGas } = transaction
  return baseFee + maxPriorityFeePerGas < maxFeePerGas ? maxPriorityFeePerGas : maxFeePerGas - baseFee
}

/** Reference implementation: computes rewards from decoded transactions and receipts, as geth does. */
function rewardsOf(storeView: StoreView, number: number): string[] {
  const block = storeView.block(number)
  const receipts = storeView.receipts(number)
  assert.ok(block !== undefined && receipts !== undefined)
  const { header, transactions } = block
  const baseFee = header.baseFeePerGas ?? 0n
  const paid = transactions.map((one, i) => ({
    tip: tipIn(one, baseFee),
    gas: receipts[i]?.gasUsed ?? 0n,
  }))
  paid.sort((a, b) => Number(a.tip - b.tip))
  return PERCENTILES.map((percentile) => {
    const threshold = BigInt(Math.floor((Number(header.gasUsed) * percentile) / 100))
    let sum = 0n
    const found = paid.find(({ gas }) => (sum += gas) >= threshold)
    return quantityText((found ?? paid.at(-1))?.tip ?? 0n)
  })
}

interface History {
  readonly oldestBlock: string
  readonly reward: readonly (readonly string[])[]
  readonly gasUsedRatio: readonly number[]
  /** Has one entry more than there are blocks. */
  readonly baseFeePerGas: readonly string[]
}

function feeHistory(params: readonly unknown[], context: RpcContext): History {
  const response = complete(feeHistoryMethods.eth_feeHistory(params, context))
  assert.ok(response instanceof EncodedResult)
  return JSON.parse(fromUtf8(response.bytes)) as History
}

function contextOf(storeView: StoreView, config: ChainConfig): RpcContext {
  const { head, safe, finalized } = storeView.heads
  return {
    storeView,
    head: { position: 0, head, safe, finalized },
    announcedNumber: head.number,
    config,
    gasMax: 0n,
    options: { ...REPLICA_DEFAULTS, callTimeMaxMs: 0 },
    settings: DEFAULT_SETTINGS,
    nowMs: () => 0,
    pace: unpaced,
    cache: createResultCache(1e6, createMeterRegistry()),
  }
}

test('eth_feeHistory matches the reference implementation, both uncached and cached', async () => {
  await fc.assert(
    fc.property(blocks, (wanted) => {
      const chain = createChainBuilder()
      const store = openStore(memoryKeyValue(), { compress: stored })
      store.initialise(chain.identity, chain.genesis)
      let parent: Frame | undefined
      for (const paying of wanted) {
        const frame = chain.next({ ...(parent && { parent }), logs: paying.map(() => []) })
        const gasUsed = frame.receipts.at(-1)?.cumulativeGasUsed ?? 0n
        const header = headerFromFields({ ...frame.block.header, gasUsed })
        const made = { ...frame, block: { ...frame.block, header, transactions: paying.map(transactionOf) } }
        store.commit((writer) => writer.apply(made))
        parent = made
      }
      const storeView = store.view()
      const context = contextOf(storeView, chain.genesis.config)
      const expected = Array.from({ length: storeView.heads.head.number }, (_, i) =>
        rewardsOf(storeView, i + 1),
      )
      for (const _ of ['read', 'kept']) {
        const response = feeHistory([wanted.length, 'latest', PERCENTILES], context)
        assert.deepEqual(response.reward, expected)
      }
      storeView.release()
    }),
    { numRuns: 200 },
  )
})

/** Each block has one transaction, with its own tip and gas. `extra` gives another branch, with higher tips. */
function longChain(blockCount: number, extra = '') {
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  let parent: Frame | undefined
  for (let i = 1; i <= blockCount; i++) {
    const frame = chain.next({ ...(parent && { parent }), logs: [[]], extra })
    const header = headerFromFields({ ...frame.block.header, gasUsed: BigInt(21_000 + i) })
    const paying = { isLegacy: true, price: BigInt(7 + i + extra.length), tip: 0n }
    parent = { ...frame, block: { ...frame.block, header, transactions: [transactionOf(paying, i)] } }
    const made = parent
    store.commit((writer) => writer.apply(made))
  }
  return { storeView: store.view(), config: chain.genesis.config }
}

test('a long eth_feeHistory agrees with single-block queries, also when partly cached', async () => {
  const { storeView, config } = longChain(100)
  const request = (count: number, last: number, percentiles: readonly number[], context: RpcContext) =>
    feeHistory([count, quantityText(last), percentiles], context)
  const shared = contextOf(storeView, config)
  const alone = Array.from({ length: 101 }, (_, i) => request(1, i, [50], contextOf(storeView, config)))
  const range = fc.record({ last: fc.integer({ min: 0, max: 100 }), count: fc.integer({ min: 1, max: 101 }) })
  await fc.assert(
    fc.property(range, fc.constantFrom([50], [10, 50]), ({ last, count }, percentiles) => {
      const first = Math.max(0, last - count + 1)
      const response = request(count, last, percentiles, shared)
      const expected = alone.slice(first, last + 1)
      assert.equal(response.oldestBlock, quantityText(first))
      assert.deepEqual(
        response.reward.map((each) => each.at(-1)),
        expected.map(({ reward }) => reward[0]?.[0]),
      )
      assert.ok(response.reward.every(({ length }) => length === percentiles.length))
      assert.deepEqual(
        response.gasUsedRatio,
        expected.flatMap(({ gasUsedRatio }) => gasUsedRatio),
      )
      assert.deepEqual(response.baseFeePerGas, [
        ...expected.map(({ baseFeePerGas }) => baseFeePerGas[0]),
        expected.at(-1)?.baseFeePerGas[1],
      ])
    }),
  )
  storeView.release()
})

test('eth_feeHistory returns the tips of the new branch after a reorg', () => {
  const cache = createResultCache(1e6, createMeterRegistry())
  const rewards = ['', 'x'].map((branch) => {
    const { storeView, config } = longChain(2, branch)
    const { reward } = feeHistory([2, 'latest', [50]], { ...contextOf(storeView, config), cache })
    storeView.release()
    return reward.join()
  })
  assert.deepEqual(rewards, ['0x1,0x2', '0x2,0x3'])
})
