import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { bigintTo } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ProverName } from '#master/prove/prover.ts'
import { estimateBlockBytes } from '#store/block-size-estimate.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { stored } from '#store/testing/stored.ts'
import { type BlockReader, type ChainSample, sampleChain } from './chain-sample.ts'
import { describeSizing, sizeChain } from './sizing.ts'

const TRANSFER_GAS = 50_000
const GENESIS_HASH = '0x01'

interface Chain {
  readonly head: number
  readonly blockTimeMs: number
  /** The number of token transfers in a block. */
  readonly transfers?: (number: number) => number
  /** The node fails to serve older blocks, although its profile does not say so. */
  readonly prunedBelow?: number
  readonly canProve?: boolean
  /** How long the node takes for each read. */
  readonly readMs?: number
}

const frames = new Map<number, Frame>()

function frameWith(transfers: number): Frame {
  const word = (i: number): Uint8Array => bigintTo(BigInt(i + 1), 32)
  const list = Array.from({ length: transfers }, (_, i) => i)
  return frames.getOrInsertComputed(transfers, () =>
    createChainBuilder().next({
      logs: list.map((i) => [{ address: makeAddress(1), topics: [word(0), word(i)], data: word(i) }]),
      slots: list.map((i) => ({ address: makeAddress(1), key: word(i), value: word(i) })),
    }),
  )
}

/** Samples a chain, and counts the reads of each kind. */
async function sample(chain: Chain) {
  const { head, blockTimeMs, transfers = () => 10, prunedBelow = 0, canProve = true, readMs = 0 } = chain
  const reads = { header: 0, contents: 0, prove: 0 }
  const read = async <T>(kind: keyof typeof reads, number: number, value: () => T): Promise<T> => {
    reads[kind]++
    if (number < prunedBelow) throw new Fault('master/client-error', 'pruned history unavailable')
    return value()
  }

  const headerAt = (number: number): Header => ({
    ...frameWith(0).block.header,
    number,
    timestamp: 1_700_000_000 + Math.floor((number * blockTimeMs) / 1_000),
    gasUsed: BigInt(transfers(number) * TRANSFER_GAS),
  })
  const reader: BlockReader = {
    header: (number = head) => read('header', number, () => headerAt(number)),
    contents: ({ number }) => read('contents', number, () => frameWith(transfers(number))),
    prove: ({ number }) => read('prove', number, () => (canProve ? frameWith(transfers(number)) : undefined)),
  }

  const clock = { nowMs: () => readMs * (reads.header + reads.contents + reads.prove) }
  return { found: await sampleChain(0, { reader, compress: stored, clock }), reads }
}

function assertNear(actual: number | null | undefined, expected: number, share: number): void {
  assert.ok(Math.abs((actual ?? Number.NaN) / expected - 1) <= share, `${actual} is not about ${expected}`)
}

const bytesOf = (transfers: number): number => estimateBlockBytes(frameWith(transfers), stored)
const size = (found: ChainSample | undefined) =>
  sizeChain(found ?? assert.fail('no sample'), { genesisHash: GENESIS_HASH, hasRules: true, sources: [] })

for (const blockTimeMs of [200, 450, 12_000])
  test(`sampleChain covers the last day of blocks of ${blockTimeMs} ms with a bounded number of reads`, async () => {
    const { found, reads } = await sample({ head: 50_000_000, blockTimeMs })
    const { sampled, bytesPerDay } = size(found)

    const blocksPerDay = 86_400_000 / blockTimeMs
    assertNear(sampled.to - sampled.from, blocksPerDay, 0.001)
    assertNear(found?.blockTimeMs, blockTimeMs, 0.01)
    assertNear(bytesPerDay.blocks, blocksPerDay * bytesOf(10), 0.01)
    assert.ok(reads.header <= 170 && reads.contents <= 24 && reads.prove <= 6, JSON.stringify(reads))
  })

test('sampleChain measures a chain in which only every fifth block has transactions', async () => {
  const transfers = (number: number): number => (number % 5 === 0 ? 40 : 0)
  const { found } = await sample({ head: 1_000_000, blockTimeMs: 200, transfers })

  assertNear(found?.gas, 8 * TRANSFER_GAS, 0.2)
  assertNear(found?.contents?.blocks, (bytesOf(40) + 4 * bytesOf(0)) / 5, 0.2)
  assert.notEqual(found?.changes, undefined)
})

test('one odd block is not read, and does not decide the sample', async () => {
  const transfers = (number: number): number => (number === 60 ? 1_000 : 10)
  const { found } = await sample({ head: 64, blockTimeMs: 1_000, transfers })
  assertNear(found?.contents?.blocks, bytesOf(10), 0.05)
  assert.equal(frames.has(1_000), false)
})

test('sampleChain stays within the blocks that a pruned node serves', async () => {
  const { found } = await sample({ head: 1_000_000, blockTimeMs: 200, prunedBelow: 999_000 })
  assert.equal(found?.sampled.from, 999_000)
  assertNear(found.blockTimeMs, 200, 0.02)
})

test('sampleChain reads fewer blocks from a slow node', async () => {
  const { found, reads } = await sample({ head: 1_000_000, blockTimeMs: 2_000, readMs: 1_000 })
  assert.ok(reads.header + reads.contents + reads.prove <= 40, JSON.stringify(reads))
  assertNear(found?.contents?.blocks, bytesOf(10), 0.01)
})

test('sampleChain returns nothing at block 0', async () => {
  assert.equal((await sample({ head: 0, blockTimeMs: 200 })).found, undefined)
})

test('sizeChain gives a master more cores the dearer its way of proving blocks is', async () => {
  const found = (await sample({ head: 1_000, blockTimeMs: 200 })).found ?? assert.fail('no sample')
  const coresWith = (hasRules: boolean, ...sources: ProverName[]): number =>
    Number(sizeChain(found, { genesisHash: GENESIS_HASH, hasRules, sources }).cores?.master)

  assert.ok(coresWith(true, 'witness') < coresWith(false, 'outcome'))
  assert.ok(coresWith(false, 'outcome') < coresWith(false, 'walk'))
  assert.equal(coresWith(false, 'hints'), coresWith(false, 'walk'))
  assert.equal(coresWith(false), coresWith(false, 'walk'))
})

const NO_STATE = 'Not measured: the size of the state, which nodes do not report'
const REPORTS = [
  {
    name: 'an idle chain',
    chain: { head: 100_000, blockTimeMs: 2_000, transfers: () => 0 },
    expected: RegExp(
      `0\\.0 Mgas every 2 s.*The feed grows by [\\d.]+ MB a day.*Cores .*${NO_STATE}\\.$`,
      's',
    ),
  },
  {
    name: 'a chain of two seconds',
    chain: { head: 10, blockTimeMs: 200 },
    expected: /growth for each block.*; daily figures and cores, because the blocks span too little time\.$/s,
  },
  {
    name: 'a node whose blocks cannot be proven',
    chain: { head: 1_000, blockTimeMs: 200, canProve: false },
    expected: /full: blocks [\d.]+ GB\.\nCores .*; state changes and the feed, because no recent block/s,
  },
  {
    name: 'a chain whose newest blocks are empty',
    chain: { head: 1_000, blockTimeMs: 200, transfers: (number: number) => (number < 900 ? 10 : 0) },
    expected: /; state changes and the feed, because no recent block/,
  },
]

for (const { name, chain, expected } of REPORTS)
  test(`describeSizing says what was not measured for ${name}`, async () => {
    assert.match(describeSizing(size((await sample(chain)).found), { ageSeconds: 0 }), expected)
  })

test('describeSizing says how many days of blocks fit a disk that is too small for the default', async () => {
  const sizing = size((await sample({ head: 1_000, blockTimeMs: 200 })).found)
  const withRoomFor = (days: number): string => {
    const roomBytes = Number(sizing.replicaBytes.stateHistory) + days * Number(sizing.bytesPerDay.blocks)
    return describeSizing(sizing, { roomBytes, ageSeconds: 0 })
  }

  assert.match(withRoomFor(10), /stops after at most 5\.0 days/)
  assert.doesNotMatch(withRoomFor(61), /stops after/)
})

test('describeSizing says that the blocks of a node that is far behind are old', async () => {
  const { found } = await sample({ head: 1_000, blockTimeMs: 200 })
  assert.match(describeSizing(size(found), { ageSeconds: 30 * 86_400 }), /These blocks are 30\.0 d old/)
})
