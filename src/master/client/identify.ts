/** Verifies that the node is on the chain of the genesis file, before any of its data is trusted. */
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { GenesisBlock } from '#ethereum/chain/fork/genesis.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { ExecutionClient } from './client.ts'
import { fetchChainId, fetchGenesisHeader } from './fetch.ts'

/** The root of an empty trie. */
const EMPTY_ROOT = '0x56e81f171bcc55a6ff8345e692c0f86e5b48e01b996cadc001622fb5e363b421'

/**
 * Checks the node's chain ID and genesis block against `genesis`, and returns the node's block 0.
 *
 * @throws Fault master/foreign-client, and the errors of ExecutionClient.call
 */
export async function identify(
  client: ExecutionClient,
  genesis: GenesisBlock,
  { isDev }: { readonly isDev: boolean },
): Promise<Header> {
  const chainId = await fetchChainId(client)
  const baseHeader = await fetchGenesisHeader(client)

  if (chainId !== genesis.config.chainId || !matchesGenesis(baseHeader, genesis.header, isDev))
    throw new Fault(
      'master/foreign-client',
      `chain mismatch: the node is on chain ${chainId} with genesis ${baseHeader.hash}, but the genesis file is for chain ${genesis.config.chainId} with genesis ${genesis.header.hash}: pass the file that the node was started with`,
      {
        clientChainId: String(chainId),
        clientGenesis: baseHeader.hash,
        chainId: String(genesis.config.chainId),
        genesis: genesis.header.hash,
      },
    )

  // Prefer the file's header if the hashes are equal, because the node's header may not really hash to that
  // value.
  return baseHeader.hash === genesis.header.hash ? genesis.header : baseHeader
}

/**
 * Returns whether the node's block 0 matches the genesis file. anvil 1.7.1 puts the empty state root and
 * its own gas limit in block 0, although its state is the file's and block 1 has the correct root. Its block
 * 0 is accepted if the timestamp and base fee match.
 */
export function matchesGenesis(theirs: Header, ours: Header, isDev: boolean): boolean {
  if (theirs.hash === ours.hash) return true
  return (
    isDev &&
    toHex(theirs.stateRoot) === EMPTY_ROOT &&
    theirs.timestamp === ours.timestamp &&
    theirs.baseFeePerGas === ours.baseFeePerGas
  )
}
