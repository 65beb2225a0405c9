import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { encodeBlock, type RawBlock } from '#chain/block/block-rlp.ts'
import { type Block, refOf } from '#chain/block/frame.ts'
import { headerFromFields } from '#chain/header/header-rlp.ts'
import { recoverSender } from '#chain/transaction/sender.ts'
import { decodeTransaction, encodeTransaction } from '#chain/transaction/transaction-rlp.ts'
import { sealBlock } from '#evm/testing/witness.ts'
import { address, createWorld, nextBlock } from '#evm/testing/world.ts'
import { fromHex, toHex } from '#lib/bytes.ts'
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
import { type PrefetchBlock, runPrefetch } from './prefetch.ts'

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

async function start({ header, config, view } = genesisWorld(), prefetch?: PrefetchBlock) {
  const memory = memoryKeyValue()
  const disk = { isFull: false }
  const write: KeyValue['write'] = (change) =>
    memory.write((tx) => {
      const result = change(tx)
      if (disk.isFull) throw new Fault('store/disk-low', 'the disk is full')
      return result
    })
  const store = openStore({ ...memory, read: () => memory.read(), write }, { compress: stored, trie: true })
  const clock = createVirtualClock()
  const [mine, theirs] = mailboxPair<ExecutorRequest, ExecutorReply>()
  const { close } = createExecutor(theirs, {
    store,
    genesis: { header, config, ...view.contents(), codes: [] },
    compress: stored,
    clock,
    prefetch,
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
    store,
    memory,
    storedHead: () => inSnapshot(store, ({ heads }) => heads.head),
    /** Resolves with the level of the block's frame, or with the field for which it was rejected. */
    async execute(block: Block | RawBlock): Promise<string> {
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

test('the executor makes the same frame of a raw block, whatever prefetch threads have done for it', async () => {
  const { world, block, raw } = signedBlock()
  const expected = await executeComplete({ block }, (await start(world)).executor)
  assert.ok('frame' in expected)
  for (const work of ['nothing', 'senders', 'pages']) {
    const { executor, store } = await start(world, ({ memory }) => {
      const request = { block: raw, rules: world.rules, memory }
      if (work !== 'nothing')
        inSnapshot(store, (head) => runPrefetch(request, work === 'pages' ? head : undefined))
    })
    assert.deepEqual(await executeComplete({ block: raw }, executor), expected, work)
  }
})

test('prefetching reads every trie row and storage slot that the executor then reads', async () => {
  const { world, raw } = signedBlock()
  const [prefetched, needed] = [new Set<string>(), new Set<string>()]
  let reads = new Set<string>()
  const { execute, memory } = await start(world, (given) => {
    reads = prefetched
    // Its own instance of the store, as in another thread, so that the executor's cache stays empty.
    const own = openStore(memory, { compress: stored })
    inSnapshot(own, (head) => runPrefetch({ block: raw, rules: world.rules, memory: given.memory }, head))
    reads = needed
  })
  const { read } = memory
  memory.read = () => {
    const tx = read()
    const get: typeof tx.get = (table, key) => {
      if (table === 'trie' || table === 'storage') reads.add(`${table} ${toHex(key)}`)
      return tx.get(table, key)
    }
    return {
      get,
      seek: tx.seek.bind(tx),
      seekBefore: tx.seekBefore.bind(tx),
      next: tx.next.bind(tx),
      release: () => tx.release(),
    }
  }
  assert.equal(await execute(raw), 'root')
  assert.ok(needed.size >= 6)
  assert.deepEqual(
    [...needed].filter((key) => !prefetched.has(key)),
    [],
  )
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

test('the executor prunes the blocks that it can no longer undo', async () => {
  const { execute, executor, store, close } = await start()
  const world = genesisWorld()
  await executor.request('finalize', { number: 5 })
  for (let { header } = world; header.number < 1_032; ) {
    const block = sealBlock(nextBlock({ ...world, header }, [], []), world)
    assert.equal(await execute(block), 'root')
    header = block.header
  }
  close()
  assert.equal(
    inSnapshot(store, ({ chainFrom }) => chainFrom),
    5,
  )
})
