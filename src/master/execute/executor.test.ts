import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Block, refOf } from '#chain/block/frame.ts'
import { headerFromFields } from '#chain/header/header-rlp.ts'
import { sealBlock } from '#evm/testing/witness.ts'
import { address, createWorld, nextBlock } from '#evm/testing/world.ts'
import { Fault } from '#lib/fault.ts'
import { silent } from '#io/logger.ts'
import { mailboxPair } from '#io/mailbox.ts'
import type { KeyValue } from '#io/storage/key-value.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { openStore } from '#store/open-store.ts'
import { inSnapshot } from '#store/store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { COMMIT_DELAY_MS } from './deferred-commit.ts'
import { createExecutor } from './executor.ts'
import {
  createExecutorClient,
  type ExecutorReply,
  type ExecutorRequest,
  executeComplete,
} from './messages.ts'

const genesisWorld = () => createWorld({ 1: { balance: 1n }, 2: { balance: 2n } })

/** Returns three blocks above the genesis. Each pays `amount` to a new account. */
function branch(amount: bigint): [Block, Block, Block] {
  const world = genesisWorld()
  let { header } = world
  const next = (to: number): Block => {
    const withdrawals = [{ index: BigInt(to), validatorIndex: 0n, address: address(to), amount }]
    const block = sealBlock(nextBlock({ ...world, header }, [], withdrawals), world)
    header = block.header
    return block
  }
  return [next(3), next(4), next(5)]
}

async function start() {
  const { header, config, view } = genesisWorld()
  const memory = memoryKeyValue()
  const disk = { isFull: false }
  const write: KeyValue['write'] = (change) =>
    memory.write((tx) => {
      const result = change(tx)
      if (disk.isFull) throw new Fault('store/disk-low', 'the disk is full')
      return result
    })
  const store = openStore({ ...memory, write }, { compress: stored, trie: true })
  const clock = createVirtualClock()
  const [mine, theirs] = mailboxPair<ExecutorRequest, ExecutorReply>()
  const { close } = createExecutor(theirs, {
    store,
    genesis: { header, config, ...view.contents(), codes: [] },
    compress: stored,
    clock,
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
  })
  const executor = createExecutorClient(mine)
  const identity = { cluster: 'test', chainId: 1n, genesisHash: header.hash, generation: 1, feed: 'test' }
  await executor.request('open', { identity, baseHeader: header.rlp })
  return {
    executor,
    clock,
    disk,
    close,
    storedHead: () => inSnapshot(store, ({ heads }) => heads.head),
    /** Resolves with the level of the block's frame, or with the field for which it was rejected. */
    async execute(block: Block): Promise<string> {
      const outcome = await executeComplete({ block }, executor)
      return 'frame' in outcome ? outcome.frame.level : outcome.rejection.field
    },
  }
}

test('the executor returns a proven frame first, and commits after a delay, before the next block or on close', async () => {
  const { execute, executor, storedHead, clock, close } = await start()
  const [first, second, third] = branch(1n)
  assert.equal(await execute(first), 'root')
  assert.equal(await executor.request('hashAt', { number: 1 }), first.header.hash)
  assert.equal(storedHead().number, 0)
  await clock.advance(COMMIT_DELAY_MS)
  assert.deepEqual(storedHead(), refOf(first.header))
  assert.deepEqual([await execute(second), await execute(third)], ['root', 'root'])
  assert.deepEqual(storedHead(), refOf(second.header))
  close()
  assert.deepEqual(storedHead(), refOf(third.header))
})

test('the executor returns no frame for a block with a wrong state root, and never commits it', async () => {
  const { execute, storedHead, clock } = await start()
  const [first] = branch(1n)
  const header = headerFromFields({ ...first.header, stateRoot: new Uint8Array(32) })
  assert.equal(await execute({ ...first, header }), 'stateRoot')
  await clock.advance(COMMIT_DELAY_MS)
  assert.equal(storedHead().number, 0)
  assert.equal(await execute(first), 'root')
})

test('the executor undoes committed and uncommitted blocks alike', async () => {
  for (const isCommitted of [true, false]) {
    const { execute, executor, storedHead, clock } = await start()
    const [[first, second], [other]] = [branch(1n), branch(2n)]
    await execute(first)
    await execute(second)
    if (isCommitted) await clock.advance(COMMIT_DELAY_MS)
    assert.deepEqual(await executor.request('undoTo', { number: 2 }), refOf(second.header))
    assert.equal((await executor.request('undoTo', { number: 0 })).number, 0)
    await clock.advance(COMMIT_DELAY_MS)
    assert.equal(await executor.request('hashAt', { number: 2 }), undefined)
    assert.equal(await execute(other), 'root')
    await executor.request('flush', undefined)
    assert.deepEqual(storedHead(), refOf(other.header))
  }
})

test('the executor keeps a block whose commit failed, and executes no child until it is committed', async () => {
  const { execute, storedHead, clock, disk } = await start()
  const [first, second, third] = branch(1n)
  disk.isFull = true
  assert.equal(await execute(first), 'root')
  await clock.advance(COMMIT_DELAY_MS)
  await assert.rejects(execute(second), { code: 'store/disk-low' })
  assert.equal(storedHead().number, 0)
  disk.isFull = false
  assert.deepEqual([await execute(second), await execute(third)], ['root', 'root'])
})
