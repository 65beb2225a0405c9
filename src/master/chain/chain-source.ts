/**
 * Binds a master to its node's chain: identifies the chain, creates or accepts a feed for it, tracks its
 * rules, and creates its *provers*, the alternative ways to turn a block into a verified frame. A master
 * keeps no chain of its own, and always resumes at the end of the feed.
 *
 * A feed begins with a *generation record*, which names its chain and its start block. A *rebase* is a later
 * record that skips a gap by naming a newer start block. The *executor* is the master's thread that executes
 * blocks, and a *dev node* is a node for local development, such as anvil.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Generation } from '#cluster/feed/records/records.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { identify } from '#master/client/identify.ts'
import { fetchChainId, fetchGenesisHeader, fetchHead, fetchRef } from '#master/client/fetch.ts'
import { retryingClient } from '#master/client/retrying-client.ts'
import type { ExecutorClient } from '#master/execute/messages.ts'
import { fetchRules, requireAgreement, type RulesTracker, trackRules } from '#master/rules/chain-config.ts'
import { RulesCheck } from '#master/rules/rules-check.ts'
import { probeChangeSources } from '#master/prove/change-sources.ts'
import type { Candidate, ClientChain } from '#master/rules/choose-rules.ts'
import { acceptGenesisFeed, genesisFeed } from './genesis-feed.ts'
import { LocalStore, type LocalStoreHost } from '#master/prove/local-store.ts'
import type { ProvingChain } from '#master/prove/block-prover.ts'
import type { Prover } from '#master/prove/prover.ts'
import { createProvers, noStateFault, type ProverDeps } from '#master/prove/provers.ts'
import { canStart, lacksOnlyExecutionState, lacksRecentBlocks } from '#master/profile/profile.ts'
import { ProfileTracker } from '#master/profile/tracker.ts'
import { StateRetention } from '#master/prove/state-retention.ts'
import { createTrials } from '#master/prove/trial.ts'
import { checkExpectedChain, checkSameChain, type ExpectedChain, foreignFeedFault } from './chain-check.ts'
import { newAttachedFeed } from './start-block.ts'
import { withNetworkId } from './network-id.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import { assert } from '#base/lib/assert.ts'
import type { FeedRules } from '#ethereum/chain/fork/announced-forks.ts'
import { configText, configUpTo } from '#ethereum/chain/fork/later-forks.ts'
import { reportedSince } from '#ethereum/chain/fork/reported-rules.ts'
import { initialConfig } from '#store/stored-config.ts'
import { headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import { ClientPeer } from '#master/client/client-peer.ts'
import { HealingFirst, type ReadReplicaTrie } from '#master/prove/proofs/healing-first.ts'

/** A node whose head has jumped this far from block 0 has synced an existing chain. */
const INITIAL_SYNC_BLOCKS_MIN = 100_000
/**
 * A block that is more than this far below the node's head is proven only on the local store. Its witness
 * could overload the node, because some archive nodes build it by reverting every newer block.
 */
const OLD_BLOCK_DEPTH = 1_024

/** The chain of a master's node, with all that the master needs to create, join and continue a feed for it. */
export interface ChainSource extends ProvingChain {
  readonly chainId: bigint
  /** The connection to the node's P2P port. */
  readonly peer: Pick<ClientPeer, 'request'>
  /** Reads the state trie of a replica, to heal a gap. */
  readonly readReplicaTrie: ReadReplicaTrie | undefined
  readonly healingFirst?: Pick<HealingFirst, 'giveUp'>
  /**
   * Builds the generation record of a new feed. A rebase after a gap also takes its start block from this
   * record.
   *
   * @param options.executor used to check that the start block's child can be proven
   * @param options.occasion `gap` if the record is needed for a rebase
   * @throws the errors of ExecutionClient.call
   */
  newFeed(options?: { readonly executor: ExecutorClient; readonly occasion?: 'gap' }): Promise<Generation>
  /**
   * Checks that this master can continue a feed that another master or an earlier run created.
   *
   * @throws Fault master/foreign-generation, and the errors of ExecutionClient.call
   */
  accept(feed: Generation): Promise<void>
  /**
   * Opens or reopens the executor at the newest block of the cluster's chain whose number is at most `upTo`,
   * and returns that block.
   *
   * @throws the errors of ExecutionClient.request
   */
  open(readBack: ReadBack, executor: ExecutorClient, upTo?: number): Promise<BlockRef>
}

export interface ChainDeps extends Omit<ProverDeps, 'profile' | 'retention' | 'store' | 'isFarBehind'> {
  /**
   * What runs the local store (`host`), and how long a gap waits for that store to become ready. Undefined if
   * the master has none.
   */
  readonly local?: { readonly host: LocalStoreHost; readonly waitMs: number } | undefined
  readonly readReplicaTrie?: ReadReplicaTrie | undefined
  /** The chain that `--chain` names. */
  readonly expected?: ExpectedChain | undefined
  /**
   * The value of `--trust-rules-at`: the block from which the operator declares the chain's rules trusted.
   */
  readonly trustRulesAt?: number | undefined
  /**
   * Set if this master has joined a feed before. It then starts even if it has no source of state, so that it can
   * forward calls.
   */
  readonly isMember?: boolean
}

/**
 * Identifies a node's chain, and checks that this master can follow it.
 *
 * @param signal closes the connection to the node's P2P port
 * @throws Fault master/foreign-client, master/no-state, master/no-chain-config, and the errors of ExecutionClient.call
 */
export async function identifyChain(
  connection: ExecutionClient,
  given: ChainDeps,
  signal: AbortSignal,
): Promise<ChainSource> {
  const { clock, log, local, genesis, trustRulesAt } = given
  const client = retryingClient(connection, clock)
  const { chain, deps } = await examine(client, given)
  const { profile, retention, store } = deps
  const fromGenesis = genesis && genesisFeed(genesis, chain.genesis, chain.isDev)

  // These two are set by the first call of `open`.
  let feed: ReadBack | undefined
  let tracker: RulesTracker | undefined

  const feedHead = (): number => feed?.heads()?.head.number ?? 0
  const lag = async (): Promise<number> => ((await fetchRef(client, 'latest'))?.number ?? 0) - feedHead()

  // With a genesis file, the local store can prove blocks from block 0 on. Leave the blocks far below the
  // node's head to it (see `OLD_BLOCK_DEPTH`).
  const startsOnStore = genesis !== undefined && store !== undefined && !chain.isDev
  const isFarBehind = (): boolean => startsOnStore && profile.now().head - feedHead() > OLD_BLOCK_DEPTH

  const sharedPeer = new ClientPeer(client, deps, signal)
  const healingFirst = new HealingFirst(given.readReplicaTrie)
  const provers = await createProvers(client, { ...deps, isFarBehind, sharedPeer, healingFirst }, signal)

  // Only an attached feed can skip blocks, and a dev node never prunes the state of any.
  const maySkip = genesis === undefined && !chain.isDev
  return {
    chainId: chain.chainId,
    profile,
    store,
    isFarBehind,
    prefetcher: given.prefetcher,
    workers: given.workers,
    peer: sharedPeer,
    readReplicaTrie: given.readReplicaTrie,
    healingFirst,
    storeWaitMs: maySkip && local ? local.waitMs : Number.POSITIVE_INFINITY,
    retention: maySkip ? retention : undefined,
    provers: () => provers.filter((prover) => prover.isOffered?.() !== false) as [Prover, ...Prover[]],

    async newFeed(options) {
      if (fromGenesis !== undefined) return withNetworkId(fromGenesis, client)

      // Require a node that supplies either the state to execute blocks on or their state changes, because no
      // local store has the state of a new start block. `newAttachedFeed` reports a node that is not ready
      // yet.
      if (!profile.servesState() && !profile.servesChanges() && !profile.now().notReadyReason)
        throw noStateFault(profile.now())

      const { rules, chainConfig, rulesSince } = await firstRules(client, chain, tracker)
      const attached = { ...chain, chainConfig, rulesSince }
      const trialDeps = options && {
        ...deps,
        sharedPeer,
        chain,
        feed: rules,
        executor: options.executor,
        signal,
      }
      const startDeps = { profile, retention, log, tryBlock: trialDeps && createTrials(client, trialDeps) }
      return withNetworkId(await newAttachedFeed(client, attached, startDeps, options?.occasion), client)
    },

    accept: (found) => (fromGenesis ? acceptGenesisFeed(found, fromGenesis) : accept(found, chain, client)),

    async open(readBack, executor, upTo = Number.POSITIVE_INFINITY) {
      feed = readBack
      const records = () => readBack.rulesRecords()
      tracker ??= trackRules(
        client,
        {
          chain,
          feed: feedRules(readBack, chain),
          trustRulesAt,
          check: new RulesCheck(client, chain),
          records,
        },
        log,
      )

      // Use the node's current config, because the one on the feed is as old as the feed and may lack a later fork.
      const { text: chainConfig } = await tracker.refresh()
      const blocks = readBack.canonical().filter(({ number }) => number <= upTo)
      return executor.request('open', { chainConfig, chain: blocks })
    },

    rules() {
      assert(tracker !== undefined, 'the feed is opened before the rules are tracked')
      return tracker
    },

    wasCreatedTooEarly: async () => maySkip && feedHead() === 0 && (await lag()) >= INITIAL_SYNC_BLOCKS_MIN,
  }
}

/** Probes a node, and returns its chain with the dependencies of its provers. Throws like `identifyChain`. */
async function examine(client: ExecutionClient, given: ChainDeps) {
  const { clock, local, expected, genesis: file } = given
  const heavy = retryingClient(given.heavy, clock)

  const chainId = await fetchChainId(client)
  const reported = await fetchGenesisHeader(client)
  checkExpectedChain(expected, { chainId, genesis: reported })

  // Create the local store and the node's profile. Each refers to the other, so they are linked through functions.
  const nodeServesState = (): boolean => profile.servesState()
  const store =
    local && new LocalStore(local.host, { ...given, nodeServesState, isFromGenesis: file !== undefined })
  const hasProvenStore = (): boolean => store?.isExpected() === true
  const profile = await ProfileTracker.open(client, { ...given, heavy, hasProvenStore })

  const { isDev } = profile.now()
  const genesis = file ? await identify(client, file, { isDev }) : reported
  const retention = new StateRetention(client, profile, clock)
  // Do without a store for a dev node, unless there is a genesis file, because only that file can fill the
  // store with a dev node's first state.
  const deps = { ...given, heavy, profile, retention, store: isDev && !file ? undefined : store }

  // If there is no state to execute blocks on, check whether the node can supply their state changes instead.
  if (lacksOnlyExecutionState(profile.now()) && !hasProvenStore()) {
    const found = await probeChangeSources(client, deps)
    if (found !== undefined && found.proving.length > 0) profile.observeChanges()
  }
  if (!mayStart(profile, given)) throw noStateFault(profile.now())

  const config = (file ?? expected)?.config
  const candidate = config && ({ source: file ? '--genesis' : '--chain', config } as const)
  const chain = { chainId, genesis, genesisHash: genesis.hash, isDev, given: candidate }

  // Fail now, before a feed is opened, if no chain config can be found for a dev node.
  if (isDev) await fetchRules(client, chain)
  return { chain, deps }
}

/**
 * Returns whether the master may start beside this node. It may if the node offers a way to prove blocks, or
 * if a genesis file fills the local store. Otherwise the node must be ready (not syncing), and the master
 * must either have joined a feed before, or be able to get a local store and recent blocks.
 */
function mayStart(tracker: ProfileTracker, { genesis, local, isMember = false }: ChainDeps): boolean {
  const profile = tracker.now()
  if (profile.isDev || canStart(profile) || tracker.servesChanges() || (genesis && local)) return true

  const mayHaveStore = local?.host.mayBeFilled === true && !lacksRecentBlocks(profile)
  return profile.notReadyReason === undefined && (isMember || mayHaveStore)
}

/**
 * Returns the rules for the generation record of a new feed, or for a rebase. In the latter case the feed has
 * been opened, and the rules come from its `tracker`.
 *
 * @throws Fault master/rules-mismatch
 */
async function firstRules(client: ExecutionClient, chain: ClientChain, tracker: RulesTracker | undefined) {
  const rules = await (tracker?.refresh() ?? fetchRules(client, chain))
  const head = await fetchHead(client)
  if (head === undefined) throw new Fault('master/client-error', 'the node returned no latest block')
  if (tracker === undefined) requireAgreement(rules)

  const { config } = rules
  return {
    rules: { ...rules, base: head },
    chainConfig: configText(configUpTo(config.json, head)),
    rulesSince: reportedSince(config),
  }
}

/**
 * Returns the rules that the replicas of a feed start with, and the header of its first block (`base`). An
 * attached feed carries its chain config. For a feed from genesis, it is the one that the operator has
 * `given`.
 */
function feedRules(readBack: ReadBack, { genesis, given }: ClientChain): FeedRules & Candidate {
  const { baseHeader, startBlock } = readBack.generation()?.body ?? readBack.base()
  const base = headerFromRlp(baseHeader)
  if (startBlock === undefined) return { ...(given as Candidate), base }

  const config = initialConfig({ genesisHash: genesis.hash, chainConfig: startBlock.chainConfig })
  return { source: 'feed', config, base }
}

/**
 * Checks that the feed is attached, and that its start block is on the node's chain.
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
    `the feed starts at block ${describeBlock(base)}, but the node has ${own.hash} at that height: it is on another branch`,
    { base: base.hash, own: own.hash },
  )
}
