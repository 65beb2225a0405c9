/** A parsed genesis: the chain config, the header of block 0 and the initial state. */
import type { AccountChange, Code, SlotChange } from '#ethereum/chain/delta/delta.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { ChainConfig } from './rules.ts'

/**
 * A genesis with its state, which can be iterated repeatedly. The state may be large, so only code that
 * writes it to a store should hold it.
 */
export interface Genesis extends GenesisBlock {
  readonly accounts: Iterable<AccountChange>
  readonly slots: Iterable<SlotChange>
  readonly codes: Iterable<Code>
}

/** A genesis without its state. */
export interface GenesisBlock {
  readonly config: ChainConfig
  readonly header: Header
}

/** A genesis, or its config and a function that reads the rest if a store turns out to be empty. */
export type GenesisSource = Genesis | { readonly config: ChainConfig; read(): Genesis }

/** Returns the whole genesis, reading it if necessary. */
export function loadGenesis(source: GenesisSource): Genesis {
  return 'read' in source ? source.read() : source
}
