import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Block, refOf } from '#ethereum/chain/block/frame.ts'
import type { Witness } from '#ethereum/chain/block/witness.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { transactionsRoot } from '#ethereum/chain/block/roots.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { deriveBlock } from '#ethereum/evm/block/derive-block.ts'
import { sealBlock, fullWitness } from '#ethereum/evm/testing/witness.ts'
import { address, createWorld, nextBlock } from '#ethereum/evm/testing/world.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { mailboxPair } from '#base/io/testing/mailbox-pair.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { equalBytes, fromHex } from '#base/lib/bytes.ts'
import { openStore } from '#store/open-store.ts'
import type { StoreView } from '#store/store-view.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { decodeFrame, encodeFrame, flattenFrame, frameDigestOf } from '#cluster/feed/codec/frame.ts'
import type { ChannelMessage } from '#base/io/channel.ts'
import {
  type EncodedFrame,
  type ExecutorClient,
  type FeedFrame,
  type ExecutionInput,
  type ExecutionResult,
  createExecutorClient,
} from './messages.ts'
import { createExecutor, type ExecutorDeps } from './executor.ts'

const FORKS = ['shanghaiTime', 'cancunTime', 'pragueTime', 'osakaTime'].map((key) => [key, 0])
const chainConfig = JSON.stringify({
  chainId: 1,
  londonBlock: 0,
  terminalTotalDifficulty: 0,
  ...Object.fromEntries(FORKS),
})

function startExecutor(more: Partial<ExecutorDeps> = {}): ExecutorClient {
  const [mine, theirs] = mailboxPair<ChannelMessage>()
  createExecutor(theirs, {
    compress: stored,
    clock: createVirtualClock(),
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
    ...more,
  })
  return createExecutorClient(mine)
}

/** Blocks whose withdrawals change balances, each with its witness. */
function createChain(length: number) {
  const world = createWorld({ 1: { balance: 1n }, 2: { balance: 2n } })
  const blocks: { block: Block; witness: Witness }[] = []
  let { header } = world
  for (let i = 0; i < length; i++) {
    const withdrawals = [{ index: BigInt(i), validatorIndex: 0n, address: address(2 + i), amount: 5n }]
    const witness = fullWitness(header, world.view)
    const block = sealBlock(nextBlock({ ...world, header }, [], withdrawals), world)
    blocks.push({ block, witness })
    header = block.header
  }
  return { base: refOf(world.header), blocks }
}

function begin(executor: ExecutorClient, { base }: ReturnType<typeof createChain>) {
  return executor.request('open', { chainConfig, chain: [base] })
}

const executeComplete = (input: ExecutionInput, executor: ExecutorClient) =>
  executor.request('execute', input) as Promise<ExecutionResult>

async function frameOf(executor: ExecutorClient, input: ExecutionInput | undefined): Promise<EncodedFrame> {
  assert.ok(input)
  const outcome = await executeComplete(input, executor)
  if ('rejection' in outcome) assert.fail(JSON.stringify(outcome.rejection))
  return outcome.frame
}
const toFeedFrame = (frame: EncodedFrame): FeedFrame => ({
  ...frame,
  frameDigest: frameDigestOf(frame.bytes),
})

test('the executor verifies blocks and undoes them', async () => {
  const chain = createChain(3)
  const executor = startExecutor()
  assert.deepEqual(await begin(executor, chain), chain.base)
  const frames: EncodedFrame[] = []
  for (const one of chain.blocks) frames.push(await frameOf(executor, one))
  const last = frames[2] as EncodedFrame
  assert.equal(last.level, 'root')
  const { delta, source } = decodeFrame(last.bytes, stored)
  assert.ok(delta.accounts.count > 0)
  assert.equal(source, 'witness')

  assert.equal(await executor.request('hashAt', { number: 2 }), frames[1]?.block.hash)
  assert.equal(await executor.request('hashAt', { number: 4 }), undefined)
  assert.deepEqual(await executor.request('undoTo', { number: 1 }), frames[0]?.block)
  assert.equal(await executor.request('hashAt', { number: 2 }), undefined)

  await frameOf(executor, chain.blocks[1])
  assert.deepEqual(await frameOf(executor, chain.blocks[2]), last)
  await assert.rejects(executor.request('undoTo', { number: -1 }), { code: 'replica/reorg-too-deep' })
})

test('the executor stays at the parent of a rejected block', async () => {
  const chain = createChain(1)
  const [one] = chain.blocks
  assert.ok(one)
  const executor = startExecutor()
  await begin(executor, chain)
  const header = headerFromFields({ ...one.block.header, stateRoot: new Uint8Array(32) })
  for (const [field, input] of [
    ['stateRoot', { ...one, block: { ...one.block, header } }],
    ['witness', { ...one, witness: { ...one.witness, state: [] } }],
  ] as const) {
    const outcome = await executeComplete(input, executor)
    assert.equal('rejection' in outcome && outcome.rejection.field, field)
  }
  assert.deepEqual((await frameOf(executor, one)).block, refOf(one.block.header))
})

test('the executor builds a payload that needs no execution', async () => {
  const chain = createChain(1)
  const executor = startExecutor()
  await begin(executor, chain)
  const response = await executor.request('payload', toFeedFrame(await frameOf(executor, chain.blocks[0])))
  assert.equal('method' in response ? response.method : response.reason, 'engine_newPayloadV4')
})

test('the executor uses the chain config that comes with a block', async () => {
  const chain = createChain(1)
  const [one] = chain.blocks
  assert.ok(one)
  const executor = startExecutor()
  await begin(executor, chain)
  const old = JSON.stringify({ ...JSON.parse(chainConfig), cancunTime: 9e9, pragueTime: 9e9, osakaTime: 9e9 })
  const outcome = await executeComplete({ ...one, chainConfig: old }, executor)
  assert.equal('rejection' in outcome && outcome.rejection.field, 'requestsHash')
  await frameOf(executor, { ...one, chainConfig })
})

test('the executor rejects a block whose execution throws, and accepts it once it is proven', async () => {
  const chain = createChain(2)
  const [one, two] = chain.blocks
  assert.ok(one)
  const executor = startExecutor()
  const reference = startExecutor()
  await Promise.all([begin(executor, chain), begin(reference, chain)])
  const unknown = JSON.stringify({ ...JSON.parse(chainConfig), moonTime: 1 })
  assert.partialDeepStrictEqual(await executeComplete({ ...one, chainConfig: unknown }, executor), {
    rejection: { field: 'execution' },
  })
  const executed = await frameOf(reference, one)
  assert.deepEqual(await executor.request('accept', flattenFrame(decodeFrame(executed.bytes, stored))), {
    frame: executed,
  })
  assert.ok(two)
  await frameOf(executor, { ...two, chainConfig })
})

/** Copies slot 1 to slot 0, and writes 7 to slots 2 and 3 without reading them. */
const WRITER_CODE = '6001545f5560076002556007600355'

/**
 * Creates an executor with a local store that stays at genesis, and whose flat state is read through `damage`.
 *
 * @param salt makes the code new to the EVM's cache
 */
async function withLocalStore(damage: (state: StateView) => Partial<StateView>, salt = '00') {
  const code = fromHex(`0x${WRITER_CODE}00${salt}`)
  const accounts = {
    1: { balance: 10n ** 18n },
    2: { code, storage: { 0: 1n, 1: 2n, 2: 3n } },
    3: { balance: 1n },
  }
  const world = createWorld(accounts)
  const { header, config } = world
  const store = openStore(memoryKeyValue(), { compress: stored, trie: true })
  const identity = {
    cluster: 'test',
    chainId: 1n,
    genesisHash: header.hash,
    generation: 1,
    feed: 'test-feed',
  }
  const codes = [{ hash: keccak256(code), code }]
  store.initialise(identity, { ...world.view.contents(), codes, config, header })
  const view = (): StoreView => {
    const real = store.view()
    const state = real.stateAt(0)
    const damaged: StateView = {
      account: (at, out) => state.account(at, out),
      slot: (at, slot, out) => state.slot(at, slot, out),
      code: (hash) => state.code(hash),
      blockHash: (number, out) => state.blockHash(number, out),
      ...damage(state),
    }
    return {
      ...real,
      baseMarker: () => ({ id: 'any', block: refOf(header) }) as never,
      stateAt: () => damaged,
    }
  }
  let warnings = 0
  const log = { ...silent, warn: () => void warnings++ }
  const local = startExecutor({ log, openStore: () => ({ store: { view }, close() {} }) })
  const start = { base: refOf(header), blocks: [] }
  await begin(local, start)
  assert.equal(await local.request('checkStore', undefined), undefined)
  const calls = (nonce: number) => [
    { from: address(1), to: address(2), nonce },
    { from: address(1), to: address(3), nonce: nonce + 1, value: 1n },
  ]
  return { world, local, calls, warnings: () => warnings }
}

test("a frame proven on the local store equals the witness's, whichever value of the flat state is wrong", async () => {
  const inAccount = (n: number, change: (out: Uint8Array) => Lookup) => (state: StateView) => ({
    account(at: Uint8Array, out: Uint8Array) {
      const found = state.account(at, out)
      return equalBytes(at, address(n)) ? change(out) : found
    },
  })
  const inSlot = (n: number, change: (out: Uint8Array) => Lookup) => (state: StateView) => ({
    slot(at: Uint8Array, slot: Uint8Array, out: Uint8Array) {
      const found = state.slot(at, slot, out)
      return slot[31] === n ? change(out) : found
    },
  })
  const altered = (at: number) => (out: Uint8Array) => (out.fill(9, at, at + 1), Lookup.found)
  const lost = [Lookup.absent, Lookup.missing].map((lookup) => (out: Uint8Array) => (out.fill(0), lookup))
  const damages = [
    ...[1, 2, 3].flatMap((n) => [altered(7), altered(39), ...lost].map((change) => inAccount(n, change))),
    ...[0, 1, 2].flatMap((n) => [altered(31), ...lost].map((change) => inSlot(n, change))),
    inSlot(3, altered(31)),
  ]
  const healthy = await withLocalStore(() => ({}))
  const { world, calls } = healthy
  const expected: { block: Block; bytes: Uint8Array }[] = []
  for (const nonce of [0, 2]) {
    const header = expected.at(-1)?.block.header ?? world.header
    const witness = fullWitness(header, world.view)
    const block = sealBlock(nextBlock({ ...world, header }, calls(nonce)), world)
    const outcome = deriveBlock(block, world.rules, witness)
    assert.ok('frame' in outcome)
    expected.push({ block, bytes: encodeFrame({ ...outcome.frame, source: 'execute' }, stored) })
  }
  for (const [i, one] of [
    healthy,
    ...(await Promise.all(damages.map((each) => withLocalStore(each)))),
  ].entries()) {
    for (const { block, bytes } of expected) {
      const outcome = await one.local.request('prove', { block })
      assert.deepEqual('frame' in outcome ? outcome.frame.bytes : outcome, bytes, `damage ${i}`)
    }
    // The contract's own nonce and balance affect nothing.
    assert.equal(one.warnings() > 0, ![0, 5, 6].includes(i), `damage ${i}`)
  }
})

test('wrong code in the local store does not keep a witness from proving the block', async () => {
  const { world, local, calls } = await withLocalStore(() => ({ code: () => Uint8Array.of(0) }), '01')
  const witness = fullWitness(world.header, world.view)
  const unsealed = nextBlock(world, calls(0))
  // Only a block that has never been executed finds the EVM's cache empty.
  const header = headerFromFields({
    ...unsealed.header,
    transactionsRoot: transactionsRoot(unsealed.transactions),
  })
  const outcome = await local.request('prove', { block: { ...unsealed, header } })
  assert.equal('obstacle' in outcome && outcome.reason, 'the store lacks state that the block reads')
  await frameOf(local, { block: sealBlock(unsealed, world), witness })
})
