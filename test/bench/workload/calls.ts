/** The contract calls of the workload. They are encoded by hand, because a run needs hundreds of thousands. */
import { toFunctionSelector } from 'viem'
import type { Hex } from '#base/lib/bytes.ts'
import { POOL_FEE, token, type World } from './world.ts'

export interface Call {
  readonly to: Hex
  readonly data: Hex
}

export interface Swap {
  /** Token indexes. */
  readonly route: readonly number[]
  readonly amount: bigint
}

/** A deadline that never passes. */
export const NEVER = 2 ** 40

export function balanceOf(tokenIndex: number, owner: Hex): Call {
  return { to: token(tokenIndex), data: `0x70a08231${word(owner)}` }
}

export function transfer(tokenIndex: number, recipient: Hex, amount: bigint): Call {
  return { to: token(tokenIndex), data: `0xa9059cbb${words(recipient, amount)}` }
}

/** Encodes `swapExactTokensForTokens` of the V2 router. */
export function swapV2({ contracts }: World, { route, amount }: Swap, recipient: Hex): Call {
  const encoded = words(amount, 0, 160, recipient, NEVER, route.length, ...route.map(token))
  return { to: contracts.v2Router, data: `0x38ed1739${encoded}` }
}

/** Encodes `exactInput` of the V3 router. */
export function swapV3({ contracts }: World, { route, amount }: Swap, recipient: Hex): Call {
  const encoded = words(32, 160, recipient, NEVER, amount, 0) + v3Path(route)
  return { to: contracts.v3Router, data: `0xc04b8d59${encoded}` }
}

/** Encodes `quoteExactInput` of QuoterV2. */
export function quote({ contracts }: World, { route, amount }: Swap): Call {
  return { to: contracts.quoter, data: `0xcdca1753${words(64, amount)}${v3Path(route)}` }
}

/** Encodes `aggregate3` of Multicall3. No call may fail. */
export function multicall({ contracts }: World, calls: readonly Call[]): Call {
  const items = calls.map(({ to, data }) => words(to, 0, 96) + dynamicBytes(data.slice(2)))
  let offsets = ''
  let offset = 32 * items.length
  for (const item of items) {
    offsets += word(offset)
    offset += item.length / 2
  }
  return { to: contracts.multicall, data: `0x82ad56cb${words(32, items.length)}${offsets}${items.join('')}` }
}

/** Encodes a call that emits `count` logs (helper.sol). */
export function noise({ contracts }: World, salt: number, count: number): Call {
  return {
    to: contracts.helper,
    data: `${toFunctionSelector('noise(uint256,uint256)')}${words(salt, count)}`,
  }
}

/** Encodes a call that only computes, for about 11,000 gas times `count` (helper.sol). */
export function arithmetic({ contracts }: World, salt: number, count: number): Call {
  const selector = toFunctionSelector('invariants(uint256,uint256)')
  return { to: contracts.helper, data: `${selector}${words(salt, count)}` }
}

/** Encodes a value as 64 hex digits, without a prefix. */
export function word(value: number | bigint | Hex): string {
  return (typeof value === 'string' ? value.slice(2) : value.toString(16)).padStart(64, '0')
}

export function words(...values: readonly (number | bigint | Hex)[]): string {
  return values.map(word).join('')
}

function dynamicBytes(digits: string): string {
  return word(digits.length / 2) + digits.padEnd(Math.ceil(digits.length / 64) * 64, '0')
}

function v3Path(route: readonly number[]): string {
  const fee = POOL_FEE.toString(16).padStart(6, '0')
  return dynamicBytes(route.map((index) => token(index).slice(2)).join(fee))
}
