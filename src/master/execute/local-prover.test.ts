/** Proves and applies blocks on a disk with drawn cold pages, and compares the results with warm ones. */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#chain/block/frame.ts'
import { decodeTransaction, encodeTransaction } from '#chain/transaction/transaction-rlp.ts'
import type { DynamicFeeTransaction } from '#chain/transaction/transaction.ts'
import { prefetchBlock } from '#evm/block/prefetch-block.ts'
import { sealBlock } from '#evm/testing/witness.ts'
import { address, createWorld, nextBlock, type WorldAccount } from '#evm/testing/world.ts'
import { encodeFrame } from '#feed/codec/frame.ts'
import { alwaysWarm } from '#io/storage/page-cache.ts'
import { bigintFrom, fromHex } from '#lib/bytes.ts'
import { createPrng } from '#lib/prng.ts'
import { openStore } from '#store/open-store.ts'
import { dumpRows } from '#store/testing/dump.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { ColdDisk } from '#test/support/cold-disk.ts'
import { LocalProver } from './local-prover.ts'

/** Increments the slot that the caller's slot points to, so its second read depends on the first. */
const COUNTER = fromHex('0x33548054600101905500')
const SENDERS = Array.from({ length: 160 }, (_, i) => 100 + i)

function genesis() {
  const storage = Object.fromEntries(SENDERS.map((n) => [bigintFrom(address(n)), BigInt(n % 70)]))
  const accounts: Record<number, WorldAccount> = { 1: { code: COUNTER, storage } }
  for (const n of SENDERS) accounts[n] = { balance: 10n ** 18n }
  return createWorld(accounts, 'shanghai')
}

const world = genesis()
const chain = { ...genesis() }
const blocks = [SENDERS.slice(0, 80), SENDERS.slice(80)].map((senders) => {
  const parent = refOf(chain.header)
  const draft = nextBlock(
    chain,
    senders.map((n) => ({
      from: address(n),
      to: address(n % 4 ? 1 : 1_000 + n),
      nonce: 0,
      value: BigInt(n),
    })),
    senders.map((n) => ({ index: 0n, validatorIndex: 0n, address: address(2_000 + n), amount: 1n })),
  )
  const transactions = draft.transactions.map((one) =>
    decodeTransaction(encodeTransaction(one as DynamicFeeTransaction)),
  )
  const block = sealBlock({ ...draft, transactions }, chain)
  chain.header = block.header
  return { block, parent }
})

/** Proves both blocks, applies them and merges them. Before each phase, `share` of the state's pages become cold. */
function run(seed: number, share: number) {
  const [memory, disk, random] = [memoryKeyValue(), new ColdDisk(), createPrng(seed)]
  const store = openStore(disk.mount(memory), { compress: stored, trie: true })
  const { header, config, view, rules } = world
  const codes = [...view.codes].map(([hash, code]) => ({ hash: fromHex(hash), code }))
  store.initialise(
    { cluster: 'test', chainId: 1n, genesisHash: header.hash, generation: 1, feed: 'test' },
    { header, config, ...view.contents(), codes },
  )
  const phases: (ColdDisk['counts'] & { readonly name: string })[] = []
  const phase = <T>(name: string, work: () => T): T => {
    disk.evict(random, share, ['accounts', 'storage', 'code', 'trie'])
    const result = work()
    phases.push({ name, ...disk.counts })
    return result
  }
  const prover = new LocalProver(store, stored)
  const frames = blocks.map(({ block, parent }): Frame => {
    const proof = phase('prove', () => prover.prove(block, rules, parent))
    assert.ok('frame' in proof)
    assert.equal(proof.isFlatStateWrong, false, 'a guess has reached the state cache')
    return proof.frame
  })
  for (const frame of frames) phase('apply', () => store.commit((writer) => writer.apply(frame)))
  phase('merge', () => store.flushDiffLayers())
  return {
    phases,
    result: { frames: frames.map((frame) => encodeFrame(frame, stored)), rows: dumpRows(memory) },
  }
}

test('cold pages change neither the frame of a block nor the rows that it leaves', () => {
  const { result } = run(0, 0)
  for (let seed = 1; seed <= 8; seed++)
    assert.deepEqual(run(seed, (seed / 8) ** 2).result, result, `seed ${seed}`)
})

test('proving, applying and merging overlap their cold reads', () => {
  for (const phase of run(1, 1).phases)
    assert.ok(10 * (phase.rounds + phase.blockingReads) < phase.loads, JSON.stringify(phase))
})

test('prefetchBlock runs only a few transactions if their state is in memory', (t) => {
  const { view, rules } = genesis()
  const { mock } = t.mock.method(view, 'slot')
  for (const { block } of blocks) prefetchBlock(block, rules, { view, pageCache: alwaysWarm() })
  assert.ok(mock.callCount() <= SENDERS.length / 10)
})
