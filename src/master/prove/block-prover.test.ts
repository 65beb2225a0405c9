import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createWorld, nextBlock } from '#ethereum/evm/testing/world.ts'
import { flattenBlock } from '#ethereum/chain/block/flat-block.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { BlockRejection, EncodedFrame } from '#master/execute/messages.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import type { ChainSource } from '#master/chain/chain-source.ts'
import { type Attempt, type Contents, type Failure, mismatch, PRUNED, type Prover } from './prover.ts'
import { headerJson } from '#ethereum/rpc/encode/encode.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { BlockProver, type BlockProverDeps } from './block-prover.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'

const FRAME = { deltaHash: '0x01' } as unknown as EncodedFrame
const PROVEN: Attempt = { kind: 'proven', frame: FRAME }
const WRONG = mismatch({ field: 'stateRoot' } as BlockRejection)
const NO_INPUT: Attempt = { kind: 'unavailable', reason: 'the node has no witness' }

/** What the rules tracker keeps across a restart. */
interface Remembered {
  suspect?: Header | undefined
}

/** Starts a prover, and proves a block with provers that have these outcomes in turn. Returns the result and what was reported. */
async function prove(
  outcomes: Partial<Record<Prover['basis'], Attempt[]>>,
  remembered: Remembered = {},
  { isPruned = false } = {},
) {
  const empty = createWorld({})
  // A base fee of zero follows from its parent's, so the header keeps the rules.
  const world = { ...empty, header: headerFromFields({ ...empty.header, baseFeePerGas: 0n }) }
  const block = nextBlock(world, [])
  const reports: string[] = []
  const provers = Object.entries(outcomes).map(([basis, list]) => ({
    basis,
    fetch: async () => ({ block }),
    prove: async () => list.shift() ?? assert.fail(`${basis} is tried too often`),
  }))
  const chain = {
    provers: () => provers,
    profile: { now: () => ({}), servesState: () => true, servesChanges: () => false, observeChanges() {} },
    retention: {
      gapIfPruned: async () => isPruned,
      mayHaveState: async (_: unknown, failures: Failure[]) => failures.some(({ isTimeout }) => isTimeout),
    },
    store: { isExpected: () => true, reason: () => '', reportObstacle: () => reports.push('wrong store') },
    rules: () => ({
      rulesFor: () => ({ kind: 'trusted', nearest: world.rules }),
      report: (_: unknown, outcome: string) => reports.push(outcome),
      setSuspect: (header?: Header) => (remembered.suspect = header),
      suspect: () => remembered.suspect,
    }),
  } as unknown as ChainSource
  const call = async (_: string, [at]: string[]) => headerJson(at === '0x1' ? block.header : world.header)
  const deps = {
    client: {
      call,
      request: async (method: string, params: string[]) => ({ result: await call(method, params) }),
    },
    clock: createVirtualClock(),
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
    onStop() {},
  } as unknown as BlockProverDeps
  const prefetchedContents = Promise.resolve({
    block: flattenBlock({ block, receipts: [], senders: 'recovered' }),
    ignored: [],
  } as unknown as Contents)
  const fetched = { header: block.header, inputs: new Map(), staleRules: undefined, prefetchedContents }
  const prover = new BlockProver(chain, deps)
  const outcome = await prover.prove(fetched)
  const timeouts = [prover.takeGapTimeout(), prover.takeGapTimeout()].filter(Boolean)
  return [outcome, ...reports, ...timeouts]
}

test("BlockProver blames the store only for a block that succeeds on the node's state", async () => {
  assert.deepEqual(await prove({ store: [WRONG, WRONG], node: [PROVEN] }), [FRAME, 'matched', 'wrong store'])
  assert.deepEqual(await prove({ store: [WRONG, PROVEN], node: [] }), [FRAME, 'matched'], 'a wrong response')
  assert.deepEqual(await prove({ store: [WRONG, WRONG], node: [PRUNED], replica: [] }), ['rejected'])
})

test('BlockProver blames the rules only for a block whose changes are proven', async () => {
  const failing = () => ({ store: [WRONG, WRONG], node: [WRONG] })
  assert.deepEqual(await prove({ ...failing(), changes: [PROVEN] }), [FRAME, 'failed'])
  assert.deepEqual(await prove({ ...failing(), changes: [PRUNED] }), ['rejected'])
})

test('BlockProver blames the rules for a block that failed before a restart, unless it now executes', async () => {
  const stopped = async (): Promise<Remembered> => {
    const remembered = {}
    await prove({ store: [WRONG, WRONG], node: [WRONG], changes: [PRUNED] }, remembered)
    return remembered
  }
  assert.deepEqual(await prove({ node: [NO_INPUT], changes: [PROVEN] }), [FRAME])
  assert.deepEqual(await prove({ node: [NO_INPUT], changes: [PROVEN] }, await stopped()), [FRAME, 'failed'])

  const remembered = await stopped()
  assert.deepEqual(await prove({ node: [PROVEN] }, remembered), [FRAME, 'matched'])
  assert.equal(remembered.suspect, undefined)
})

test('BlockProver reports once that a source has timed out at a gap', async () => {
  const slow: Attempt = { kind: 'unavailable', reason: 'too slow', isTimeout: true }
  const gapAfter = (changes: Attempt) =>
    prove({ node: [NO_INPUT], changes: [changes] }, {}, { isPruned: true })
  assert.deepEqual(await gapAfter(slow), ['gap', 'too slow'])
  assert.deepEqual(await gapAfter(NO_INPUT), ['gap'])
})
