/**
 * Heals a gap: publishes the blocks whose states the node has pruned, and moves the cluster's state forward by its
 * difference to a state that the node still has (decision 95).
 *
 * Each step compares a member's trie at the feed's head with the node's trie at a recent block, the pivot, and publishes
 * a bounded part of the difference as the delta of the next block. Such a frame has the level `healing`: its block and
 * receipts are proven, but the state after it is not the block's, and is never served. The first block whose own state
 * is reached has the level `healed`, and ordinary frames follow it.
 *
 * As in geth's trie healing, the trie itself records the progress. The pivot may therefore move, and any master can
 * take the next step.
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
import { TimeSlices } from '#master/prove/changes/time-slices.ts'
import { droppedBlock } from '#master/prove/prover.ts'
import type { RejoinProgress } from '#store/progress/shared-status.ts'
import { pauseAfter } from '#store/progress/throttle.ts'
import { TRIE_NODES_MAX, type TrieNodes, type TrieNodesRequest } from '#store/trie/read-nodes.ts'
import type { Publisher } from '#master/publish/publisher.ts'

/** Accounts and slots in one frame: those of about ten mainnet blocks. */
const LEAVES_MAX = 16_384
/** The first step is this much smaller, so that other masters soon see that the gap is being healed. */
const FIRST_STEP_SHARE = 1 / 16
/** Half of the tries that geth serves, and deeper than ordinary reorgs. */
const PIVOT_DEPTH_MAX = 64
/** The pivot moves once it is this many times as deep, which leaves time to prove the blocks after it. */
const STALE_PIVOT_FACTOR = 1.5
/** The node has one request for trie nodes at a time, for at most this share of the time (promise P11). */
const DUTY_CYCLE_PERCENT = 50
/** Blocks in one step, after which the master attends to its peers again. */
const STEP_BLOCKS_MAX = 128
/** How far to look for a block that a store has in common with the feed and the node. A new trie may have only one. */
const ANCESTOR_DEPTH_MAX = 64
const READ_BACK = { intervalMs: 5, pollsMax: 2_000 }

export interface HealerDeps {
  readonly client: ExecutionClient
  readonly chain: Pick<ChainSource, 'profile' | 'store' | 'retention' | 'peer' | 'readReplicaTrie'>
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

type StoredState = Omit<TrieNodesRequest, 'wanted'> & Pick<TrieNodes, 'root'>
type FoundState = StoredState & Pick<TrieNodes, 'head' | 'isInGap'>

/** Heals one gap. */
export class Healer {
  readonly #deps: HealerDeps
  readonly #cache = createNodeCache()
  readonly #leavesMax: number
  #leaves: number
  #depth = PIVOT_DEPTH_MAX
  #pivot = Number.NEGATIVE_INFINITY

  constructor(deps: HealerDeps, leavesMax = LEAVES_MAX) {
    this.#deps = deps
    this.#leavesMax = leavesMax
    this.#leaves = Math.ceil(leavesMax * FIRST_STEP_SHARE)
  }

  /**
   * Publishes the next blocks of the gap, and resolves once they are on the feed.
   *
   * @throws Fault master/no-trie, master/store-not-ready, master/no-replica, peer/*, and the errors of `diffStates`
   *   and of ExecutionClient.call
   */
  async step(signal: AbortSignal): Promise<void> {
    const { chain, readBack, publisher, onSkip, log } = this.#deps
    const feedHead = readBack.heads()?.head as BlockRef
    const rejoin = chain.store?.rejoinProgress() // first, because rejoining may change the trie
    const at = await this.#findState(feedHead)
    const hasFeedState = this.#hasFeedState(at, feedHead, rejoin)
    const position = await this.#locate(feedHead)
    const { parent, nodeHead } = position
    const isAhead = at.head > feedHead.number
    const mayRepublish = isAhead && hasFeedState && sameBlock(parent, at.block)
    if (mayRepublish && (await this.#republish(at, signal)) > feedHead.number) return
    const applies = sameBlock(parent, feedHead) && !isAhead
    const pivot = await this.#fetchHeader(await this.#choosePivot(position))
    // No block follows the node's head that could carry a remainder.
    const leaves = parent.number + 1 === nodeHead ? Infinity : this.#leaves
    const leavesMax = applies ? leaves : 1 // one leaf shows that the node serves its trie
    const { accounts, isComplete } = await this.#diff(at, { pivot, leavesMax }, signal)
    onSkip(parent.number)
    let last = parent
    // After a reorg the difference does not apply, and the stores must first move to the node's branch. One that is
    // ahead of the feed returns to it once that is as high.
    let emptyTo = Math.min(nodeHead, Math.max(at.head, feedHead.number + 1))
    if (applies) {
      last = (await this.#publishChild(parent, accounts, isComplete ? pivot : undefined)).block
      if (isComplete) emptyTo = Math.min(pivot.number - 1, parent.number + STEP_BLOCKS_MAX)
    }
    while (last.number < emptyTo && !signal.aborted) last = (await this.#publishChild(last, [])).block
    await publisher.flushed()
    log.info('healing a gap in the feed', { block: last.number, pivot: pivot.number })
  }

  /**
   * Finds a member's trie at the feed's head. If the feed has lost a reorg, a store that is ahead of it may be on
   * another branch, and the trie at a common ancestor is used instead.
   */
  async #findState(feedHead: BlockRef): Promise<FoundState> {
    const { readBack } = this.#deps
    try {
      return await this.#readState(feedHead)
    } catch (error) {
      // A store whose state is being copied again still has its trie.
      const hasStore = faultCode(error) === 'master/no-trie' && this.#deps.chain.store?.phase() === 'filling'
      if (!hasStore && !hasFaultCode(error, WAITS_FOR_STATE)) throw error
      const parent = (await this.#locate(feedHead).catch(ignoreFault))?.parent ?? feedHead
      for (const block of readBack.canonical().toReversed()) {
        if (block.number >= feedHead.number || block.number > parent.number) continue
        if (parent.number - block.number > ANCESTOR_DEPTH_MAX) break
        const found = await this.#readState(block).catch(ignoreFault)
        if (found === undefined) continue
        if (found.head > feedHead.number) return found
        break // the store is merely behind
      }
      throw error
    }
  }

  /**
   * Returns whether a trie is known to have the feed's state after its block. In a gap that depends on every frame since
   * the gap began, and the feed may have lost and replaced some. Only the local store reports whether it has.
   *
   * @throws Fault master/store-not-ready until it has compared them, or has rejoined the feed if it is not ahead
   */
  #hasFeedState({ block, isInGap, head }: FoundState, feedHead: BlockRef, rejoin?: RejoinProgress): boolean {
    if (!isInGap && block.number > this.#deps.readBack.healingTo()) return true
    const isAhead = head > feedHead.number
    if (isInGap === undefined) return !isAhead
    if (isAhead ? rejoin?.feedHead !== feedHead.number : rejoin !== undefined)
      throw new Fault('master/store-not-ready', 'the store has not rejoined the feed')
    return rejoin === undefined || rejoin.common === block.number
  }

  /**
   * Publishes blocks that the feed has lost (decision 94) with the changes that the store has applied, also within a
   * gap: a store cannot replace the frames of finalized blocks. Returns the number of the block that it has reached.
   */
  async #republish(from: FoundState, signal: AbortSignal): Promise<number> {
    const { publisher, log } = this.#deps
    const { number } = from.block
    if (!from.isInGap && !equalBytes(from.root, (await this.#fetchHeader(number)).stateRoot)) return number
    let at = from
    while (at.block.number < from.head) {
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
   * Waits until this master has read back its report of a frame's block. Another master's frame may have won, or may
   * still win if this one was refused. If that leads to another state, the next block's changes would be wrong.
   */
  async #leadsToSameState({ block, level, deltaHash }: EncodedFrame, signal: AbortSignal): Promise<boolean> {
    const { readBack, clock } = this.#deps
    for (let polls = 0; polls < READ_BACK.pollsMax; polls++) {
      if (readBack.ownHead()?.hash === block.hash) {
        const first = readBack.firstFrame(block.hash)
        if (first === undefined) return false
        return first.level === 'healing' ? first.deltaHash === deltaHash : level === 'healed'
      }
      await clock.sleep(READ_BACK.intervalMs, signal)
    }
    return false
  }

  async #locate(feedHead: BlockRef): Promise<Position> {
    const { client, readBack } = this.#deps
    const nodeHead = (await fetchRef(client, 'latest'))?.number ?? 0
    const floor = readBack.heads()?.floor.number ?? 0
    for (const parent of nodeHead > feedHead.number ? readBack.canonical().toReversed() : []) {
      const found = parent.number < floor ? undefined : await fetchRef(client, parent.number)
      if (found === undefined) break
      if (found.hash === parent.hash) return { parent, nodeHead }
    }
    throw new Fault('master/client-error', `the node has no blocks that follow ${describeBlock(feedHead)}`)
  }

  async #choosePivot({ parent, nodeHead }: Position): Promise<number> {
    const { chain } = this.#deps
    const retained = nodeHead - ((await chain.retention?.oldest())?.withValues ?? 0)
    const depth = (this.#depth = Math.max(0, Math.min(this.#depth, retained >> 1)))
    if (nodeHead - this.#pivot > STALE_PIVOT_FACTOR * (depth + 1)) this.#pivot = nodeHead - depth
    return Math.max(Math.min(this.#pivot, nodeHead), parent.number + 1)
  }

  async #fetchHeader(number: number): Promise<Header> {
    const header = await fetchHeaderAt(this.#deps.client, number)
    if (header === undefined) throw droppedBlock(number)
    return header
  }

  /** Compares the tries. After a failure, the next step is smaller or has a newer pivot. */
  async #diff(
    at: StoredState,
    {
      pivot,
      leavesMax,
      stored,
    }: { readonly pivot: Header; readonly leavesMax: number; readonly stored?: StoredState },
    signal: AbortSignal,
  ): ReturnType<typeof diffStatesUpTo> {
    const { chain, clock } = this.#deps
    const roots = { before: at.root, after: stored?.root ?? pivot.stateRoot }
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
      if (faultCode(error) === 'master/changes-incomplete') {
        this.#depth >>= 2
        this.#pivot = Number.NEGATIVE_INFINITY
      }
      throw error
    }
  }

  async #readState(block: BlockRef): Promise<FoundState> {
    const { root, head, isInGap } = await this.#readTrie({ block, wanted: [] })
    return { block, root, head, isInGap }
  }

  /** Reads from the local store, or else from a replica. */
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

  /** @param reached the block whose state the cluster has after these changes, if any */
  async #publishChild(
    parent: BlockRef,
    accounts: readonly AccountDiff[],
    reached?: BlockRef,
  ): Promise<EncodedFrame> {
    const { client, chain, executor, publisher, clock, metrics } = this.#deps
    const child = await fetchRef(client, parent.number + 1)
    const found =
      child && (await fetchBlockWithoutRules(client, child.hash, { profile: chain.profile.now(), clock }))
    if (found?.frame.block.header.parentHash !== parent.hash) throw droppedBlock(parent.number + 1)
    const level = found.frame.block.header.hash === reached?.hash ? 'healed' : 'healing'
    const { delta, before } = deltaFromDiffs(accounts)
    const frame = await executor.request('encode', { ...found.frame, delta, before, source: 'walk', level })
    metrics.healedKeys.add(delta.accounts.count + delta.slots.count)
    await publisher.frame(frame, 'head')
    return frame
  }

  async #paced<T>(request: () => Promise<T>): Promise<T> {
    const { clock } = this.#deps
    const startedMs = clock.nowMs()
    const response = await request()
    await clock.sleep(pauseAfter(clock.nowMs() - startedMs, DUTY_CYCLE_PERCENT))
    return response
  }
}

function ignoreFault(error: unknown): undefined {
  if (error instanceof Fault) return undefined
  throw error
}
