/**
 * Builds the programs with which the node confirms the reads of a variant of native tokens (native-tokens.ts). They
 * call one token of that variant, and override every slot that they read with a value of its own. The token's own
 * values would confirm little: a balance of 0 is the same in whichever slot the node looks for it.
 */
import type { Program } from '#ethereum/chain/call-profile.ts'
import { assert } from '#base/lib/assert.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { hexOf } from './assemble.ts'
import { readNativeToken, SELECTORS } from './native-tokens.ts'
import { driverFor, EXAMPLE, type Item } from './probe.ts'

/** A read, with the values of the slots that it may load, in their order. */
interface Example {
  readonly input: Hex
  readonly values: readonly string[]
}

const OWNER = hexOf(BigInt(EXAMPLE.sender))
const OTHER = hexOf(BigInt(EXAMPLE.sender) - 1n)
const BALANCE: Example = { input: `${SELECTORS.balanceOf}${OWNER}`, values: ['b1'.repeat(32)] }

/** The name has 40 bytes, and the symbol 3. */
const EXAMPLES: readonly Example[] = [
  BALANCE,
  { input: `${SELECTORS.balanceOf}${OTHER}`, values: [hexOf(0)] },
  { input: `${SELECTORS.allowance}${OWNER}${OTHER}`, values: ['a1'.repeat(32)] },
  { input: SELECTORS.totalSupply, values: ['c1'.repeat(32)] },
  { input: SELECTORS.decimals, values: [hexOf(17)] },
  { input: SELECTORS.name, values: [hexOf(2 * 40 + 1), '4e'.repeat(32), '6e'.repeat(8).padEnd(64, '0')] },
  { input: SELECTORS.symbol, values: [`${'53'.repeat(3).padEnd(62, '0')}06`] },
]

/** More than any example needs. */
const READ_GAS = 20_000

export interface TokenPrograms {
  /** The driver makes each read with cold and with warm slots, and one with just enough gas and with too little. */
  readonly asCallee: Program
  /** The call goes straight to the token. */
  readonly asRecipient: Program
}

/** Returns the programs for the variant of this token. */
export function tokenPrograms(token: Hex): TokenPrograms {
  const stateDiff: Record<Hex, Hex> = {}
  const warmGasOf = ({ input, values }: Example): number => {
    const unused = [...values]
    const result = readNativeToken(fromHex(token), fromHex(input), (slot) => {
      const value: Hex = `0x${unused.shift()}`
      stateDiff[toHex(slot)] = value
      return fromHex(value)
    })
    assert(result !== undefined, 'each example is a read of a native token')
    return result.gas
  }
  const [balanceGas = 0] = EXAMPLES.map(warmGasOf)

  const itemOf = ({ input }: Example, gas: number): Item => ({ to: token, gas, input: input.slice(2) })
  const reads = EXAMPLES.map((example) => itemOf(example, READ_GAS))
  const driver = driverFor([...reads, ...reads, itemOf(BALANCE, balanceGas), itemOf(BALANCE, balanceGas - 1)])

  const overrides = { [token]: { stateDiff } }
  return {
    asCallee: { call: driver.call, overrides: { ...driver.overrides, ...overrides } },
    asRecipient: { call: { to: token, data: BALANCE.input }, overrides },
  }
}
