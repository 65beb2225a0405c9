/**
 * The `execute` source: the master executes every block since genesis on its own store. A dev node can change
 * its state without a block. Once a block of a dev node fails on the local state, the master fetches the
 * state for each block from that node instead.
 */
import type { Genesis } from '#chain/fork/genesis.ts'
import { refOf } from '#chain/block/frame.ts'
import type { Header } from '#chain/header/header.ts'
import { toHex } from '#lib/bytes.ts'
import type { Generation } from '#feed/records/records.ts'
import { fetchBlock } from '#master/client/fetch.ts'
import { executeWhole } from '#master/execute/messages.ts'
import { identify } from '#master/client/identify.ts'
import { takeFromFeed } from '#master/feed/from-feed.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { isForDevelopment } from './dev-client.ts'
import { foreign, refuseOtherChain } from './foreign.ts'
import { lineUp } from './line-up.ts'
import { withNetworkId } from './network-id.ts'
import type { RoundParts } from './proofs/rounds.ts'
import { wordWay } from './proofs/word-way.ts'
import type { KnownChain, Source } from './source.ts'
import { type FollowedRules, followRules } from './chain-config.ts'

/** Creates the source of a master that has its own store, initialised from `genesis`. */
export function executeSource(genesis: Genesis, parts: Omit<RoundParts, 'executor'>): Source {
  return {
    async identify(client) {
      const { baseHeader, version } = await identify(client, genesis)
      const { newFeed, accept } = feedFromGenesis(genesis, baseHeader, version)
      const takes = isForDevelopment(version) ? 'nothing' : 'forks'
      const rules = followRules(client, { config: genesis.config, base: baseHeader, takes }, parts.log)
      await rules.refresh()
      return {
        ...{ chainId: genesis.config.chainId, version, source: 'execute' },
        newFeed: async () => withNetworkId(await newFeed(), client),
        accept,
        rules: () => rules,
        async open({ identity, readBack }, executor) {
          return lineUp(
            await executor.ask('open', { identity, baseHeader: baseHeader.rlp }),
            executor,
            readBack,
          )
        },
        ...(isForDevelopment(version) ? ownOrTold(client, parts) : ownWay(client, rules)),
        takeFromFeed,
      }
    },
  }
}

type OwnWay = Pick<KnownChain, 'fetch' | 'execute'>

function ownWay(client: ExecutionClient, rules?: FollowedRules): OwnWay {
  return {
    async fetch(hash) {
      const block = await fetchBlock(client, hash)
      const now = rules?.now()
      return block && (now?.isChanged ? { block, chainConfig: now.text } : { block })
    },
    execute: executeWhole,
  }
}

function ownOrTold(client: ExecutionClient, parts: Omit<RoundParts, 'executor'>): OwnWay {
  const own = ownWay(client)
  const word = wordWay(client, parts)
  let hasChanged = false
  return {
    fetch: (hash) => (hasChanged ? word : own).fetch(hash),
    async execute(fetched, executor) {
      if (fetched.told !== undefined) return word.execute(fetched, executor)
      const outcome = await own.execute({ ...fetched, mayBeTold: true }, executor)
      if (outcome === 'gap' || 'frame' in outcome) return outcome
      const { number, hash } = fetched.block.header
      const told = await word.fetch(hash)
      if (typeof told !== 'object') return outcome
      const again = await word.execute(told, executor)
      if (again === 'gap' || 'refusal' in again || hasChanged) return again
      hasChanged = true
      parts.log.warn(
        'dev node changed its state without a block; executing further blocks on the state that it reports',
        { block: number, field: outcome.refusal.field },
      )
      return again
    },
  }
}

/**
 * Returns the functions that create and accept a feed that starts at genesis.
 *
 * @param baseHeader the client's block 0, which may differ from the file's (see `identify`)
 */
export function feedFromGenesis(
  genesis: Genesis,
  baseHeader: Header,
  version = '',
): Pick<KnownChain, 'newFeed' | 'accept'> {
  const own: Generation = {
    kind: 'generation',
    chainId: genesis.config.chainId,
    genesisHash: baseHeader.hash,
    generation: 1,
    base: refOf(baseHeader),
    baseHeader: baseHeader.rlp,
    baseStateRoot: toHex(genesis.header.stateRoot),
    settings: { agree: 1, ...(isForDevelopment(version) && { goesBack: true }) },
  }
  return {
    newFeed: async () => own,
    async accept(feed) {
      const { number } = feed.base
      if (feed.living !== undefined)
        throw foreign(
          `the feed starts at block ${number}, not at genesis: start this master without --genesis`,
          {
            base: number,
          },
        )
      refuseOtherChain(feed, own)
      if (feed.base.hash !== own.base.hash)
        throw foreign('the feed does not start at genesis: start this master without --genesis', {
          base: number,
        })
    },
  }
}
