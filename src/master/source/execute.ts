/**
 * The `execute` source: the master executes every block since genesis on its own store. A dev node can change
 * its state without a block. Once a block of a dev node fails on the local state, the master fetches the
 * state for each block from that node instead.
 */
import type { GenesisBlock } from '#chain/fork/genesis.ts'
import { refOf } from '#chain/block/frame.ts'
import type { Header } from '#chain/header/header.ts'
import { toHex } from '#lib/bytes.ts'
import type { Logger } from '#io/logger.ts'
import type { Generation } from '#feed/records/records.ts'
import { fetchBlock, fetchBlockToExecute } from '#master/client/fetch.ts'
import { executeComplete } from '#master/execute/messages.ts'
import { retryingClient } from '#master/client/retrying-client.ts'
import { identify } from '#master/client/identify.ts'
import { applyFromFeed } from '#master/feed/from-feed.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { ClientPeerOptions } from '#master/client/client-peer.ts'
import type { EngineClient } from '#master/client/engine-client.ts'
import { ProfileTracker } from '#master/profile/tracker.ts'
import { createChangeSources } from './change-sources.ts'
import { checkExpectedChain, checkSameChain, type ExpectedChain, foreignFeedFault } from './chain-check.ts'
import { rawOrJson } from './raw-or-json.ts'
import { rewindUnpublished } from './rewind-unpublished.ts'
import { withNetworkId } from './network-id.ts'
import type { RoundDeps } from './proofs/rounds.ts'
import { unprovenStrategy } from './proofs/unproven-strategy.ts'
import type { ChainSource, OpenFeed, Source } from './source.ts'
import { requireAgreement, type RulesTracker, trackRules } from './chain-config.ts'

/** Creates the source of a master that has its own store, initialised from `genesis`. */
export function executeSource(
  genesis: GenesisBlock,
  deps: Omit<RoundDeps, 'executor'> & {
    readonly expected?: ExpectedChain | undefined
    readonly peer?: ClientPeerOptions | undefined
    readonly engine?: EngineClient | undefined
    readonly trustRulesAt?: number | undefined
  },
): Source {
  return {
    async identify(connection) {
      const client = retryingClient(connection, deps.clock)
      const profile = await ProfileTracker.open(client, { ...deps, heavy: undefined })
      const { isDev } = profile.now()
      const baseHeader = await identify(client, genesis, { isDev })
      const { newFeed, accept } = feedFromGenesis(genesis, baseHeader, { isDev })
      const { chainId } = genesis.config
      checkExpectedChain(deps.expected, { chainId, genesis: baseHeader })
      const given = { source: '--genesis', config: genesis.config } as const
      const chain = { chainId, genesis: baseHeader, isDev, given }
      let opened: OpenFeed['readBack'] | undefined
      const trust = { trustRulesAt: deps.trustRulesAt, records: () => opened?.rulesRecords() }
      const rules = trackRules(client, { chain, feed: { ...given, base: baseHeader }, ...trust }, deps.log)
      await rules.refresh()
      return {
        chainId,
        profile,
        source: () => 'execute',
        async newFeed() {
          requireAgreement(rules.now())
          return withNetworkId(await newFeed(), client)
        },
        accept,
        rules: () => rules,
        async open({ identity, readBack }, executor) {
          opened = readBack
          await rules.refresh()
          return rewindUnpublished(
            await executor.request('open', { identity, baseHeader: baseHeader.rlp }),
            executor,
            readBack,
          )
        },
        ...(isDev
          ? localWithDevFallback(client, deps)
          : localStrategy(client, { profile, rules, log: deps.log })),
        changeSources: (signal) => createChangeSources(client, { ...deps, profile }, signal),
        applyFromFeed,
      }
    },
  }
}

type LocalStrategy = Pick<ChainSource, 'fetch' | 'execute'>

function localStrategy(
  client: ExecutionClient,
  {
    profile,
    rules,
    log,
  }: { readonly profile: ProfileTracker; readonly rules: RulesTracker; readonly log: Logger },
): LocalStrategy {
  const executeRawOrJson = rawOrJson(client, log)
  let lastTimestamp = 0
  return {
    async fetch(hash, known) {
      // A new head is later than the last block, so its rules need not wait until its timestamp is known.
      const [block] = await Promise.all([
        known ?? fetchBlockToExecute(client, hash, profile.now()),
        rules.refresh(lastTimestamp + 1),
      ])
      if (block === undefined) return undefined
      lastTimestamp = block.header.timestamp
      const now = await rules.refresh(lastTimestamp)
      return now.isChanged ? { block, chainConfig: now.text } : { block }
    },
    execute: async (fetched, executor) =>
      (await executeRawOrJson(fetched, (input) => executeComplete(input, executor))).outcome,
  }
}

function localWithDevFallback(client: ExecutionClient, deps: Omit<RoundDeps, 'executor'>): LocalStrategy {
  const fallback = unprovenStrategy(client, deps)
  let hasChanged = false
  return {
    async fetch(hash, known) {
      if (hasChanged) return fallback.fetch(hash, known)
      const block = known ?? (await fetchBlock(client, hash))
      return block && { block }
    },
    async execute(fetched, executor) {
      if (fetched.unprovenState !== undefined) return fallback.execute(fetched, executor)
      const outcome = await executeComplete(fetched, executor)
      if ('frame' in outcome) return outcome
      const { number, hash } = fetched.block.header
      const unproven = await fallback.fetch(hash)
      if (typeof unproven !== 'object') return outcome
      const again = await fallback.execute(unproven, executor)
      if (again === 'gap' || 'rejection' in again || hasChanged) return again
      hasChanged = true
      deps.log.warn(
        'dev node changed its state without a block; executing further blocks on the state that it reports',
        { block: number, field: outcome.rejection.field },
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
  genesis: GenesisBlock,
  baseHeader: Header,
  { isDev } = { isDev: false },
): Pick<ChainSource, 'newFeed' | 'accept'> {
  const own: Generation = {
    kind: 'generation',
    chainId: genesis.config.chainId,
    genesisHash: baseHeader.hash,
    generation: 1,
    base: refOf(baseHeader),
    baseHeader: baseHeader.rlp,
    baseStateRoot: toHex(genesis.header.stateRoot),
    settings: { agree: 1, ...(isDev && { allowRewind: true }) },
  }
  return {
    newFeed: async () => own,
    async accept(feed) {
      const { number } = feed.base
      if (feed.startBlock !== undefined)
        throw foreignFeedFault(
          `the feed starts at block ${number}, not at genesis: start this master without --genesis`,
          {
            base: number,
          },
        )
      checkSameChain(feed, own)
      if (feed.base.hash !== own.base.hash)
        throw foreignFeedFault('the feed does not start at genesis: start this master without --genesis', {
          base: number,
        })
    },
  }
}
