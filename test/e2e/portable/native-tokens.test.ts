/** The reads of native tokens: as recorded from the real nodes, and forwarded whenever a node might differ. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test, { type TestContext } from 'node:test'
import { zstdDecompressSync } from 'node:zlib'
import type { Program } from '#ethereum/chain/call-profile.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { readNativeToken } from '#ethereum/evm/portable/native-tokens.ts'
import { driverFor } from '#ethereum/evm/portable/probe.ts'
import type { NativeContracts, NativeResult } from '#ethereum/revm/evm-values.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { addressOf } from '#test/bench/workload/world.ts'
import {
  MARKER,
  slotOf,
  textSlot,
  TOKEN_STANDARDS,
  tokenAddress,
  tokenInput,
  type TokenStandard,
  VARIANTS,
  wordOf,
} from '#test/support/native-tokens.ts'
import {
  assertServed,
  HOLDER,
  measuring,
  type Recording,
  recordingPath,
  SPENDER,
} from './native-token-calls.ts'
import { type Accounts, startChain } from './virtual-chain.ts'

const NATIVE = { source: `.${MARKER.slice(2)}`, nonce: 0, balance: 0n }
const BALANCE_OF = tokenInput('balanceOf', HOLDER)

const b20 = (name: string, variant: number = VARIANTS.asset): Hex =>
  tokenAddress('B20', variant, addressOf(name))
const TOKEN = b20('token')
const UNKNOWN_VARIANT = b20('token', 2)
const WITH_BYTECODE = b20('bytecode')
const ELSEWHERE = addressOf('marker elsewhere')
const TOKENS = Array.from({ length: 300 }, (_, i) => b20(`token ${i}`, i % 2))

const ACCOUNTS: Accounts = {
  ...Object.fromEntries([TOKEN, UNKNOWN_VARIANT, ELSEWHERE, ...TOKENS].map((token) => [token, NATIVE])),
  [WITH_BYTECODE]: { source: '32 0 RETURN' },
  [HOLDER]: { balance: 10n ** 18n },
}

for (const standard of Object.keys(TOKEN_STANDARDS) as TokenStandard[])
  test(`the reads of ${standard} tokens have the results and the gas that their node has returned`, async (t) => {
    const json = zstdDecompressSync(readFileSync(recordingPath(standard))).toString()
    const { accounts, exchanges }: Recording = JSON.parse(json)
    const tokens = Object.entries(accounts).map(([token, { code, storage }]) => {
      assert.equal(code, MARKER)
      return [token, { ...NATIVE, storage }]
    })
    const { send, clock } = await start(t, readNativeToken, Object.fromEntries(tokens))

    assert.ok(exchanges.length > 50)
    for (const exchange of exchanges) {
      const { call, method, overrides } = exchange
      assertServed(await send(call, { method, overrides }), exchange)
      await clock.advance(1_000)
    }
  })

test('one fact holds for all tokens of a variant, and for all their reads', async (t) => {
  const { send, serve, truth, confirmations } = await start(t)
  const multicall = (input: Hex) => driverFor(TOKENS.map((to) => ({ to, gas: 9_000, input: input.slice(2) })))

  const first = multicall(BALANCE_OF)
  assert.equal(await send(first.call, first), truth(first.call, first))
  assert.equal(confirmations(), 2)

  const second = multicall(tokenInput('symbol'))
  assert.equal(serve(second.call, second), truth(second.call, second))

  // A node might intercept only the calls that go straight to a token.
  assert.equal(serve({ to: TOKEN, data: BALANCE_OF }), 'call_unconfirmed')
})

const direct = (data: Hex, to = TOKEN): Program => ({ call: { to, data } })
const overriding = (data: Hex, account: NonNullable<Program['overrides']>[Hex]): Program => ({
  ...direct(data),
  overrides: { [TOKEN]: account },
})
const NAME_SLOT = slotOf('B20', 'name')
const withName = (head: Hex, ...words: Hex[]): Program =>
  overriding(tokenInput('name'), {
    stateDiff: {
      [NAME_SLOT]: head,
      ...Object.fromEntries(words.map((word, i) => [textSlot(NAME_SLOT, i), word])),
    },
  })
const withDecimals = (decimals: bigint): Program =>
  overriding(tokenInput('decimals'), { stateDiff: { [slotOf('B20', 'decimals')]: wordOf(decimals) } })

const FORWARDED: Record<string, Record<string, Program>> = {
  call_opcode: {
    'a transfer': direct(tokenInput('transfer', SPENDER, 0)),
    'another read': direct(tokenInput('supplyCap')),
    'no input': direct('0x'),
    'a short selector': direct('0x70a082'),
    'a short argument': direct(BALANCE_OF.slice(0, -2) as Hex),
    'more input': direct(`${BALANCE_OF}00`),
    'an address of 21 bytes': direct(`0x70a08231${`01${HOLDER.slice(2)}`.padStart(64, '0')}`),
    value: { call: { from: HOLDER, to: TOKEN, data: BALANCE_OF, value: '0x1' } },
    DELEGATECALL: measuring(BALANCE_OF, [`32 0 36 0 ${TOKEN} GAS DELEGATECALL`]),
    CALLCODE: measuring(BALANCE_OF, [`32 0 36 0 0 ${TOKEN} GAS CALLCODE`]),
    'a delegation to it': {
      ...direct(BALANCE_OF, SPENDER),
      overrides: { [SPENDER]: { code: `0xef0100${TOKEN.slice(2)}` } },
    },
    'an unknown variant': direct(BALANCE_OF, UNKNOWN_VARIANT),
    'the marker at another address': direct(BALANCE_OF, ELSEWHERE),
    'no decimals': withDecimals(0n),
    'decimals beyond a byte': withDecimals(256n),
    'a name of 257 bytes': withName(wordOf(2n * 257n + 1n)),
    'a short name of 32 bytes': withName(wordOf(2n * 32n)),
    'a long name of 31 bytes': withName(wordOf(2n * 31n + 1n)),
    'a name that is not UTF-8': withName(`0xff${'00'.repeat(30)}02`),
  },
  call_no_code: {
    'a token that has not been created': direct(BALANCE_OF, b20('absent')),
    'other bytecode': direct(BALANCE_OF, WITH_BYTECODE),
  },
  call_request: {
    'the marker as an override': overriding(BALANCE_OF, { code: MARKER }),
    'an override of all its storage': overriding(BALANCE_OF, { state: {} }),
    'an override of its balance': overriding(BALANCE_OF, { balance: '0x1' }),
    'a token that only an override creates': {
      ...direct(BALANCE_OF, b20('absent')),
      overrides: { [b20('absent')]: { code: MARKER } },
    },
  },
  call_halt: { 'too little gas': { call: { to: TOKEN, data: BALANCE_OF, gas: '0x5a00' } } },
}

test('any other call to a native token is forwarded, although its reads are confirmed', async (t) => {
  const { send, clock } = await start(t)
  assert.equal(await send(direct(BALANCE_OF).call), wordOf(0n))

  for (const [reason, programs] of Object.entries(FORWARDED))
    for (const [name, { call, overrides }] of Object.entries(programs)) {
      await clock.advance(1_000)
      assert.equal(await send(call, { overrides }), reason, name)
    }
})

const changing =
  (change: (result: NativeResult, selector: Hex) => NativeResult): NativeContracts =>
  (address, input, load) => {
    const result = readNativeToken(address, input, load)
    return result && change(result, toHex(input, 0, 4))
  }

/** What a fork might do. Most of these do not show in the caller's own `balanceOf`, whose result is 0. */
const FORKS: Record<string, NativeContracts> = {
  'has no native tokens': () => undefined,
  'charges for each call': changing((result) => ({ ...result, gas: result.gas + 400 })),
  'charges less for a cold slot': changing((result) => ({ ...result, coldSlotGas: 1_999 })),
  'charges more for a name': changing((result, selector) => ({
    ...result,
    gas: result.gas + Number(selector === tokenInput('name')),
  })),
  'halves the amounts': changing((result) => ({ ...result, output: result.output.map((byte) => byte >> 1) })),
  'moves the balances to other slots': (address, input, load) =>
    readNativeToken(address, input, (slot) => load(input.length === 36 ? slot.toReversed() : slot)),
}

for (const [name, nativeContracts] of Object.entries(FORKS))
  test(`a node that ${name} serves the reads itself`, async (t) => {
    const { send } = await start(t, nativeContracts)
    assert.equal(await send(direct(BALANCE_OF).call), 'call_unconfirmable')
  })

test('the facts about native tokens end at a fork', async (t) => {
  let isForked = false
  const fork = changing((result) => ({ ...result, gas: result.gas + (isForked ? 400 : 0) }))
  const { send, node, head, mine } = await start(t, fork)
  assert.equal(await send(direct(BALANCE_OF).call), wordOf(0n))

  node.forks = [{ key: 'everestTime', at: head().timestamp + 1 }]
  isForked = true
  await mine()
  assert.equal(await send(direct(BALANCE_OF).call), 'call_unconfirmable')
})

test('a slot that a replica lacks is not read as 0', async (t) => {
  const { send, serve, chain } = await start(t)
  const { call } = direct(BALANCE_OF)
  assert.equal(await send(call), wordOf(0n))

  const asked: Hex[] = []
  const view: StateView = {
    account: (address, out) => chain.view.account(address, out),
    code: (hash) => chain.view.code(hash),
    blockHash: () => Lookup.missing,
    slot(_address, slot) {
      asked.push(toHex(slot))
      return Lookup.missing
    },
  }
  assert.throws(() => serve(call, { view }), /state that is missing/)
  assert.deepEqual(asked, [slotOf('B20', 'balances', HOLDER)])
})

function start(t: TestContext, nativeContracts: NativeContracts = readNativeToken, accounts = ACCOUNTS) {
  return startChain(t, accounts, { own: { nativeContracts } })
}
