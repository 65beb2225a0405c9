import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { stateRoot } from '#ethereum/chain/block/roots.ts'
import { makeDelta } from '#ethereum/chain/delta/delta-builder.ts'
import { NO_ROWS, stagedRows, updateStateTrie } from '#ethereum/chain/trie/state-trie.ts'
import { createdAddress } from '#ethereum/chain/transaction/sender.ts'
import { code, deploying, returning } from '#ethereum/evm/testing/bytecode.ts'
import { address, createWorld, type World } from '#ethereum/evm/testing/world.ts'
import { bigintFrom, bigintTo, type Hex, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import type { SimulationOptions } from './block-calls.ts'
import type { BlockOfCalls } from './complete-chain.ts'
import { simulate, type SimulationContext } from './simulate.ts'
import type { SimulatedBlock } from './simulated-block.ts'

const SENDER = address(1)
/** Adds 1 to its slot 0 and returns the new value. */
const COUNTER = code('0 SLOAD 1 ADD DUP1 0 SSTORE 0 MSTORE 32 0 RETURN')

function outcomeOn(
  world: World,
  blocks: readonly Partial<BlockOfCalls>[],
  {
    validation = false,
    traceTransfers = false,
    ...more
  }: Partial<SimulationContext & SimulationOptions> = {},
) {
  const { view, header, config } = world
  const trie = stagedRows(NO_ROWS)
  updateStateTrie(trie, makeDelta({ ...view.contents(), cleared: [], codes: [] }))
  const whole = blocks.map((block) => ({ block: {}, state: new Map(), calls: [], ...block }))
  return simulate(
    { blocks: whole, validation, traceTransfers },
    {
      base: { header, view, trie },
      config,
      blocksMax: 256,
      gasMax: 50_000_000n,
      chargeOutput() {},
      pace: unpaced,
      ...more,
    },
  )
}

function simulated(...given: Parameters<typeof outcomeOn>): readonly SimulatedBlock[] {
  const outcome = outcomeOn(...given)
  return 'kind' in outcome ? assert.fail(JSON.stringify(outcome)) : outcome
}

function rejection(...given: Parameters<typeof outcomeOn>): readonly [cause: string, reason: string] {
  const outcome = outcomeOn(...given)
  return 'kind' in outcome && outcome.kind === 'failed' ? [outcome.cause, outcome.reason] : assert.fail()
}

function returned(block: SimulatedBlock | undefined): bigint[] {
  return (block?.calls ?? []).map(({ outcome }) =>
    outcome.kind === 'returned' ? bigintFrom(outcome.output) : assert.fail(outcome.kind),
  )
}

test('a simulated call sees the changes of earlier calls and blocks', () => {
  const world = createWorld({ 2: { code: COUNTER } })
  const call = { from: SENDER, to: address(2) }
  const blocks = simulated(world, [{ calls: [call, call] }, {}, { calls: [call] }])
  assert.deepEqual(blocks.map(returned), [[1n, 2n], [], [3n]])
  assert.deepEqual(
    blocks.flatMap(({ block }) => block.transactions.map(({ nonce }) => nonce)),
    [0n, 1n, 2n],
  )
})

test('simulate computes the full state root, even if an override replaces storage', () => {
  const world = createWorld({ 2: { code: COUNTER, storage: { 5: 6n, 7: 8n } }, 3: { balance: 1n } })
  const slot = (n: bigint): Hex => toHex(bigintTo(n, 32))
  const state = new Map([
    [toHex(address(2)), { state: new Map([[slot(9n), bigintTo(10n, 32)]]) }],
    [toHex(address(4)), { balance: 11n }],
  ])
  const [block] = simulated(world, [{ state }])

  const { accounts, slots } = createWorld({
    2: { code: COUNTER, storage: { 9: 10n } },
    3: { balance: 1n },
    4: { balance: 11n },
  }).view.contents()
  assert.equal(toHex(block?.block.header.stateRoot ?? new Uint8Array()), toHex(stateRoot(accounts, slots)))
})

test('BLOCKHASH resolves simulated blocks and their ancestors', () => {
  const world = createWorld({
    1: { code: returning('1 NUMBER SUB BLOCKHASH') },
    2: { code: returning('2 NUMBER SUB BLOCKHASH') },
  })
  const [first, second] = simulated(world, [{}, { calls: [{ to: address(1) }, { to: address(2) }] }])
  const parents = [first?.block.header.hash, world.header.hash].map((hash) => BigInt(hash ?? 0))
  assert.deepEqual(returned(second), parents)
})

test('simulate assigns ascending numbers and timestamps, and fills gaps with empty blocks', () => {
  const world = createWorld({})
  const blocks = simulated(world, [{ block: { number: 3 } }, { block: { timestamp: 1_000 } }])
  const { timestamp } = world.header
  assert.deepEqual(
    blocks.map(({ block: { header } }) => [header.number, header.timestamp]),
    [
      [1, timestamp + 12],
      [2, timestamp + 24],
      [3, timestamp + 36],
      [4, 1_000],
    ],
  )
  assert.deepEqual(rejection(world, [{ block: { number: 0 } }]), [
    'blockNumber',
    'block numbers must be in order: 0 <= 0',
  ])
  assert.deepEqual(rejection(world, [{ block: { timestamp: 100 } }]), [
    'blockTime',
    'block timestamps must be in order: 100 <= 100',
  ])
  assert.deepEqual(rejection(world, [{ block: { number: 4 } }], { blocksMax: 3 }), [
    'clientLimit',
    'too many blocks',
  ])
})

test('all calls of a simulation share one gas limit, and are charged for their output', () => {
  const world = createWorld({ 2: { code: code('INVALID') }, 3: { code: code('1000 0 RETURN') } })
  const burn = { calls: [{ from: SENDER, to: address(2) }] }
  assert.deepEqual(rejection(world, [burn, burn], { gasMax: 100_000n }), [
    'intrinsicGas',
    'err: intrinsic gas too low: have 0, want 21000 (supplied gas 0)',
  ])
  const large = { calls: [{ from: SENDER, to: address(3) }] }
  const charged: number[] = []
  simulated(world, [large, large], { chargeOutput: (bytes) => void charged.push(bytes) })
  assert.deepEqual(charged, [1_000, 1_000])
})

test('simulate rejects fees too large for revm instead of truncating them', () => {
  const blobs = Array.from({ length: 6 }, () => bigintTo((1n << 248n) + 1n, 32))
  const call = { from: SENDER, to: address(2), blobVersionedHashes: blobs, gas: 21_000n }
  const many = Array.from({ length: 1_000 }, () => call)
  const world = createWorld({ 1: { balance: 10n ** 18n } })
  assert.deepEqual(rejection(world, [{ calls: many }, {}]), [
    'impossible',
    'the header has a blob base fee above 128 bits',
  ])
})

test('an empty stateDiff does not create the account', () => {
  const rootWith = (block: Partial<BlockOfCalls>) =>
    simulated(createWorld({}), [block])[0]?.block.header.stateRoot
  assert.deepEqual(
    rootWith({ state: new Map([[toHex(address(4)), { stateDiff: new Map() }]]) }),
    rootWith({}),
  )
})

const LOGS = '0 0 LOG0'
/** Calls the account with this number. */
const calling = (n: number): string => `0 0 0 0 0 ${toHex(address(n))} GAS CALL POP`

test('the logs of reverted frames and failed calls are dropped', () => {
  const world = createWorld({
    2: { code: code(`${LOGS} ${calling(3)} ${LOGS} ${calling(4)} ${calling(3)}`) },
    3: { code: code(`${LOGS} 7 0 0 LOG1 0 0 REVERT`) },
    4: { code: code(LOGS) },
  })
  const calls = [2, 3, 4].map((n) => ({ from: SENDER, to: address(n) }))
  for (const traceTransfers of [false, true]) {
    const [block] = simulated(world, [{ calls }], { traceTransfers })
    assert.deepEqual(
      block?.calls.map(({ logs }) => logs.map((log) => log.address.at(-1))),
      [[2, 2, 4], [], [4]],
    )
  }
})

test('a contract keeps the overridden storage of its address in later calls and blocks', () => {
  const to = createdAddress(SENDER, 0n)
  const state = new Map([[toHex(to), { stateDiff: new Map([[toHex(bigintTo(0n, 32)), bigintTo(41n, 32)]]) }]])
  const [first, second] = simulated(createWorld({}), [
    { state, calls: [{ from: SENDER, input: deploying(COUNTER) }, { to }] },
    { calls: [{ to }] },
  ])
  assert.deepEqual([returned(first).at(-1), returned(second)], [42n, [43n]])
})

test('a contract that the system address calls can give its balance away', () => {
  const system = new Uint8Array(20).fill(0xff).with(19, 0xfe)
  const world = createWorld({ 2: { balance: 9n, code: code('0 SELFDESTRUCT') } })
  const calls = [{ from: system, to: address(2) }, { input: returning(`${toHex(address(2))} BALANCE`) }]
  assert.equal(returned(simulated(world, [{ calls }])[0]).at(-1), 0n)
})
