/**
 * Creates and checks a feed that starts at genesis. Such a feed does not carry the chain's first state, so
 * every member needs the genesis file.
 */
import type { GenesisBlock } from '#ethereum/chain/fork/genesis.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { Generation } from '#cluster/feed/records/records.ts'
import { checkSameChain, foreignFeedFault } from './chain-check.ts'

/**
 * Builds the generation record of a feed that starts at genesis. That is the feed's first record, which names
 * its chain.
 *
 * @param baseHeader the node's block 0, which may differ from the file's: anvil's has an empty state root
 * @param isDev true for a development node, which may move its head back to an ancestor
 */
export function genesisFeed(genesis: GenesisBlock, baseHeader: Header, isDev = false): Generation {
  return {
    kind: 'generation',
    chainId: genesis.config.chainId,
    genesisHash: baseHeader.hash,
    generation: 1,
    base: refOf(baseHeader),
    baseHeader: baseHeader.rlp,
    baseStateRoot: toHex(genesis.header.stateRoot),
    settings: isDev ? { allowRewind: true } : {},
  }
}

/**
 * Checks that a feed starts at the same genesis as `own`.
 *
 * @throws Fault master/foreign-generation
 */
export async function acceptGenesisFeed(feed: Generation, own: Generation): Promise<void> {
  // Only a feed that does not start at genesis has a `startBlock`. `base` is the block before a feed's first frame.
  if (feed.startBlock === undefined) {
    checkSameChain(feed, own)
    if (feed.base.hash === own.base.hash) return
  }

  const base = feed.base.number
  const message = `the feed starts at block ${base}, not at genesis: start this master without --genesis`
  throw foreignFeedFault(message, { base })
}
