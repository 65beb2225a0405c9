/**
 * The OP stack forks that change execution, oldest first, each mapped to the Ethereum fork with the same EVM.
 */
export const EVM_OF = {
  bedrock: 'merge', regolith: 'merge', canyon: 'shanghai', ecotone: 'cancun', fjord: 'cancun', granite: 'cancun',
  holocene: 'cancun', isthmus: 'prague', jovian: 'prague', karst: 'osaka',
} as const // biome-ignore format: one table
export type OpFork = keyof typeof EVM_OF

export const OP_FORKS = Object.keys(EVM_OF) as readonly OpFork[]

/** Returns whether `fork` is `first` or a later fork. */
export function isAtLeast(fork: OpFork, first: OpFork): boolean {
  return OP_FORKS.indexOf(fork) >= OP_FORKS.indexOf(first)
}
