/**
 * The source of an attached master, which needs no store. For each block, the execution client supplies the
 * part of the parent state that the block reads, unless the master has filled a local store that can. Such a master
 * can start at any block whose state the client retains, and resumes at the end of the feed.
 */
import { type BlockHash, type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import { Fault } from '#lib/fault.ts'
import type { Generation } from '#feed/records/records.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { ClientPeerOptions } from '#master/client/client-peer.ts'
import { fetchChainId, fetchGenesisHeader, fetchHead, fetchRef } from '#master/client/fetch.ts'
import { retryingClient } from '#master/client/retrying-client.ts'
import type { ExecutorClient } from '#master/execute/messages.ts'
import { masterLimits } from '#master/limits.ts'
import { fetchRules, requireAgreement, type RulesTracker, trackRules } from './chain-config.ts'
import { createChangeSources, probeChangeSources } from './change-sources.ts'
import type { Candidate, ClientChain } from './choose-rules.ts'
import { chooseStrategy, noStateFault, type StrategyDeps } from './choose-strategy.ts'
import { LocalStore, type LocalStoreHost } from './local-store.ts'
import { preferLocalStore } from './local-strategy.ts'
import { lacksOnlyExecutionState } from '#master/profile/profile.ts'
import { ProfileTracker } from '#master/profile/tracker.ts'
import { StateRetention } from './state-retention.ts'
import { checkExpectedChain, checkSameChain, type ExpectedChain, foreignFeedFault } from './chain-check.ts'
import { newAttachedFeed } from './start-block.ts'
import { withNetworkId } from './network-id.ts'
import { type FetchReplicaState, withReplicaFallback } from './proofs/replica-state.ts'
import type { OpenFeed, Source, StateStrategy } from './source.ts'
import { assert } from '#lib/assert.ts'
import type { FeedRules } from '#chain/fork/announced-forks.ts'
import { configText, configUpTo } from '#chain/fork/later-forks.ts'
import { reportedSince } from '#chain/fork/reported-rules.ts'
import { initialConfig } from '#store/stored-config.ts'
import { headerFromRlp } from '#chain/header/header-rlp.ts'

/** Block hashes passed to the executor: as deep as the chain walker goes. */
const CHAIN_BLOCKS_MAX = masterLimits.reorgDepthMax.value
/** A client whose head has jumped this far from block 0 has synced an existing chain. */
const INITIAL_SYNC_BLOCKS_MIN = 100_000

/**
 * Creates the source of an attached master. It chooses a state strategy when it identifies the client. With
 * `local`, it prefers a local store. With `fetchReplicaState`, it fills gaps from a replica's state.
 */
export function statelessSource(
  deps: StrategyDeps & {
    readonly fetchReplicaState?: FetchReplicaState | undefined
    /** `waitMs` is how long a gap waits for the store. */
    readonly local?: { readonly host: LocalStoreHost; readonly waitMs: number } | undefined
    readonly expected?: ExpectedChain | undefined
    readonly peer?: ClientPeerOptions | undefined
    readonly trustRulesAt?: number | undefined
  },
): Source {
  const { clock, log, fetchReplicaState, local, expected } = deps
  const heavy = retryingClient(deps.heavy, clock)
  return {
    async identify(connection) {
      const client = retryingClient(connection, clock)
      const chainId = await fetchChainId(client)
      const genesis = await fetchGenesisHeader(client)
      checkExpectedChain(expected, { chainId, genesis })
      const store = local && new LocalStore(local.host, deps)
      const hasProvenStore = (): boolean => store?.isExpected() === true
      const profile = await ProfileTracker.open(client, { heavy, hasProvenStore, clock, log })
      const { isDev } = profile.now()
      const retention = new StateRetention(client, profile, clock)
      const sourceDeps = { ...deps, heavy, profile }
      if (lacksOnlyExecutionState(profile.now()) && !hasProvenStore()) {
        const found = await probeChangeSources(client, sourceDeps)
        if (found !== undefined && found.proving.length > 0) profile.observeChanges()
      }
      const mayHaveStore = local?.host.mayBeFilled === true
      const own = await chooseStrategy(client, { ...deps, heavy, profile, retention, mayHaveStore })
      let opened: OpenFeed | undefined
      const revision = (): number => opened?.readBack.trust().revision() ?? 0
      const orReplica = (inner: StateStrategy): StateStrategy =>
        fetchReplicaState ? withReplicaFallback(inner, { client, fetchReplicaState, revision, log }) : inner
      const hasFallback = (): boolean => profile.servesState()
      const storeDeps = store &&
        !isDev && { client, profile, store, hasFallback, clock, log, waitMs: local.waitMs }
      const strategy = storeDeps ? preferLocalStore(own, orReplica, storeDeps) : orReplica(own)
      const given = expected?.config && ({ source: '--chain', config: expected.config } as const)
      const chain = { chainId, genesis, genesisHash: genesis.hash, isDev, given }
      if (isDev) await fetchRules(client, chain) // fails before a feed is opened if there is no config at all
      let followed: RulesTracker | undefined
      const follow = (): RulesTracker => {
        assert(opened !== undefined, 'the feed is opened before the rules are tracked')
        const { readBack } = opened
        const trust = { trustRulesAt: deps.trustRulesAt, records: () => readBack.rulesRecords() }
        followed ??= trackRules(client, { chain, feed: feedRules(opened, genesis.hash), ...trust }, log)
        return followed
      }
      const rules = async (): Promise<string> => (await follow().refresh()).text
      return {
        chainId,
        profile,
        source: strategy.source,
        async newFeed(proposed) {
          // No store has the state of a new start block.
          if (!hasFallback() && !profile.servesChanges() && !profile.now().notReadyReason)
            throw noStateFault(profile.now())
          const first = { ...chain, ...(await firstRules(client, chain, followed)) }
          const feed = await newAttachedFeed(client, first, { log, heavy, profile, retention }, proposed)
          return withNetworkId(feed, client)
        },
        rules: follow,
        accept: (feed) => accept(feed, chain, client),
        open: async (feed, executor) => open((opened = feed), executor, await rules()),
        async fetch(hash, known) {
          if (!isDev && opened !== undefined && (await hasSyncedSinceGenesis(client, opened))) return 'gap'
          const [fetched, chainConfig] = await Promise.all([strategy.fetch(hash, known), rules()])
          return typeof fetched === 'object' ? { ...fetched, chainConfig } : fetched
        },
        execute: strategy.execute,
        changeSources: (signal) => createChangeSources(client, sourceDeps, signal),
        retention,
        async applyFromFeed(own, upTo, feed) {
          const further = feed.readBack.canonical().findLast(({ number }) => number <= upTo)
          if (further === undefined || further.number <= own.number) return own
          return open(feed, feed.executor, await rules(), upTo)
        },
        ...(storeDeps && { keepLocalStore: (given, signal) => store.run({ ...given, hasFallback }, signal) }),
      }
    },
  }
}

/**
 * Returns whether the feed is still at block 0, and the client has synced since. A new node does not report its
 * sync at first, so a feed may be created too early. That feed must skip ahead: an archive node would try to
 * build the witness of block 1, and some do so by reverting every newer block.
 */
async function hasSyncedSinceGenesis(client: ExecutionClient, { readBack }: OpenFeed): Promise<boolean> {
  if (readBack.heads()?.head.number !== 0) return false
  return ((await fetchRef(client, 'latest'))?.number ?? 0) >= INITIAL_SYNC_BLOCKS_MIN
}

/**
 * Returns the rules for the first record of a feed, or for a rebase if the master has a tracker.
 *
 * @throws Fault master/rules-mismatch
 */
async function firstRules(client: ExecutionClient, chain: ClientChain, tracker: RulesTracker | undefined) {
  const verdict = await (tracker?.refresh() ?? fetchRules(client, chain))
  const head = await fetchHead(client)
  if (head === undefined)
    throw new Fault('master/client-error', 'the execution client returned no latest block')
  if (tracker === undefined) requireAgreement(verdict)
  const { config } = verdict
  return { chainConfig: configText(configUpTo(config.json, head)), rulesSince: reportedSince(config) }
}

/** Returns the rules that the replicas of a feed start with. */
function feedRules({ readBack }: OpenFeed, genesisHash: BlockHash): FeedRules & Candidate {
  const { baseHeader, startBlock } = readBack.generation()?.body ?? readBack.base()
  assert(startBlock !== undefined, 'a stateless master accepts only a feed with a start block')
  const config = initialConfig({ genesisHash, chainConfig: startBlock.chainConfig })
  return { source: 'feed', config, base: headerFromRlp(baseHeader) }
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
  checkSameChain(feed, chain)
  const { base, startBlock } = feed
  if (startBlock === undefined)
    throw foreignFeedFault(
      "the feed starts at genesis: pass the chain's genesis file to this master (--genesis FILE)",
      {},
    )
  const own = await fetchRef(client, base.number)
  if (own === undefined || own.hash === base.hash) return
  throw foreignFeedFault(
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
  executor: ExecutorClient,
  chainConfig: string,
  upTo = Number.POSITIVE_INFINITY,
): Promise<BlockRef> {
  const chain = readBack.canonical().filter(({ number }) => number <= upTo)
  const { baseHeader } = readBack.base()
  return executor.request('open', {
    identity,
    baseHeader,
    statelessStart: { chainConfig, chain: chain.slice(-CHAIN_BLOCKS_MAX) },
  })
}
