/** The accounts and contracts of the workload's chain, and the distributions from which its traffic is drawn. */
import { hash } from 'node:crypto'
import type { Hex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'

export const TOKENS = 16
/** Tokens 1 to MARKETS each have a Uniswap V2 pair and a V3 pool with token 0. */
export const MARKETS = 8
/** The fee of the V3 pools, in millionths. */
export const POOL_FEE = 3_000
/** The number of senders in the logs of `Helper.noise`. */
export const NOISE_SENDERS = 50_000

/** In the order of their deployment. */
export const CONTRACTS = [
  'helper',
  'multicall',
  'v2Factory',
  'v2Router',
  'v3Factory',
  'v3Router',
  'quoter',
] as const
export type Contracts = Readonly<Record<(typeof CONTRACTS)[number], Hex>>

export interface World {
  /** The number of accounts that hold ether at genesis. */
  readonly holders: number
  readonly contracts: Contracts
  /** The senders of transactions. They hold the traded tokens, and have approved the routers. */
  readonly traders: readonly Hex[]
}

export const addressOf = (name: string): Hex => `0x${hash('sha256', name).slice(0, 40)}`
export const holder = (index: number): Hex => addressOf(`holder ${index}`)
export const token = (index: number): Hex => addressOf(`token ${index}`)

/** Returns how many holders have a balance of a token. Over all tokens, a holder has 2.4 balances on average. */
export function holdersOf({ holders }: World, tokenIndex: number): number {
  return Math.floor(holders / (tokenIndex + 1) ** 1.35)
}

/** Draws an integer below `count`. */
export function below(prng: Prng, count: number): number {
  return Math.floor(prng.unit() * count)
}

/** Draws an integer below `count`. Low ones are more likely, as popular tokens are. */
export function skewed(prng: Prng, count: number): number {
  return Math.floor((count + 1) ** prng.unit()) - 1
}

/** Draws a log-uniform amount of `low` to `high` whole tokens, with 18 decimals. */
export function amount(prng: Prng, low: number, high: number): bigint {
  const millionths = Math.floor(low * (high / low) ** prng.unit() * 1e6)
  return BigInt(millionths) * 10n ** 12n + BigInt(below(prng, 1e9))
}

/** Draws the tokens of a swap: one hop from or to token 0, or two hops through it. */
export function route(prng: Prng): number[] {
  const from = 1 + skewed(prng, MARKETS)
  const to = 1 + skewed(prng, MARKETS)
  if (from !== to && prng.chance(0.5)) return [from, 0, to]
  return prng.chance(0.5) ? [from, 0] : [0, from]
}
