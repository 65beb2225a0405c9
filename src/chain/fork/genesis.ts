/** A parsed genesis: the chain config, the header of block 0 and the initial state. */
import type { AccountChange, Code, SlotChange } from '#chain/delta/delta.ts'
import type { Header } from '#chain/header/header.ts'
import type { ChainConfig } from './rules.ts'

export interface Genesis {
  readonly config: ChainConfig
  readonly header: Header
  readonly accounts: readonly AccountChange[]
  readonly slots: readonly SlotChange[]
  readonly codes: readonly Code[]
}
