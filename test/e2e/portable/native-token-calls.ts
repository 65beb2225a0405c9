/** Calls to native tokens that replicas must serve, and the file in which a real node's responses to them are kept. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { isCloseEstimate } from '#ethereum/chain/call-profile.ts'
import type { Program } from '#ethereum/chain/call-profile.ts'
import { assemble, hexOf } from '#ethereum/evm/portable/assemble.ts'
import { driverFor, programOf } from '#ethereum/evm/portable/probe.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { addressOf } from '#test/bench/workload/world.ts'
import { type Alloc, toHex } from '#test/e2e/geth/devnet.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { slotOf, tokenInput, type TokenStandard, wordOf } from '#test/support/native-tokens.ts'

/** It holds every token, and has approved `SPENDER`. */
export const HOLDER = new Wallet('token holder').address
export const SPENDER = addressOf('spender')

/** With a limit, a program's gas does not depend on the node's cap. */
const GAS = toHex(2_000_000)
/** Each is at, or one below, what one of the standards charges for a `balanceOf` with a warm or a cold slot. */
const BALANCE_GAS = [0, 211, 212, 253, 254, 2_211, 2_212, 2_253, 2_254]

export interface TokenCall extends Program {
  readonly name: string
  readonly method: 'call' | 'estimate'
}

/** The tokens that a node's factory has created, and its responses in the form of served ones. */
export interface Recording {
  readonly client: string
  readonly accounts: Alloc
  readonly exchanges: readonly (TokenCall & { readonly response: string })[]
}

/** Returns the path of a standard's recording, which is JSON compressed with Zstandard. */
export function recordingPath(standard: TokenStandard): string {
  const name = `${standard.toLowerCase()}-reads.json.zst`
  return join(import.meta.dirname, '..', '..', 'conformance', 'testdata', name)
}

/** Lists the calls to one token. Most of them return the gas of each read. */
export function servedCalls(standard: TokenStandard, token: Hex): TokenCall[] {
  const balanceOf = tokenInput('balanceOf', HOLDER)
  const reads = {
    name: tokenInput('name'),
    symbol: tokenInput('symbol'),
    decimals: tokenInput('decimals'),
    totalSupply: tokenInput('totalSupply'),
    balanceOf,
    'balanceOf without a balance': tokenInput('balanceOf', SPENDER),
    allowance: tokenInput('allowance', HOLDER, SPENDER),
    'allowance the other way': tokenInput('allowance', SPENDER, HOLDER),
  }

  const item = (input: Hex, gas = 50_000) => ({ to: token, gas, input: input.slice(2) })
  const each = Object.values(reads).map((input) => item(input))
  const withGas = (limits: readonly number[]) => driverFor(limits.map((gas) => item(balanceOf, gas)))
  const balanceSlot = slotOf(standard, 'balances', HOLDER)
  const staticCall = `32 MSIZE 36 0 ${token} GAS STATICCALL`

  const programs: Record<string, Program> = {
    ...Object.fromEntries(Object.entries(reads).map(([name, data]) => [name, { call: { to: token, data } }])),
    'from a sender': { call: { from: HOLDER, to: token, data: balanceOf } },
    'cold and warm': driverFor([...each, ...each]),
    'too little gas, which leaves the slot cold': withGas([...BALANCE_GAS, ...BALANCE_GAS]),
    'too little gas for a string': driverFor(
      [2_205, 4_205, 6_205, 50_000].map((gas) => item(reads.name, gas)),
    ),
    'an access list': driverFor(each, { accessList: [{ address: token, storageKeys: [balanceSlot] }] }),
    STATICCALL: measuring(balanceOf, [staticCall, staticCall]),
    'after a frame that has reverted': measuring(balanceOf, [
      `CALLDATASIZE @inner JUMPI 0 0 1 0 0 ADDRESS GAS CALL @outer JUMP :inner ${staticCall} 0 0 REVERT :outer`,
      staticCall,
    ]),
    'its code': measuring(balanceOf, [
      `${token} EXTCODESIZE`,
      `${token} EXTCODEHASH`,
      `2 0 MSIZE ${token} EXTCODECOPY 0`,
      staticCall,
    ]),
    'an overridden balance': {
      call: { to: token, data: balanceOf },
      overrides: { [token]: { stateDiff: { [balanceSlot]: wordOf(5n) } } },
    },
  }

  const calls = Object.entries(programs).map(([name, { call, overrides }]): TokenCall => {
    return { name: `${token}: ${name}`, method: 'call', call: { ...call, gas: GAS }, overrides }
  })
  const estimate: TokenCall = { name: `${token}: an estimate`, method: 'estimate', ...driverFor(each) }
  return [...calls, estimate]
}

/** Returns a program that has `input` in its memory, and returns the value and the gas of each expression. */
export function measuring(input: Hex, expressions: readonly string[]): Program {
  const words = input.slice(2).match(/.{1,64}/g) ?? []
  const stores = words.map((word, i) => `0x${word.padEnd(64, '0')} 0x${hexOf(32 * i, 1)} MSTORE`)
  const steps = expressions.map((text) => `GAS ${text} MSIZE MSTORE GAS SWAP1 SUB MSIZE MSTORE`)
  return programOf(assemble(`${stores.join(' ')} ${steps.join(' ')} MSIZE 0 RETURN`))
}

/** Asserts that a call was served with the node's response. */
export function assertServed(
  served: string,
  { name, method, response }: Recording['exchanges'][number],
): void {
  if (method === 'estimate' && isCloseEstimate(response, served)) return
  assert.equal(served, response, name)
}
