import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Block, refOf } from '#chain/block/frame.ts'
import type { Witness } from '#chain/block/witness.ts'
import { headerFromFields } from '#chain/header/header-rlp.ts'
import { sealBlock, fullWitness } from '#evm/testing/witness.ts'
import { address, createWorld, nextBlock } from '#evm/testing/world.ts'
import { silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { mailboxPair } from '#io/mailbox.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { stored } from '#store/testing/stored.ts'
import { decodeFrame, frameDigestOf } from '#feed/codec/frame.ts'
import {
  type EncodedFrame,
  type ExecutorClient,
  type ExecutorReply,
  type ExecutorRequest,
  type FeedFrame,
  type ExecutionInput,
  executeComplete,
  createExecutorClient,
} from './messages.ts'
import { createStatelessExecutor } from './stateless-executor.ts'

const FORKS = ['shanghaiTime', 'cancunTime', 'pragueTime', 'osakaTime'].map((key) => [key, 0])
const chainConfig = JSON.stringify({
  chainId: 1,
  londonBlock: 0,
  terminalTotalDifficulty: 0,
  ...Object.fromEntries(FORKS),
})

function createExecutor(): ExecutorClient {
  const [mine, theirs] = mailboxPair<ExecutorRequest, ExecutorReply>()
  createStatelessExecutor(theirs, {
    compress: stored,
    clock: createVirtualClock(),
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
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
  return { base: refOf(world.header), baseHeader: world.header.rlp, blocks, genesisHash: world.header.hash }
}

function begin(executor: ExecutorClient, { base, baseHeader, genesisHash }: ReturnType<typeof createChain>) {
  const identity = { cluster: 'test', chainId: 1n, genesisHash, generation: 1, feed: 'test-feed' }
  return executor.request('open', { identity, baseHeader, statelessStart: { chainConfig, chain: [base] } })
}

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

test('the stateless executor verifies blocks, undoes them and applies frames of other masters', async () => {
  const chain = createChain(3)
  const executor = createExecutor()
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

  const second = toFeedFrame(frames[1] as EncodedFrame)
  assert.match((await executor.request('apply', { ...second, frameDigest: '0x00' })).reason ?? '', /digest/)
  assert.match(
    (await executor.request('apply', { ...second, level: 'none' })).reason ?? '',
    /no master has verified/,
  )
  assert.deepEqual(await executor.request('apply', second), {})
  assert.deepEqual(await frameOf(executor, chain.blocks[2]), last)
  await assert.rejects(executor.request('undoTo', { number: -1 }), { code: 'replica/reorg-too-deep' })
})

test('the stateless executor stays at the parent of a rejected block', async () => {
  const chain = createChain(1)
  const [one] = chain.blocks
  assert.ok(one)
  const executor = createExecutor()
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

test('the stateless executor builds a payload that needs no execution', async () => {
  const chain = createChain(1)
  const executor = createExecutor()
  await begin(executor, chain)
  const response = await executor.request('payload', toFeedFrame(await frameOf(executor, chain.blocks[0])))
  assert.equal(response.kind === 'payload' ? response.method : response.reason, 'engine_newPayloadV4')
})

test('the stateless executor uses the chain config that comes with a block', async () => {
  const chain = createChain(1)
  const [one] = chain.blocks
  assert.ok(one)
  const executor = createExecutor()
  await begin(executor, chain)
  const old = JSON.stringify({ ...JSON.parse(chainConfig), cancunTime: 9e9, pragueTime: 9e9, osakaTime: 9e9 })
  const outcome = await executeComplete({ ...one, chainConfig: old }, executor)
  assert.equal('rejection' in outcome && outcome.rejection.field, 'fork')
  await frameOf(executor, { ...one, chainConfig })
})
