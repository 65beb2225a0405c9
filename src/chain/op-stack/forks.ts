/** The forks of the OP stack that change execution, oldest first, each with the Ethereum fork whose EVM it has. */
export const EVM_OF = {
  bedrock: 'merge', regolith: 'merge', canyon: 'shanghai', ecotone: 'cancun', fjord: 'cancun', granite: 'cancun',
  holocene: 'cancun', isthmus: 'prague', jovian: 'prague',
} as const // biome-ignore format: one table
export type OpFork = keyof typeof EVM_OF

export const OP_FORKS = Object.keys(EVM_OF) as readonly OpFork[]

export function isFrom(fork: OpFork, first: OpFork): boolean {
  return OP_FORKS.indexOf(fork) >= OP_FORKS.indexOf(first)
}
