/** Execution witnesses in geth's format: the part of a block's pre-state that its execution reads. */
import { equalBytes, fromHex, toHex } from '#lib/bytes.ts'
import type { BuiltBlock } from './block-builder.ts'
import { contractAddress, CONTRACT_CODE } from './genesis.ts'
import { proofPath } from './state-tries.ts'

/**
 * Returns the debug_executionWitness result as JSON text. The contract's storage trie is included in full,
 * because deleting a slot needs its sibling nodes. Accounts are never deleted in the simulation.
 */
export function witnessText({ parent, reads }: BuiltBlock & { readonly parent: BuiltBlock }): string {
  const { accounts, storage } = parent.tries()
  const nodes = new Set([...reads].flatMap((address) => proofPath(fromHex(address), accounts)))
  const callsContract = [...reads].some((address) => equalBytes(fromHex(address), contractAddress))
  if (callsContract) for (const { rlp } of storage) nodes.add(rlp)
  const state = [...nodes].map((node) => toHex(node))
  const codes = callsContract ? [toHex(CONTRACT_CODE)] : []
  return `{"headers":[${parent.json.hashes}],"codes":${JSON.stringify(codes)},"state":${JSON.stringify(state)},"keys":null}`
}
