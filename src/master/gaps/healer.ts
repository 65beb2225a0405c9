/**
 * Heals a gap: publishes the blocks whose states the node has pruned, and moves the cluster's state forward
 * by its difference to a state that the node still has (decision 95).
 *
 * Each step compares two state tries. One is a member's (that of the local store or of a replica) at the
 * feed's head. The other is the node's at a recent block, the *pivot*. The step publishes a bounded part of
 * the difference as the delta of the next block. Such a frame has the level `healing`: its block and receipts
 * are proven, but the state after it is not the block's, and is never served. The first block whose own state
 * is reached has the level `healed`, and ordinary frames follow it.
 *
 * As in geth's trie healing, the trie itself records the progress. The pivot may therefore move, and any
 * master can take the next step.
 *
 * If the feed has lost its newest records, a store may be *ahead* of it. The lost blocks are then published
 * again. The store *rejoins* the feed once the feed has reached the store's head again, and the store has
 * compared the new frames with its own.
 */
import { type BlockRef, describeBlock, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { type AccountDiff, deltaFromDiffs } from '#ethereum/chain/delta/state-diff.ts'
import type { SnapRequester } from '#ethereum/devp2p/peer.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { concatBytes, equalBytes } from '#base/lib/bytes.ts'
import { Fault, faultCode, hasFaultCode } from '#base/lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHeaderAt, fetchRef } from '#master/client/fetch.ts'
import { fetchBlockWithoutRules } from '#master/client/fetch-without-rules.ts'
import type { EncodedFrame, ExecutorClient } from '#master/execute/messages.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import { WAITS_FOR_STATE } from '#master/prove/decide.ts'
import type { ChainSource } from '#master/chain/chain-source.ts'
import { createNodeCache, diffStatesUpTo, type NodeSource } from '#master/prove/changes/diff-states.ts'
import { snapNodes } from '#master/prove/changes/snap-nodes.ts'
import { TimeSlices } from '#base/io/time-slices.ts'
import { droppedBlock } from '#master/prove/prover.ts'
import type { RejoinProgress } from '#store/progress/shared-status.ts'
import { pauseAfter } from '#store/progress/throttle.ts'
import { TRIE_NODES_MAX, type TrieNodes, type TrieNodesRequest } from '#store/trie/read-nodes.ts'
import type { Publisher } from '#master/publish/publisher.ts'

/** The most accounts and slots in one frame, which is about what ten mainnet blocks change. */
const LEAVES_MAX = 16_384
/**
 * The share of that limit which the first step uses. It is small, so that other masters soon see that the gap
 * is being healed.
 */
const FIRST_STEP_SHARE = 1 / 16
/**
 * The pivot's greatest depth below the node's head. That is half of the 128 recent tries that geth serves,
 * and deeper than ordinary reorgs.
 */
const PIVOT_DEPTH_MAX = 64
/**
 * The pivot is replaced once its depth has grown by this factor. That leaves time to prove the blocks after
 * it before the node prunes their states.
 */
const STALE_PIVOT_FACTOR = 1.5
/**
 * The share of the time during which the node serves a request for trie nodes. It gets only one request at a
 * time, so that healing does not overload it (promise P11).
 */
const DUTY_CYCLE_PERCENT = 50
/**
 * The most blocks that one step publishes, so that the master regularly checks what the other masters have
 * done.
 */
const STEP_BLOCKS_MAX = 128
/**
 * How many blocks down to search for a block that a store has in common with the feed and the node. Each is
 * tried, because a newly built trie may exist at only one block.
 */
const ANCESTOR_DEPTH_MAX = 64
/**
 * How to poll until this master's head event (the record that reports its new head) has been read back from
 * the feed.
 */
const READ_BACK = { intervalMs: 5, pollsMax: 2_000 }

export interface HealerDeps {
  readonly client: ExecutionClient
  readonly chain: Pick<
    ChainSource,
    'profile' | 'store' | 'retention' | 'peer' | 'readReplicaTrie' | 'workers'
  >
  readonly executor: ExecutorClient
  readonly readBack: Pick<ReadBack, 'canonical' | 'heads' | 'ownHead' | 'healingTo' | 'firstFrame'>
  readonly publisher: Pick<Publisher, 'frame' | 'flushed'>
  /** Called with the parent's number before blocks are published that have not been executed. */
  readonly onSkip: (after: number) => void
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: Pick<MasterMetrics, 'healedKeys'>
}

/** The newest block that the feed and the node have in common, and the node's head. */
interface Position {
  readonly parent: BlockRef
  readonly nodeHead: number
}

/** Identifies a member's trie: the block after which it applies, and its root. */
type StoredState = Omit<TrieNodesRequest, 'wanted'> & Pick<TrieNodes, 'root'>
/**
 * A member's trie, with the head of its store, and whether the block has the level `healing` in that store.
 */
type FoundState = StoredState & Pick<TrieNodes, 'head' | 'isInGap'>

interface DiffTarget {
  /** The block whose state is to be reached. */
  readonly pivot: Header
  /** The number of accounts and slots after which the comparison stops. */
  readonly leavesMax: number
  /** If set, the comparison is with this trie of a member, and not with the node's trie at the pivot. */
  readonly stored?: StoredState
}

/** Heals one gap. */
export class Healer {
  readonly #deps: HealerDeps
  readonly #cache = createNodeCache()
  readonly #leavesMax: number

  /** The limit on accounts and slots for the next step. It doubles after each success, up to `#leavesMax`. */
  #leaves: number
  /** The depth below the node's head at which the next pivot is chosen. */
  #depth = PIVOT_DEPTH_MAX
  /** The number of the pivot. */
  #pivot = Number.NEGATIVE_INFINITY

  constructor(deps: HealerDeps, leavesMax = LEAVES_MAX) {
    this.#deps = deps
    this.#leavesMax = leavesMax
    this.#leaves = Math.ceil(leavesMax * FIRST_STEP_SHARE)
  }

  /**
   * Publishes the next blocks of the gap, and resolves once they are on the feed.
   * A step does one of three things, depending on the member's trie that it starts from:
   * - If the store is ahead of the feed, it republishes the lost blocks from that store, where possible.
   * - If the store is not ahead and the feed's head is on the node's chain, it publishes a part of the
   *   difference to the pivot. This is the usual case.
   * - Otherwise it publishes only blocks with empty deltas, so that a later step can publish a difference.
   *
   *
   * @throws Fault master/no-trie, master/store-not-ready, master/no-replica, peer/*, and the errors of `diffStates`
   *   and of ExecutionClient.call
   */
  async step(signal: AbortSignal): Promise<void> {
    const { chain, readBack, publisher, onSkip, log } = this.#deps
    const feedHead = readBack.heads()?.head as BlockRef

    // Find a member's trie to start from. Read the store's progress first, because rejoining may change its trie.
    const rejoin = chain.store?.rejoinProgress()
    const trie = await this.#findState(feedHead)
    const hasFeedState = this.#hasFeedState(trie, feedHead, rejoin)
    const position = await this.#locate(feedHead)
    const { parent, nodeHead } = position

    // If the store is ahead of the feed, the feed has lost blocks. Restore them from the store where possible.
    const isStoreAhead = trie.head > feedHead.number
    const mayRepublish = isStoreAhead && hasFeedState && sameBlock(parent, trie.block)
    if (mayRepublish && (await this.#republish(trie, signal)) > feedHead.number) return

    // Compare the trie with the node's. If the difference cannot be published, fetch a single leaf, only to
    // check that the node serves its trie.
    const isFeedOnNodeChain = sameBlock(parent, feedHead)
    const canPublishDiff = isFeedOnNodeChain && !isStoreAhead
    const pivot = await this.#fetchHeader(await this.#choosePivot(position))
    const leavesMax = canPublishDiff ? this.#leavesForNextBlock(position) : 1
    const { accounts, isComplete } = await this.#diff(trie, { pivot, leavesMax }, signal)

    // Publish the difference as the delta of the next block.
    onSkip(parent.number)
    let last = parent
    if (canPublishDiff)
      last = (await this.#publishChild(parent, accounts, isComplete ? pivot : undefined)).block

    // Publish blocks with empty deltas. Once the state is the pivot's, they lead up to the pivot's parent.
    // Otherwise they lead past the feed's old head, which moves the stores to the node's branch after a reorg,
    // and as high as a store that is ahead, which then rejoins the feed. A step that has published a part of
    // the difference is that high already, and adds none.
    const hasPivotState = canPublishDiff && isComplete
    const emptyTo = hasPivotState
      ? Math.min(pivot.number - 1, parent.number + STEP_BLOCKS_MAX)
      : Math.min(nodeHead, Math.max(trie.head, feedHead.number + 1))
    while (last.number < emptyTo && !signal.aborted) last = (await this.#publishChild(last, [])).block

    await publisher.flushed()
    log.info('healing a gap in the feed', { block: last.number, pivot: pivot.number })
  }

  /**
   * Returns how many accounts and slots the next block's delta may have. There is no limit if that block is
   * the node's head, because no later block could carry the rest of the difference.
   */
  #leavesForNextBlock({ parent, nodeHead }: Position): number {
    return parent.number + 1 === nodeHead ? Infinity : this.#leaves
  }

  /**
   * Finds a member's trie at the feed's head. If the feed has lost the records of a reorg, a store that is
   * ahead of the feed may be on another branch. The trie at a common ancestor is then used instead.
   */
  async #findState(feedHead: BlockRef): Promise<FoundState> {
    const { readBack } = this.#deps
    try {
      return await this.#readState(feedHead, feedHead.number)
    } catch (error) {
      // Search further only if a trie may exist: a store or replica is not ready, or the local store is
      // copying its state again, during which it keeps its trie.
      const hasStore = faultCode(error) === 'master/no-trie' && this.#deps.chain.store?.phase() === 'filling'
      if (!hasStore && !hasFaultCode(error, WAITS_FOR_STATE)) throw error

      // Try the feed's earlier blocks that the node has too, newest first.
      const parent = (await this.#locate(feedHead).catch(ignoreFault))?.parent ?? feedHead
      for (const block of readBack.canonical().toReversed()) {
        if (block.number >= feedHead.number || block.number > parent.number) continue
        if (parent.number - block.number > ANCESTOR_DEPTH_MAX) break

        const found = await this.#readState(block).catch(ignoreFault)
        if (found === undefined) continue
        if (found.head > feedHead.number) return found
        break // the store is only behind the feed, so wait for it
      }

      throw error
    }
  }

  /**
   * Returns whether a trie is known to have the feed's state after its block. Within a gap, that state
   * depends on every frame since the gap began, and the feed may have lost some of them and replaced them
   * with others. Only the local store reports whether its frames match the feed's.
   *
   * @param rejoin the local store's comparison with the feed, or undefined if the store follows the feed
   * @throws Fault master/store-not-ready while a store that is ahead has not compared its frames up to the
   * feed's head, or while any other store has not rejoined the feed
   */
  #hasFeedState({ block, isInGap, head }: FoundState, feedHead: BlockRef, rejoin?: RejoinProgress): boolean {
    // Outside a gap, the state after a block is that block's own, whichever frames have led to it.
    // `healingTo` is the feed's highest block with the level `healing`.
    if (!isInGap && block.number > this.#deps.readBack.healingTo()) return true

    // A replica does not report `isInGap`. Unless it is ahead of the feed, it serves its trie only while it
    // follows the feed.
    const isAhead = head > feedHead.number
    if (isInGap === undefined) return !isAhead

    // A local store that follows the feed has applied the feed's own frames.
    if (!isAhead && rejoin === undefined) return true

    // A local store that is ahead must have compared its frames with the feed's up to the feed's head.
    // `common` is then the newest block after which both have the same state.
    if (isAhead && rejoin?.feedHead === feedHead.number) return rejoin.common === block.number

    throw new Fault('master/store-not-ready', 'the store has not rejoined the feed')
  }

  /**
   * Publishes blocks that the feed has lost (decision 94), with the changes that the store has applied for
   * them. It does so even within a gap, because a store cannot replace the frames of finalized blocks.
   * Returns the number of the last block that it has published, or that of `from` if there is none.
   */
  async #republish(from: FoundState, signal: AbortSignal): Promise<number> {
    const { publisher, log } = this.#deps
    const { number } = from.block
    if (!from.isInGap && !equalBytes(from.root, (await this.#fetchHeader(number)).stateRoot)) return number

    let at = from
    while (at.block.number < from.head) {
      // Stop where the store has left the node's chain, or its trie does not match the node's header.
      const child = await this.#fetchHeader(at.block.number + 1)
      const next = await this.#readState(refOf(child)).catch(ignoreFault)
      if (next === undefined || !(next.isInGap || equalBytes(next.root, child.stateRoot))) break

      const { accounts } = await this.#diff(at, { pivot: child, leavesMax: Infinity, stored: next }, signal)
      this.#deps.onSkip(at.block.number)
      const frame = await this.#publishChild(at.block, accounts, next.isInGap ? undefined : child)
      at = next
      if (!(await this.#leadsToSameState(frame, signal))) break
    }
    if (at === from) return number

    await publisher.flushed()
    log.info('republished blocks that the feed has lost', { from: number + 1, to: at.block.number })
    return at.block.number
  }

  /**
   * Returns whether the frame that the feed has accepted for a block leads to the same state as this master's
   * frame. The feed accepts the first frame of a block, which may be another master's. If that one leads to
   * another state, the delta that this master has for the next block would be wrong.
   *
   * It first waits until this master's head event for the block has been read back. If no frame has been
   * accepted by then, the result is false, because another master's still may be.
   */
  async #leadsToSameState({ block, level, deltaHash }: EncodedFrame, signal: AbortSignal): Promise<boolean> {
    const { readBack, clock } = this.#deps
    for (let polls = 0; polls < READ_BACK.pollsMax; polls++) {
      if (readBack.ownHead()?.hash === block.hash) {
        const first = readBack.firstFrame(block.hash)
        if (first === undefined) return false

        // After a `healing` frame, the state depends on its delta. After any other frame it is the block's
        // own state, which this master's frame reaches only if it is `healed`.
        return first.level === 'healing' ? first.deltaHash === deltaHash : level === 'healed'
      }
      await clock.sleep(READ_BACK.intervalMs, signal)
    }
    return false
  }

  /**
   * Finds the newest block of the feed that is on the node's chain. It does not search below the feed's
   * *floor*, the newest block that can no longer be reverted.
   *
   * @throws Fault master/client-error if there is none, or if the node is not ahead of the feed
   */
  async #locate(feedHead: BlockRef): Promise<Position> {
    const { client, readBack } = this.#deps
    const nodeHead = (await fetchRef(client, 'latest'))?.number ?? 0
    const floor = readBack.heads()?.floor.number ?? 0

    const candidates = nodeHead > feedHead.number ? readBack.canonical().toReversed() : []
    for (const parent of candidates) {
      if (parent.number < floor) break
      const found = await fetchRef(client, parent.number)
      if (found === undefined) break
      if (found.hash === parent.hash) return { parent, nodeHead }
    }

    throw new Fault('master/client-error', `the node has no blocks that follow ${describeBlock(feedHead)}`)
  }

  /**
   * Returns the number of the pivot for the next step. It is above `parent`, and is kept until the node's
   * head has moved too far from it (`STALE_PIVOT_FACTOR`).
   */
  async #choosePivot({ parent, nodeHead }: Position): Promise<number> {
    const { chain } = this.#deps

    // Stay within the newer half of the states that the node retains. `withValues` is the oldest block whose
    // state it serves.
    const retained = nodeHead - ((await chain.retention?.oldest())?.withValues ?? 0)
    const depth = Math.max(0, Math.min(this.#depth, retained >> 1))
    this.#depth = depth

    const isStale = nodeHead - this.#pivot > STALE_PIVOT_FACTOR * (depth + 1)
    if (isStale) this.#pivot = nodeHead - depth

    // Keep the result between the next block to publish and the node's head.
    return Math.max(Math.min(this.#pivot, nodeHead), parent.number + 1)
  }

  async #fetchHeader(number: number): Promise<Header> {
    const header = await fetchHeaderAt(this.#deps.client, number)
    if (header === undefined) throw droppedBlock(number)
    return header
  }

  /**
   * Compares a member's trie with the target's, and returns the accounts that differ. After a failure, the next step is
   * smaller or has a newer pivot.
   */
  async #diff(
    at: StoredState,
    { pivot, leavesMax, stored }: DiffTarget,
    signal: AbortSignal,
  ): ReturnType<typeof diffStatesUpTo> {
    const { chain, clock } = this.#deps
    const roots = { before: at.root, after: stored?.root ?? pivot.stateRoot }

    // Read the earlier trie from a member. Read the later one from the node over snap/1, unless a member has
    // that one too (`stored`).
    const request: SnapRequester = (what, fields) =>
      this.#paced(() => chain.peer.request(pivot, what, fields))
    const node = snapNodes(request, roots, signal)
    const nodes: NodeSource['nodes'] = async (missing, received) => {
      const { before = [], after = [] } = Object.groupBy(missing, ({ side }) => side)
      const read = async (block: BlockRef, wanted: typeof missing): Promise<void> => {
        const rows = wanted.map(({ owner, path, hash }) => ({
          key: owner ? concatBytes(owner, path) : path,
          value: hash,
        }))
        while (rows.length > 0)
          await received.add((await this.#readTrie({ block, wanted: rows.splice(0, TRIE_NODES_MAX) })).nodes)
      }

      await read(at.block, before)
      await (stored ? read(stored.block, after) : node.nodes(after, received))
    }

    const deps = { source: { ...node, nodes }, cache: this.#cache, slices: new TimeSlices(clock, signal) }
    try {
      const found = await diffStatesUpTo(roots, leavesMax, deps)
      this.#leaves = Math.min(this.#leavesMax, 2 * this.#leaves)
      return found
    } catch (error) {
      if (faultCode(error) === 'master/changes-too-large') this.#leaves = Math.ceil(this.#leaves / 4)
      // If the node lacked trie nodes, it may have pruned the pivot, so choose one nearer to its head.
      if (faultCode(error) === 'master/changes-incomplete') {
        this.#depth >>= 2
        this.#pivot = Number.NEGATIVE_INFINITY
      }
      throw error
    }
  }

  /** Returns the root of a member's trie after a block. Throws like `#readTrie`. */
  async #readState(block: BlockRef, feedHead?: number): Promise<FoundState> {
    const { root, head, isInGap } = await this.#readTrie({ block, wanted: [], feedHead })
    return { block, root, head, isInGap }
  }

  /**
   * Reads trie nodes from the local store, or else from a replica.
   *
   * @throws Fault master/store-not-ready or master/no-replica if a trie may still become available, and
   * otherwise master/no-trie
   */
  async #readTrie(request: TrieNodesRequest): Promise<TrieNodes> {
    const { store, readReplicaTrie } = this.#deps.chain
    const local = await this.#deps.executor.request('trieNodes', request)
    if ('root' in local) return local

    const found = await readReplicaTrie?.(request)
    if (found !== undefined) return found

    if (store?.isExpected() || store?.mayBecomeReady())
      throw new Fault('master/store-not-ready', local.reason)
    throw new Fault('master/no-trie', 'neither this master nor a replica has a state trie')
  }

  /**
   * Queues the frame of the node's block after `parent`, with `accounts` as its delta, and returns that
   * frame.
   *
   * @param reached the block whose state the cluster has after these changes, if any
   */
  async #publishChild(
    parent: BlockRef,
    accounts: readonly AccountDiff[],
    reached?: BlockRef,
  ): Promise<EncodedFrame> {
    const { client, chain, executor, publisher, clock, metrics } = this.#deps

    const child = await fetchRef(client, parent.number + 1)
    const fetchDeps = { profile: chain.profile.now(), workers: chain.workers, clock }
    const block = child && (await fetchBlockWithoutRules(client, child.hash, fetchDeps))?.block
    if (block?.header.parentHash !== parent.hash) throw droppedBlock(parent.number + 1)

    const level = block.header.hash === reached?.hash ? 'healed' : 'healing'
    const { delta, before } = deltaFromDiffs(accounts)
    const frame = await executor.request('encode', { block, delta, before, source: 'walk', level })
    metrics.healedKeys.add(delta.accounts.count + delta.slots.count)

    await publisher.frame(frame, 'head')
    return frame
  }

  /** Sends a request, and then pauses for as long as `DUTY_CYCLE_PERCENT` requires. */
  async #paced<T>(request: () => Promise<T>): Promise<T> {
    const { clock } = this.#deps
    const startedMs = clock.nowMs()
    const response = await request()
    await clock.sleep(pauseAfter(clock.nowMs() - startedMs, DUTY_CYCLE_PERCENT))
    return response
  }
}

/** Turns a Fault into undefined, and rethrows any other error. */
function ignoreFault(error: unknown): undefined {
  if (error instanceof Fault) return undefined
  throw error
}
