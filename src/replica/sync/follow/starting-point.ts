/**
 * Determines where a replica starts applying the feed. An empty store is initialised from the feed's first
 * record, the *generation record*, at the given genesis or at the start block that the record names. An
 * existing store is validated against its feed, and the fork-choice state is restored at the stored position.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { toBlockHash } from '#ethereum/chain/codec/rlp-fields.ts'
import { type GenesisBlock, type GenesisSource, loadGenesis } from '#ethereum/chain/fork/genesis.ts'
import { headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import { Lookup } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assert, assertStored } from '#base/lib/assert.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { createFeedMachine, type FeedMachine, restoreFeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import type { Generation } from '#cluster/feed/records/records.ts'
import { canonicalRetainedFrom } from '#cluster/feed/fork-choice/tree.ts'
import type { FetchJoinPoint, JoinPoint } from '#store/base-state/join-point.ts'
import type { Heads } from '#store/identity.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView, type Store } from '#store/store.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { decodeFeedProgress, encodeFeedProgress } from '#store/progress/feed-progress.ts'
import { SideChainStore } from '#replica/sync/side-chain/side-chain-store.ts'
import { commonAncestorNumber, readPlan, type CommitPlan } from '#store/progress/commit-plan.ts'
import { traceFormatField } from '#ethereum/chain/trace-format.ts'
import { hasLost } from '#cluster/feed/codec/truncation.ts'

/** The state of the store when it starts to apply the feed. */
export interface StartingPoint {
  /** Fork choice, restored at `position`. */
  readonly machine: FeedMachine
  /** The frames that have arrived on the feed, but are incomplete or not canonical. */
  readonly sideChain: SideChainStore
  /** The next feed position to read. */
  readonly position: number
  /** The position of the last record that moved the head or finality. */
  readonly decidedAt: number
  /** The sequence number of the store's last commit. */
  readonly sequence: number
  readonly heads: Heads
  /** The oldest block to which the store can be undone. */
  readonly historyFrom: number
  /** The last block whose logs are in the index. */
  readonly indexed: number
  /** The blocks to undo and apply in an unfinished head change that takes several transactions. */
  readonly plan?: CommitPlan | undefined
}

/**
 * Initialises the store if it is empty, checks that it belongs to this feed, and returns its starting point.
 * If the feed is still empty, waits for its first record.
 *
 * @throws Fault replica/foreign-genesis, feed/replaced, feed/too-old, feed/foreign, store/foreign
 */
export async function prepareStore(
  store: Store,
  genesis: GenesisSource | undefined,
  log: RecordLog,
  signal: AbortSignal,
): Promise<StartingPoint> {
  // Complete any pending restart of the store at a newer block, because it must not be used before that.
  store.finishRestart()

  // Check for the fork-choice state too, because a kill may have come between creating the store and writing
  // that state.
  if (store.identity() === undefined || !hasFeedState(store))
    await initialiseFromFeed(store, genesis, log, signal)

  await matchFeed(store, genesis, log)
  return readStartingPoint(store)
}

/**
 * Initialises a store at another member's join point if the feed has been trimmed past the store's position.
 * An untrimmed feed is read from its start instead, because that also yields all blocks. A store that belongs
 * to another feed, or that began with the full state, is left unchanged.
 *
 * @throws Fault state-sync/no-source, feed/foreign
 */
export async function joinTrimmedFeed(
  store: Store,
  { feed, fetch }: { readonly feed: RecordLog; readonly fetch: FetchJoinPoint },
  signal: AbortSignal,
): Promise<void> {
  const identity = store.identity()
  if (identity && (identity.feed !== (await feed.identity()) || !store.hasPartialState())) return

  const { first } = await feed.bounds()
  const position = identity ? withView(store, (storeView) => storeView.position) : 0
  if (first <= position) return

  const point = await fetch(first, signal)
  await requireFeed(point, feed)
  store.initialise(point.identity, point)
}

/** Checks that a join point is on this feed. @throws Fault feed/foreign */
export async function requireFeed({ identity }: JoinPoint, feed: RecordLog): Promise<void> {
  if (identity.feed !== (await feed.identity()))
    throw new Fault(
      'feed/foreign',
      'the replica at --state-from follows a different feed: check both addresses',
    )
}

/** Reads the starting point from an initialised store, without checking it against the feed. */
export function readStartingPoint(store: Store): StartingPoint {
  return withView(store, restore)
}

function hasFeedState(store: Store): boolean {
  return withView(store, (storeView) => storeView.machine() !== undefined)
}

/** Waits for the feed's first record, which is its generation record, and initialises the store from it. */
async function initialiseFromFeed(
  store: Store,
  genesis: GenesisSource | undefined,
  log: RecordLog,
  signal: AbortSignal,
): Promise<void> {
  const { first } = await log.bounds()
  if (first > 0) {
    throw new Fault(
      'feed/too-old',
      `store is empty and the feed has been trimmed to position ${first}. Start with --snapshots or, on an attached feed, name a replica with the full state (--state-from)`,
      { first },
    )
  }

  for await (const records of log.tail(0, signal)) {
    const [beginning] = records
    assert(beginning !== undefined, 'tail yields non-empty batches')

    const machine = createFeedMachine()
    const [effect] = machine.step(0, decodeRecord(beginning.bytes))
    assert(effect?.kind === 'adopted', 'the first record of a feed is adopted')

    const { generation, cluster } = effect
    initialise(store, { generation, genesis, cluster, feed: await log.identity() })

    const lastDigest = keccak256(beginning.bytes)
    const state = encodeFeedProgress({ decidedAt: 0, lastDigest, machine: machine.encode() })
    const heads = machine.heads()
    assert(heads !== undefined, 'a feed has heads after its generation record')
    store.commit((writer) => {
      writer.setFinality({ safe: heads.safe, finalized: heads.finalized, verified: heads.head })
      writer.setMachine(1, state)
    })
    return
  }
  signal.throwIfAborted()
}

/** Creates the store at the start block of an attached feed, or else with the state from the genesis file. */
function initialise(
  store: Store,
  {
    generation,
    genesis,
    cluster,
    feed,
  }: {
    readonly generation: Generation
    readonly genesis: GenesisSource | undefined
    readonly cluster: string
    readonly feed: string
  },
): void {
  const { chainId, base, startBlock, networkId } = generation
  const header = headerFromRlp(generation.baseHeader)
  const identity = {
    cluster,
    chainId,
    generation: generation.generation,
    feed,
    ...(networkId !== undefined && { networkId: String(networkId) }),
    ...traceFormatField(generation.settings.traceFormat),
  }

  if (startBlock !== undefined) {
    const { chainConfig, hashesBelow } = startBlock
    const { genesisHash } = generation
    return store.initialise({ ...identity, genesisHash, chainConfig }, { header, hashesBelow })
  }

  if (genesis === undefined)
    throw new Fault(
      'replica/genesis-needed',
      `feed starts at the genesis of chain ${chainId} but does not contain its state: pass the genesis file that the masters use (--genesis)`,
      { chainId: String(chainId) },
    )

  const loaded = loadGenesis(genesis)
  matchGenesis(generation, loaded)
  store.initialise({ ...identity, genesisHash: base.hash }, { ...loaded, header })
}

/** Checks that the genesis file has the feed's chain ID and state root. */
function matchGenesis(generation: Generation, genesis: GenesisBlock): void {
  const root = toHex(genesis.header.stateRoot)
  if (generation.chainId === genesis.config.chainId && generation.baseStateRoot === root) return

  throw new Fault(
    'replica/foreign-genesis',
    `feed has chain ID ${generation.chainId} and genesis state root ${generation.baseStateRoot}, but the genesis file has chain ID ${genesis.config.chainId} and root ${root}. Pass the file that the masters use`,
    { feedChainId: String(generation.chainId), fileChainId: String(genesis.config.chainId) },
  )
}

/**
 * Checks that the store was created from this feed and that the feed is not trimmed past it.
 * @throws Fault replica/foreign-genesis, feed/replaced, feed/too-old
 */
export async function matchFeed(
  store: Store,
  genesis: GenesisSource | undefined,
  log: RecordLog,
): Promise<void> {
  const identity = store.identity()
  assert(identity !== undefined, 'the store is initialised')
  if (genesis !== undefined && identity.chainId !== genesis.config.chainId) {
    throw new Fault(
      'replica/foreign-genesis',
      `store has chain ID ${identity.chainId}, but the genesis file has chain ID ${genesis.config.chainId}: use a matching store and genesis file`,
    )
  }

  const position = withView(store, (storeView) => storeView.position)
  const feed = await log.identity()
  const { first, next } = await log.bounds()
  if (first > position && feed === identity.feed) {
    throw new Fault(
      'feed/too-old',
      `store is at feed position ${position}, but the feed has been trimmed to ${first}: delete the store's directory and start from a newer copy, or start with --snapshots`,
      { first, position },
    )
  }

  if (feed === identity.feed) return
  throw new Fault(
    'feed/replaced',
    `store was created from a different feed (${identity.feed}, read to position ${position}): check --feed. If it is correct, delete the store's directory to resync`,
    { feed, next, position },
  )
}

/** Returns true if the feed has lost the last record that an initialised store has applied. */
export function isAheadOfFeed(store: Store, log: RecordLog): Promise<boolean> {
  const last = withView(store, (storeView) => ({
    position: storeView.position - 1,
    digest: toHex(decodeFeedProgress(storeView.machine() as Uint8Array).lastDigest),
  }))
  return hasLost(log, last)
}

/** Restores fork choice and the side-chain store from a view. */
function restore(storeView: StoreView): StartingPoint {
  const stored = storeView.machine()
  assertStored(stored !== undefined, 'an initialised store has fork-choice state')
  const { decidedAt, machine: bytes } = decodeFeedProgress(stored)
  const plan = readPlan(storeView)
  const machine = restoreFeedMachine(bytes, canonicalOf(storeView, plan))

  const { position, sequence, heads, prunedTo: historyFrom, indexed } = storeView
  const sideHashes = machine.side().map(({ block }) => block.hash)
  const sideChain = new SideChainStore(storeView, sideHashes, machine.unfinished())
  return { machine, sideChain, position, decidedAt, sequence, heads, historyFrom, indexed, plan }
}

/**
 * Returns the recent canonical blocks as fork choice sees them. If a head change is unfinished (`plan`), they
 * are those of the chain that it leads to.
 */
function canonicalOf(storeView: StoreView, plan: CommitPlan | undefined): BlockRef[] {
  const { head, finalized } = storeView.heads

  // Take the stored blocks up to `kept`, which the plan does not undo, and then those that it adds. `from` is
  // the oldest block that fork choice remembers.
  const kept = plan === undefined ? head.number : commonAncestorNumber(plan)
  const added = plan?.apply ?? []
  const from = Math.max(0, canonicalRetainedFrom(finalized.number, kept + added.length))

  // Read the hashes as BLOCKHASH does, and not with `hashAt`, because a store that started at a join point has only
  // the hashes of the older blocks.
  const state = storeView.stateAt(head.number)
  const hash = new Uint8Array(32)
  const canonical: BlockRef[] = []
  for (let number = kept; number >= from && state.blockHash(number, hash) === Lookup.found; number--)
    canonical.push({ number, hash: toBlockHash(hash) })
  return [...canonical.reverse(), ...added]
}
