/**
 * Compares calls and estimates with geth's, at the same block of the same genesis: outputs, gas and all error
 * messages.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import { bigintTo, concatBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { type CallContext, type CallOutcome, createCallRunner } from '#ethereum/evm/call/call.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { type Estimate, estimateGas } from '#ethereum/evm/call/estimate-gas.ts'
import { overrideEnvironment, overrideState } from '#ethereum/evm/call/overrides.ts'
import { code, deploying, returning } from '#ethereum/evm/testing/bytecode.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { callObject } from '#ethereum/rpc/decode/call-object.ts'
import { stateOverrides } from '#ethereum/rpc/decode/overrides.ts'
import { revertReason } from '#ethereum/rpc/encode/revert.ts'
import { readSizeTable, writeSizeTable } from '#ethereum/evm/testing/size-table.ts'
import '#test/support/wasm.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { Devnet } from './devnet.ts'
import { complete } from '#base/lib/steps.ts'

const RANDOM_PROGRAMS = 300
const FROM = toHex(addressOf(1))
const NAMED: readonly Uint8Array[] = [
  returning('7 SLOAD'),
  returning('BASEFEE'),
  returning('GASPRICE'),
  returning('GAS'),
  returning('SELFBALANCE'),
  returning('BLOBBASEFEE'),
  returning('NUMBER 1 SUB BLOCKHASH'),
  returning('ORIGIN'),
  code('INVALID'),
  code('.0c'),
  code('.e6'),
  code('.4b'),
  code('ADD'),
  code('.8f'),
  code('1 .9f'),
  code('JUMPDEST 1 0 JUMP'),
  code('JUMPDEST 0 JUMP'),
  code('3 JUMP'),
  code('1 0 0 RETURNDATACOPY'),
  code(`1 0x${'ff'.repeat(32)} MSTORE`),
  code('0x12 0 MSTORE 32 0 REVERT'),
  code('0 0 REVERT'),
  code('1 7 SSTORE 0 8 SSTORE STOP'),
  code('0 0 0 0 0 0x11 GAS CALL STOP'),
  code(`0x${FROM.slice(2)} SELFDESTRUCT`),
]

let net: Devnet
let genesis: Genesis
let context: CallContext

before(async () => {
  if (needs('geth').skip !== undefined) return
  const alloc = Object.fromEntries(
    NAMED.map((bytes, i) => [
      toHex(addressOf(100 + i)),
      { balance: '0x7', code: toHex(bytes), storage: { [word(7)]: word(42), [word(8)]: word(1) } },
    ]),
  )
  net = await Devnet.start({ alloc: { ...alloc, [FROM]: { balance: '0xde0b6b3a7640000' } } })
  genesis = parseGenesis(readFileSync(net.genesisFile, 'utf8'))
  const { header } = genesis
  context = {
    view: MapState.fromGenesis(genesis),
    header,
    rules: genesis.config.rulesAt(header.number, header.timestamp),
    gasMax: 200_000_000n,
    pace: unpaced,
  }
})
after(async () => {
  if (net !== undefined) await net.stop()
})

const caller = createCallRunner()
type Json = Record<string, unknown>

/** Returns geth's response as one line of text. */
async function gethOutcome(method: string, params: readonly unknown[]): Promise<string> {
  const url = net.nodes[0]?.http ?? assert.fail('the devnet has no node')
  const { result, error } = await rpcCall(url, method, params)
  return error === undefined
    ? String(result)
    : `${error.code} ${error.message} ${String(error.data ?? '')}`.trim()
}
function formatCall(outcome: CallOutcome): string {
  switch (outcome.kind) {
    case 'returned':
      return toHex(outcome.output)
    case 'reverted': {
      const reason = revertReason(outcome.output)
      return `3 execution reverted${reason === undefined ? '' : `: ${reason}`} ${toHex(outcome.output)}`
    }
    case 'halted':
      return `-32000 ${outcome.reason}`
    case 'rejected':
      return outcome.suppliedGas === undefined
        ? `${outcome.cause === 'invalidParams' ? -32602 : -32000} ${outcome.reason}`
        : `-32000 err: ${outcome.reason} (supplied gas ${outcome.suppliedGas})`
    default:
      return outcome.kind
  }
}
function formatEstimate(estimate: Estimate): string {
  switch (estimate.kind) {
    case 'estimated':
      return `0x${estimate.gas.toString(16)}`
    case 'exceeds':
      return `-32000 gas required exceeds allowance (${estimate.allowance})`
    case 'noFunds':
      return `-32000 ${estimate.reason}`
    case 'failed':
      return estimate.outcome.kind === 'rejected' && estimate.outcome.suppliedGas !== undefined
        ? `-32000 failed with ${estimate.gas} gas: ${estimate.outcome.reason}`
        : formatCall(estimate.outcome)
  }
}
async function compare(call: Json): Promise<void> {
  const input = callObject(call, 0)
  const what = JSON.stringify(call).slice(0, 300)
  assert.equal(formatCall(caller.call(input, context)), await gethOutcome('eth_call', [call, 'latest']), what)
  assert.equal(
    formatEstimate(complete(estimateGas(caller, input, context))),
    await gethOutcome('eth_estimateGas', [call, 'latest']),
    what,
  )
}

test('calls and gas estimates match geth’s for every kind of outcome', needs('geth'), async () => {
  for (const i of NAMED.keys()) await compare({ from: FROM, to: toHex(addressOf(100 + i)) })
})

test('calls and gas estimates match geth’s for every pre-execution check', needs('geth'), async () => {
  const to = toHex(addressOf(101))
  const nobody = toHex(addressOf(9))
  const base = `0x${genesis.header.baseFeePerGas?.toString(16)}`
  const calls: Json[] = [
    { to, gas: '0x0' },
    { to, gas: '0x5207' },
    { to, gas: '0x55f0', input: `0x${'01'.repeat(60)}` },
    { to, value: '0x1' },
    { from: FROM, to, value: '0xffffffffffffffffffff' },
    { from: FROM, to, gasPrice: base, gas: '0x186a0' },
    { from: FROM, to, gasPrice: base },
    { from: FROM, to, gasPrice: '0x1' },
    { from: FROM, to, maxFeePerGas: '0x1' },
    { from: FROM, to, maxFeePerGas: '0x1', maxPriorityFeePerGas: '0x2' },
    { from: FROM, to, maxFeePerGas: base, maxPriorityFeePerGas: '0x2', gas: '0x186a0' },
    { from: nobody, to, gasPrice: base, gas: '0x5208' },
    { from: FROM, to, chainId: '0x5' },
    { from: FROM, to, blobVersionedHashes: [] },
    { from: FROM, to, blobVersionedHashes: [word(1)] },
    { from: FROM, to, blobVersionedHashes: [`0x01${word(1).slice(4)}`] },
    { from: FROM, to, blobVersionedHashes: [`0x01${word(1).slice(4)}`], maxFeePerBlobGas: '0x1' },
    { from: FROM, to, blobVersionedHashes: Array(7).fill(`0x01${word(1).slice(4)}`) },
    { from: FROM, to, authorizationList: [] },
    { from: FROM, input: toHex(deploying(fromHex('0xef'))) },
    { from: FROM, input: toHex(code('24000 0 RETURN')), gas: '0x186a0' },
    { from: FROM, input: toHex(code('24577 0 RETURN')) },
    { from: FROM, input: `0x${'00'.repeat(49_153)}` },
    { from: FROM, input: toHex(deploying(code('STOP'))) },
    { from: FROM, to: nobody, value: '0x1' },
    { from: FROM, to: nobody, input: `0x${'01'.repeat(1_000)}` },
    { from: FROM, to: nobody, accessList: [{ address: nobody, storageKeys: [word(1)] }] },
    { from: FROM, to, nonce: '0x63', gas: '0xffffffffffff' },
    { from: to, to },
  ]
  for (const call of calls) await compare(call)
})

test('random programs produce the same outcome as in geth', needs('geth'), async () => {
  const below = createRandomInt(20_261_124)
  const opcodes = [...Array(0x20).keys(), 0x30, 0x31, 0x33, 0x34, 0x35, 0x36, 0x37, 0x3b, 0x3d, 0x3e, 0x3f, 0x50, 0x51, 0x52, 0x53, 0x54, 0x55, 0x57, 0x58, 0x59, 0x5b, 0x5f, 0x60, 0x60, 0x60, 0x61, 0x80, 0x81, 0x82, 0x90, 0x91, 0xa0, 0xf0, 0xf1, 0xf3, 0xfa, 0xfd] // biome-ignore format: one table
  for (let i = 0; i < RANDOM_PROGRAMS; i++) {
    const bytes = concatBytes(
      // Fills the stack, so that most programs get past their first instruction.
      code('1 2 3 0 0x20 5 1 0 7'),
      Uint8Array.from({ length: 24 }, () => opcodes[below(opcodes.length)] ?? 0),
    )
    const call = { from: FROM, to: FROM, gas: '0x493e0' }
    const overrides = { [FROM]: { code: toHex(bytes) } }
    const overridden = overrideState(
      context.view,
      new Map([[FROM, { code: bytes }]]),
      environmentOf(context.header, context.rules, 'call'),
    )
    if ('kind' in overridden) assert.fail(overridden.kind)
    const ours = formatCall(caller.call(callObject(call, 0), { ...context, view: overridden.view }))
    const theirs = await gethOutcome('eth_call', [call, 'latest', overrides])
    assert.equal(ours, theirs, `program ${i} ${toHex(bytes)}`)
  }
})

test('state and block overrides behave like geth’s', needs('geth'), async () => {
  const environment = environmentOf(context.header, context.rules, 'call')
  const to = toHex(addressOf(100)) // returns its slot 7
  const cases: [state: Json, block: Json][] = [
    [{}, {}],
    [{ [to]: { stateDiff: { [word(7)]: word(43) } } }, {}],
    [{ [to]: { state: { [word(8)]: word(43) } } }, {}],
    [{ [to]: { state: {}, stateDiff: {} } }, {}],
    [{ [word(4).replace('0'.repeat(24), '')]: { movePrecompileToAddress: to } }, {}],
    [{ [to]: { code: toHex(returning('SELFBALANCE')), balance: '0x99' } }, {}],
    [{ [to]: { code: toHex(returning('NUMBER')) } }, { number: '0x99' }],
    [{ [to]: { code: toHex(returning('TIMESTAMP')) } }, { time: '0xffffffff' }],
    [{ [to]: { code: toHex(returning('COINBASE')) } }, { feeRecipient: FROM }],
    [{ [to]: { code: toHex(returning('PREVRANDAO')) } }, { prevRandao: word(5) }],
    [{ [to]: { code: toHex(returning('GASLIMIT')) } }, { gasLimit: '0x77' }],
    [{ [to]: { code: toHex(returning('BLOBBASEFEE')) } }, { blobBaseFee: '0x77' }],
    [{ [to]: { code: toHex(returning('BASEFEE')) } }, { baseFeePerGas: '0x77' }],
  ]
  for (const [state, block] of cases) {
    const call = { from: FROM, to }
    const overridden = overrideState(context.view, stateOverrides(state, 2), environment)
    const ours =
      'kind' in overridden
        ? formatCall(overridden)
        : formatCall(
            caller.call(callObject(call, 0), {
              ...context,
              view: overridden.view,
              environment: {
                ...overrideEnvironment(environment, blockIn(block)),
                precompiles: overridden.precompiles,
              },
            }),
          )
    assert.equal(
      ours,
      await gethOutcome('eth_call', [call, 'latest', state, block]),
      JSON.stringify([state, block]),
    )
  }
})

test('the table of errors for oversized operands matches geth’s messages', needs('geth'), async () => {
  const table = readSizeTable()
  const fromGeth: typeof table = []
  for (const { program } of table) {
    const words = await gethOutcome('eth_call', [
      { to: FROM },
      'latest',
      { [FROM]: { code: toHex(code(program)) } },
    ])
    fromGeth.push({ program, words: words.replace('-32000 ', '') })
  }
  if (process.env['UPDATE'] === '1') writeSizeTable(fromGeth)
  else assert.deepEqual(fromGeth, table)
})

function blockIn(block: Json) {
  const { number, time, feeRecipient, prevRandao, gasLimit, blobBaseFee, baseFeePerGas } = block as Record<
    string,
    Hex
  >
  return {
    ...(number && { number: Number(number) }),
    ...(time && { timestamp: Number(time) }),
    ...(feeRecipient && { beneficiary: fromHex(feeRecipient) }),
    ...(prevRandao && { prevRandao: fromHex(prevRandao) }),
    ...(gasLimit && { gasLimit: BigInt(gasLimit) }),
    ...(blobBaseFee && { blobBaseFee: BigInt(blobBaseFee) }),
    ...(baseFeePerGas && { baseFee: BigInt(baseFeePerGas) }),
  }
}

function addressOf(n: number): Uint8Array {
  return bigintTo((1n << 156n) + BigInt(n), 20)
}
function word(n: number): Hex {
  return toHex(bigintTo(BigInt(n), 32))
}
/** A seeded random generator (mulberry32). */
function createRandomInt(seed: number): (below: number) => number {
  let state = seed
  return (below) => {
    state = (state + 0x6d2b79f5) | 0
    let t = Math.imul(state ^ (state >>> 15), 1 | state)
    t = (t + Math.imul(t ^ (t >>> 7), 61 | t)) ^ t
    return ((t ^ (t >>> 14)) >>> 0) % below
  }
}
