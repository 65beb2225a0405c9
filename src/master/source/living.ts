/**
 * The source of a stateless master, which has no store. For each block, the execution client supplies the
 * part of the parent state that the block reads. Such a master can start at any block whose state the client
 * retains, and resumes at the end of the feed.
 */
import { type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import { Fault } from '#lib/fault.ts'
import type { Generation } from '#feed/records/records.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchGenesisHeader, fetchHead, fetchRef } from '#master/client/fetch.ts'
import type { ExecutorDoor } from '#master/execute/messages.ts'
import { masterLimits } from '#master/limits.ts'
import { fetchChainConfig, type FollowedRules, followRules } from './chain-config.ts'
import { chooseWay, type WayParts } from './choose-way.ts'
import { isForDevelopment } from './dev-client.ts'
import { foreign, refuseOtherChain } from './foreign.ts'
import { newLivingFeed } from './living-base.ts'
import { withNetworkId } from './network-id.ts'
import { type AskReplicas, fillingGaps } from './proofs/replica-state.ts'
import type { OpenFeed, Source } from './source.ts'
import { assert } from '#lib/assert.ts'
import { parseConfigText } from '#chain/fork/genesis-file.ts'
import { configText, describeFork, configUpTo } from '#chain/fork/later-forks.ts'
import { type ChainConfig, hasReached } from '#chain/fork/rules.ts'
import { headerFromRlp } from '#chain/header/header-rlp.ts'

/** Block hashes passed to the executor: as deep as the chain walker goes. */
const CHAIN_BLOCKS_MAX = masterLimits.reorgDepthMax.value

/**
 * Creates the source of a master without a store. It chooses a state strategy when it identifies the client.
 * With `fetchReplicaState`, it fills gaps from a replica's state.
 */
export function livingSource(parts: WayParts & { readonly askReplicas?: AskReplicas | undefined }): Source {
  const { log, askReplicas } = parts
  return {
    async identify(client) {
      const chainId = BigInt(String(await client.call('eth_chainId', [])))
      const version = String(await client.call('web3_clientVersion', []))
      const genesisHash = (await fetchGenesisHeader(client)).hash
      const isDev = isForDevelopment(version)
      const own = await chooseWay(client, parts, isDev)
      let opened: OpenFeed | undefined
      const revision = (): number => opened?.readBack.trust().revision() ?? 0
      const way = askReplicas === undefined ? own : fillingGaps(own, { client, askReplicas, revision, log })
      const chain = { chainId, genesisHash, isDev }
      const said = await fetchChainConfig(client, chain)
      let followed: FollowedRules | undefined
      const follow = (): FollowedRules => {
        assert(opened !== undefined, 'the feed is opened before the rules are tracked')
        followed ??= followRules(client, startOf(opened, said, isDev), log)
        return followed
      }
      const rules = async (): Promise<string> => (await follow().refresh()).text
      return {
        ...{ chainId, version, source: way.source },
        newFeed: async (proposed) =>
          withNetworkId(
            await newLivingFeed(
              client,
              { ...chain, chainConfig: await firstConfig(client, chain) },
              log,
              proposed,
            ),
            client,
          ),
        rules: follow,
        accept: (feed) => accept(feed, chain, client),
        open: async (feed, executor) => open((opened = feed), executor, await rules()),
        async fetch(hash) {
          const [fetched, chainConfig] = await Promise.all([way.fetch(hash), rules()])
          return typeof fetched === 'object' ? { ...fetched, chainConfig } : fetched
        },
        execute: way.execute,
        async takeFromFeed(own, upTo, feed) {
          const further = feed.readBack.canonical().findLast(({ number }) => number <= upTo)
          if (further === undefined || further.number <= own.number) return own
          return open(feed, feed.executor, await rules(), upTo)
        },
      }
    },
  }
}

/**
 * Returns the chain config for a new feed, as JSON.
 *
 * @throws Fault chain/unsupported-rules if the client is past a fork that this release does not support
 */
async function firstConfig(
  client: ExecutionClient,
  chain: Parameters<typeof fetchChainConfig>[1],
): Promise<string> {
  const [config, head] = await Promise.all([fetchChainConfig(client, chain), fetchHead(client)])
  if (head === undefined)
    throw new Fault('master/client-error', 'the execution client returned no latest block')
  const passed = config.unknownForks.find((fork) => hasReached(head, fork))
  if (passed === undefined) return configText(configUpTo(config.json, head))
  throw new Fault(
    'chain/unsupported-rules',
    `the chain is past a fork that this release does not support (${describeFork(passed)}): upgrade drover`,
    { key: passed.key },
  )
}

/**
 * Returns the initial state of the rules tracker.
 *
 * @param clientConfig the config at this master's startup. One from `eth_config` is wrong for blocks before
 *   the current fork.
 */
function startOf({ readBack }: OpenFeed, said: ChainConfig, isDev: boolean) {
  const { baseHeader, living } = readBack.generation()?.body ?? readBack.base()
  const config = 'reportedSince' in said.json && living && !isDev ? parseConfigText(living.chainConfig) : said
  return { config, base: headerFromRlp(baseHeader), takes: isDev ? 'nothing' : 'config' } as const
}

/**
 * Checks that the feed is attached, and that its start block is on the client's chain.
 *
 * @throws Fault master/foreign-generation, and the errors of ExecutionClient.request
 */
async function accept(
  feed: Generation,
  chain: Pick<Generation, 'chainId' | 'genesisHash'>,
  client: ExecutionClient,
): Promise<void> {
  refuseOtherChain(feed, chain)
  const { base, living } = feed
  if (living === undefined)
    throw foreign(
      "the feed starts at genesis: pass the chain's genesis file to this master (--genesis FILE)",
      {},
    )
  const own = await fetchRef(client, base.number)
  if (own === undefined || own.hash === base.hash) return
  throw foreign(
    `the feed starts at block ${describeBlock(base)}, but the execution client has ${own.hash} at that height: it is on another branch`,
    { base: base.hash, own: own.hash },
  )
}

/**
 * Opens the executor at the newest block of the cluster's chain, at most at `upTo`. It passes the client's
 * current config, because the one on the feed is as old as the feed and may lack a later fork.
 */
function open(
  { identity, readBack }: OpenFeed,
  executor: ExecutorDoor,
  chainConfig: string,
  upTo = Number.POSITIVE_INFINITY,
): Promise<BlockRef> {
  const chain = readBack.canonical().filter(({ number }) => number <= upTo)
  const { baseHeader } = readBack.base()
  return executor.ask('open', {
    identity,
    baseHeader,
    living: { chainConfig, chain: chain.slice(-CHAIN_BLOCKS_MAX) },
  })
}
