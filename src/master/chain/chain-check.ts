/** Checks that the node is on the expected chain, and that a feed belongs to that chain. */
import { presetNameOf } from '#ethereum/chain/fork/presets.ts'
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { Fault } from '#base/lib/fault.ts'
import { matchesGenesis } from '#master/client/identify.ts'
import type { Generation } from '#cluster/feed/records/records.ts'

/** The chain that the option `--chain` names. */
export interface ExpectedChain {
  /** The option's value. */
  readonly name: string
  readonly chainId: bigint
  /** The hash of a public network's block 0, or the header from a genesis file. */
  readonly genesis?: string | Header
  /** The chain's config, if the option names a file. */
  readonly config?: ChainConfig
}

/**
 * Compares the node's chain ID and genesis block with those that `--chain` names.
 *
 * @throws Fault master/foreign-client on a mismatch
 */
export function checkExpectedChain(
  expected: ExpectedChain | undefined,
  client: { readonly chainId: bigint; readonly genesis: Header },
): void {
  if (expected === undefined) return

  const { name, chainId, genesis = client.genesis } = expected
  const hash = typeof genesis === 'string' ? genesis : genesis.hash
  // Be lenient as for anvil, a development node whose block 0 has an empty state root and its own gas limit.
  // The node has not been probed yet, so it may be anvil.
  const isSameGenesis =
    typeof genesis === 'string' ? hash === client.genesis.hash : matchesGenesis(client.genesis, genesis, true)
  if (chainId === client.chainId && isSameGenesis) return

  const actual = `${presetNameOf(client.genesis.hash) ?? 'another chain'} (chain ID ${client.chainId}, genesis ${client.genesis.hash})`
  throw new Fault(
    'master/foreign-client',
    `--chain ${name} expects chain ID ${chainId}${expected.genesis ? ` with genesis ${hash}` : ''}, but the node is on ${actual}: point --client at a node of that chain, or correct --chain`,
    { clientChainId: String(client.chainId), clientGenesis: client.genesis.hash, chainId: String(chainId) },
  )
}

/** The fields that identify the master's own chain. A missing state root is not compared. */
type OwnChain = Pick<Generation, 'chainId' | 'genesisHash'> & Partial<Pick<Generation, 'baseStateRoot'>>

/**
 * Compares the feed's chain ID, its genesis hash and the state root of the block at which it starts with the
 * master's own.
 *
 * @throws Fault master/foreign-generation on a mismatch
 */
export function checkSameChain(feed: Generation, own: OwnChain): void {
  for (const field of ['chainId', 'genesisHash', 'baseStateRoot'] as const) {
    if (own[field] === undefined || feed[field] === own[field]) continue
    throw foreignFeedFault(
      `the feed has ${field} ${feed[field]}, but this master's node has ${own[field]}: use a separate feed for each chain`,
      { field, feed: String(feed[field]), own: String(own[field]) },
    )
  }
}

/** Creates the fault for a feed that this master cannot continue with its node and options. */
export function foreignFeedFault(message: string, detail: Record<string, unknown>): Fault {
  return new Fault('master/foreign-generation', message, detail)
}
