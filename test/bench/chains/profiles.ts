/** The chains that `chains` models, and the blocks that it feeds them. */
import type { Path } from '#test/bench/workload/deployment.ts'

export interface Profile {
  readonly name: string
  readonly blockMs: number
  readonly path: Path
  /** Transactions in a block. One of the workload's takes 86,000 gas on average. */
  readonly usual: number
  readonly full: number
}

export const PROFILES = {
  // Its target of 30 Mgas/s, and its capacity of 200.
  base: { name: 'Base', blockMs: 200, path: 'listed', usual: 70, full: 470 },
  // The 58 Mgas/s of its record day, and its capacity of 133.
  bsc: { name: 'BNB Smart Chain', blockMs: 450, path: 'walk', usual: 300, full: 700 },
} as const satisfies Record<string, Profile>

/** Consecutive blocks of one size. Each has either the workload's mix of transactions, or only Transfer logs. */
export type Phase = { readonly blocks: number } & (
  | { readonly transactions: number }
  | { readonly logs: number }
)

/** The phases that follow the bed's head, in order. */
export type Script<Name extends string = string> = Readonly<Record<Name, Phase>>
