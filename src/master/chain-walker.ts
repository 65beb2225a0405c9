/**
 * The chain walker advances the master's *local chain*, the blocks that it has proven or taken from the feed,
 * to the node's head. That head may be many blocks ahead, on another branch, or an ancestor. The local chain
 * is kept by the *executor*, the thread that runs the EVM, which retains only its recent blocks.
 *
 * The walker follows parent hashes back to a local block, undoes the local blocks above it, and executes the
 * new branch in order. When far behind, it looks up hashes by number, one window at a time. Each block is
 * still fetched by hash and executed only on its parent, so a concurrent reorg shows up as a parent mismatch.
 *
 * It passes each block's frame on to be published. It also decides which blocks get a *head event*, the feed
 * record that names a block as the node's head. Replicas apply a frame only once a head event leads to it.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { describeBlock, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { type Logger, type ProblemLog, createProblemLog } from '#base/io/logger.ts'
import type { AnnouncedHeads, Link } from './announced-heads.ts'
import type { ExecutionClient } from './client/client.ts'
import { type ClientHead, fetchHeader, fetchRef, fetchRefWithGas } from './client/fetch.ts'
import { isRefusal } from './client/transient-errors.ts'
import { fetchAhead, type WantedBlock } from './fetch-ahead.ts'
import { describeSync } from './profile/probe.ts'
import type { EncodedFrame, ExecutorClient } from '#master/execute/messages.ts'
import { ROWS_PER_COMMIT_MAX } from '#store/progress/commit-size.ts'
import type { MasterMetrics } from './metrics.ts'
import { classifyError } from '#ethereum/rpc/dialect/client-errors.ts'
import { FOLLOW_FAILURE_TIMEOUT_MS, masterLimits } from './limits.ts'
import { HEAD_EVENT_EVERY_BLOCKS } from './limits.ts'

/** When the master is more than this many blocks behind, it looks up hashes by number. */
const FAR_BEHIND_BLOCKS = 256
/**
 * How many block numbers are requested at once when far behind. Such a window ends well below the node's
 * head, whose newest blocks may still change.
 */
const WINDOW_BLOCKS = 128
/** The longest branch that is followed by parent hashes. It exceeds the depth that can be undone. */
const WALK_BLOCKS_MAX = masterLimits.reorgDepthMax.value
/** How many parent hashes are remembered. That is enough for the longest branch and one that replaces it. */
const PARENTS_MAX = 2 * WALK_BLOCKS_MAX
/**
 * When the master is more than this many blocks behind, it first takes the blocks that other masters have
 * published from the feed, without executing them. It does the same at a gap.
 */
const FROM_FEED_BLOCKS = 32
/**
 * A head event is also published once the blocks since the last one make a replica write this many rows to
 * its store: 30,000 / 4 = 7,500, or about two mainnet blocks. A replica does not serve while it applies a
 * head change of more than `ROWS_PER_COMMIT_MAX` (30,000) rows, and all replicas would pause at the same
 * time.
 */
const HEAD_EVENT_EVERY_ROWS = ROWS_PER_COMMIT_MAX / 4
/**
 * How many rejected blocks are remembered, so that they are not executed again for each new head on top of
 * them.
 */
const REJECTED_BLOCKS_MAX = 64
/**
 * The delays before a rejected block is retried. They are short, because the cause may have been a single bad
 * response from the node, and a node of a fast chain keeps the block's state for less than half a minute.
 */
const REJECTED_RETRY = { minMs: 1_000, maxMs: 5_000 }

/**
 * The result of advancing to a head:
 * - `reached`: the head is on the local chain.
 * - `left`: the node no longer has that branch, or is far behind. Its next head shows where it went.
 * - `rejected`: a block is invalid, or neither execution nor a change source proves it.
 * - `tooDeep`: the branch forks below the oldest block that can be undone.
 * - `gap`: the node no longer has the next block, or its parent state.
 */
export type AdvanceResult = 'reached' | 'left' | 'rejected' | 'tooDeep' | 'gap'

/** The frame of a proven block, or why there is none. */
export type ProofOutcome = EncodedFrame | 'gap' | 'rejected'

/** What the walker reads of a fetched block. */
interface WithHeader {
  readonly header: Header
  /** The size of what has been fetched, as far as it is known. */
  readonly bytes?: number
}

export interface ChainWalkerDeps<Fetched extends WithHeader = WithHeader> {
  readonly client: ExecutionClient
  readonly executor: ExecutorClient
  /** Fetches a block with everything needed to execute it. Resolves with undefined if the node does not have it. */
  readonly fetch: (hash: BlockHash) => Promise<Fetched | 'gap' | undefined>
  /** Proves a fetched block on top of the local head. */
  readonly execute: (fetched: Fetched) => Promise<ProofOutcome>
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: MasterMetrics
  /**
   * Publishes the frame of an executed block: with a head event if `role` is `head`, and without one if the
   * walker has only `passed` that block. Resolves when there is capacity for the next frame.
   */
  readonly onFrame: (frame: EncodedFrame, role: 'head' | 'passed') => Promise<void>
  /** Called before the walker fetches the node's head block, if that is the only block to execute. */
  readonly onProving?: (head: BlockRef) => void
  /**
   * True if the feed may continue at a newer block after a gap. A feed that starts at the genesis may not.
   */
  readonly canSkip?: boolean
  /** The heads that the node announced while this master was busy. */
  readonly announced?: Pick<AnnouncedHeads, 'consume' | 'linkOf'>
  /** Called with the former local head when a reorg on the node has dropped it. */
  readonly onReorg?: (dropped: BlockHash) => Promise<void>
  /** Returns whether any change source can prove this block's changes, regardless of the local head. */
  readonly hasSource?: (hash: BlockHash) => Promise<boolean>
  /**
   * Applies the feed's blocks above the local head `own`, up to number `upTo`, and returns the new local
   * head.
   */
  readonly fromFeed?: (own: BlockRef, upTo: number) => Promise<BlockRef>
  /**
   * Publishes a head event for a block whose frame was already passed to `onFrame`. Resolves when there is
   * capacity for the next one.
   */
  readonly onHead: (head: BlockRef) => Promise<void>
}

/** The methods that a wrapper of the walker provides. */
export type Walker = Pick<ChainWalker, 'advance' | 'head' | 'restart'>

/** Owns the master's local head, and moves it by executing the branches that lead to the node's heads. */
export class ChainWalker<Fetched extends WithHeader = WithHeader> {
  readonly #deps: ChainWalkerDeps<Fetched>
  readonly #finder: BranchFinder

  /** The time at which each rejected block may be retried. */
  readonly #rejected = new Map<BlockHash, { readonly dueMs: number; readonly backoff: Backoff }>()
  /** The local head. */
  #localHead: BlockRef
  /**
   * The blocks passed to `onFrame` since the last head event, and their rows. Abandoned branches count too.
   */
  #sinceHead = { blocks: 0, rows: 0 }

  /** The time since which errors of the node have kept the walker at the local head `above`. */
  #failing: { readonly above: BlockHash; readonly sinceMs: number } | undefined
  /** The time since which the node has reported that it lacks the blocks after the local head `above`. */
  #pruned: { readonly above: BlockHash; readonly sinceMs: number } | undefined

  constructor(start: BlockRef, deps: ChainWalkerDeps<Fetched>) {
    this.#deps = deps
    this.#finder = new BranchFinder(() => this.#localHead, deps)
    this.#localHead = start
  }

  head(): BlockRef {
    return this.#localHead
  }

  /** Resets the local head after the executor was reopened at this block. */
  restart(at: BlockRef): void {
    this.#localHead = at
    this.#sinceHead = { blocks: 0, rows: 0 }
  }

  /**
   * Advances the local chain to `target`.
   *
   * @throws Fault master/foreign-chain, replica/reorg-too-deep, and the errors of ExecutionClient.call
   */
  async advance(target: BlockRef, signal: AbortSignal): Promise<AdvanceResult> {
    try {
      const outcome = await this.#advance(target, signal)
      if (outcome !== 'left' || !(await this.#isPruned(target))) return outcome
    } catch (error) {
      if (faultCode(error) !== 'master/client-error') {
        // Count anew after an outage, because a node that has just restarted may lack blocks for a moment.
        if (!isRefusal(error)) this.#pruned = undefined
        throw error
      }
      if (!(await this.#isPruned(target, error as Fault))) throw error
    }

    // The node has pruned the next blocks, so take what the feed has, and report a gap.
    await this.#applyFromFeed(target)
    return 'gap'
  }

  /**
   * Returns whether the node has pruned the blocks that follow the local head, so that retrying is pointless.
   * The node must keep reporting them as missing for `FOLLOW_FAILURE_TIMEOUT_MS`, because a gap is costly: if
   * the feed skips it, every replica must sync its state again.
   *
   * @param refusal the error with which the node has just rejected a call, if any
   */
  async #isPruned(target: BlockRef, refusal?: Fault): Promise<boolean> {
    const { client, clock, canSkip } = this.#deps
    const { number, hash } = this.#localHead
    if (!canSkip || target.number <= number + 1) return false

    const lacks = async (wanted: number): Promise<boolean> => {
      const outcome = await client.request('eth_getBlockByNumber', [`0x${wanted.toString(16)}`, false])
      if ('error' in outcome) return classifyError(outcome.error) === 'prunedHistory'

      // Some nodes return null for a pruned block. Near the head, null does not count, because a reorg is the
      // likelier cause. Nor does it count from a node that is syncing, which may still download the block.
      if (outcome.result !== null || target.number <= number + FROM_FEED_BLOCKS) return false
      return (await describeSync(client, target.number)) === undefined
    }

    // Check the next block. Unless the node has rejected a call, also check the local head's own block,
    // because `BranchFinder.byNumbers` begins by asking the node for that one.
    const isMissing =
      refusal?.detail['kind'] === 'prunedHistory' ||
      (await lacks(number + 1)) ||
      (refusal === undefined && (await lacks(number)))

    const sinceMs = this.#pruned?.above === hash ? this.#pruned.sinceMs : clock.nowMs()
    this.#pruned = isMissing ? { above: hash, sinceMs } : undefined
    return isMissing && clock.nowMs() - sinceMs >= FOLLOW_FAILURE_TIMEOUT_MS
  }

  /**
   * Finds and executes one branch after another, until `target` is on the local chain or a branch fails. Each
   * round first takes blocks from the feed if the target is more than `FROM_FEED_BLOCKS` ahead. It then finds
   * a branch, by numbers if the target is still far ahead and otherwise by parent hashes, and executes it.
   */
  async #advance(target: BlockRef, signal: AbortSignal): Promise<AdvanceResult> {
    // `tryFeed` takes blocks from the feed when a branch cannot be executed. It succeeds only once, because
    // the feed may be on another branch than the node. The next round would then undo those blocks and fail
    // again, without end.
    let hasUsedFeed = false
    const tryFeed = async (): Promise<boolean> => {
      if (hasUsedFeed) return false
      hasUsedFeed = await this.#applyFromFeed(target)
      return hasUsedFeed
    }

    // Wait for another head if the node has rewound below every block that the executor remembers.
    if (await this.#finder.isBelowRetained(target)) return 'left'

    let hasPublishedHead = false
    while (!(await this.#finder.isLocal(target))) {
      if (target.number > this.#localHead.number + FROM_FEED_BLOCKS) await this.#applyFromFeed(target)
      if (await this.#finder.isLocal(target)) break

      const isFar = target.number > this.#localHead.number + FAR_BEHIND_BLOCKS
      const branch = isFar ? await this.#finder.byNumbers(target) : await this.#finder.byParents(target)
      if (typeof branch === 'string') return branch

      if (branch.blocks.length === 1) this.#deps.onProving?.(target)
      const outcome = await this.#executeOrApply({ ...branch, target }, tryFeed, signal)
      if (outcome === 'appliedFromFeed') continue
      if (outcome !== 'reached') return outcome

      hasPublishedHead = true
      if (isFar) this.#deps.log.info('catching up', { head: this.#localHead.number, target: target.number })
    }
    this.#finder.onHeadReached()

    // Publish the head even if no block was executed. If it is an ancestor of the local head, because the
    // node has lost its newest blocks, the master undoes nothing. The feed's fork choice decides whether the
    // cluster's head moves back.
    if (!hasPublishedHead) await this.#deps.onHead(target)
    return 'reached'
  }

  /**
   * Executes a branch. If the node cannot provide a block's state, takes the blocks from the feed instead: a
   * restarted node may lack even recent states, while other masters have published those blocks.
   *
   * It turns to the feed at once at a gap, or if the local store or a replica that should provide the state
   * is not available. geth does not report a gap, but keeps returning errors. The walker therefore also turns
   * to the feed once errors have kept it at one block for `FOLLOW_FAILURE_TIMEOUT_MS`. Earlier errors are
   * thrown, so that the master tries to prove the block itself again.
   *
   * @param tryFeed applies the feed's blocks, and returns whether there were any
   */
  async #executeOrApply(
    branch: TargetedBranch,
    tryFeed: () => Promise<boolean>,
    signal: AbortSignal,
  ): Promise<AdvanceResult | 'appliedFromFeed'> {
    try {
      const outcome = await this.#executeValidPrefix(branch, signal)
      return outcome === 'gap' && (await tryFeed()) ? 'appliedFromFeed' : outcome
    } catch (error) {
      const code = faultCode(error)
      const lacksState = code === 'master/store-not-ready' || code === 'master/no-replica'
      if (lacksState && (await tryFeed())) return 'appliedFromFeed'
      if (code !== 'master/client-error' || signal.aborted) throw error

      if (this.#failing?.above !== this.#localHead.hash)
        this.#failing = { above: this.#localHead.hash, sinceMs: this.#deps.clock.nowMs() }
      const isPersistent = this.#deps.clock.nowMs() - this.#failing.sinceMs >= FOLLOW_FAILURE_TIMEOUT_MS
      if (isPersistent && (await tryFeed())) return 'appliedFromFeed'
      throw error
    }
  }

  /**
   * Executes a branch. If it stops partway, the blocks that were executed still get a head event so that
   * replicas apply them. The exception is `left`: the node has abandoned that branch, so replicas need not
   * apply it.
   */
  async #executeValidPrefix(branch: TargetedBranch, signal: AbortSignal): Promise<AdvanceResult> {
    const publishLocalHead = async (): Promise<void> => {
      if (this.#sinceHead.blocks === 0) return
      this.#sinceHead = { blocks: 0, rows: 0 }
      await this.#deps.onHead(this.#localHead)
    }

    const startNumber = this.#localHead.number
    try {
      const outcome = await this.#executeUnlessRejected(branch, signal)
      if (outcome !== 'left') await publishLocalHead()
      return outcome
    } catch (error) {
      // Publish the local head only if it has risen. The error may be transient, so a partly applied reorg
      // must not lower the feed's head.
      const hasRisen = this.#localHead.number > startNumber
      if (error instanceof Fault && !signal.aborted && hasRisen) await publishLocalHead()
      throw error
    }
  }

  /** Executes a branch, unless it has a rejected block whose retry is not due yet. */
  async #executeUnlessRejected(branch: TargetedBranch, signal: AbortSignal): Promise<AdvanceResult> {
    const rejectedHash = branch.blocks.find(({ hash }) => this.#rejected.has(hash))?.hash
    if (rejectedHash === undefined) return this.#execute(branch, signal)
    if (this.#deps.clock.nowMs() < (this.#rejected.get(rejectedHash)?.dueMs ?? 0)) return 'rejected'

    // Retry the branch. If the rejected block is proven this time, `#execute` removes it from `#rejected`.
    const outcome = await this.#execute(branch, signal)
    const hasBecomeGap = outcome === 'gap' && this.#rejected.has(rejectedHash)
    if (!hasBecomeGap) return outcome

    // The node has meanwhile pruned the state that the rejected block needs. Report a gap only if a change
    // source proves the node's head. Otherwise the feed would skip ahead again and again, and hide that no
    // block can be proven.
    const canProveHead = await this.#deps.hasSource?.(branch.target.hash)
    if (!canProveHead) return this.#reject(rejectedHash)

    this.#rejected.delete(rejectedHash)
    return 'gap'
  }

  /** Undoes the local blocks above the branch's ancestor, then proves its blocks and passes their frames on. */
  async #execute(branch: Branch, signal: AbortSignal): Promise<AdvanceResult> {
    const startNumber = this.#localHead.number
    await this.#undoTo(branch.ancestor)

    const last = branch.blocks.at(-1)?.hash
    const bytesOf = (fetched: Fetched | 'gap' | undefined) =>
      (typeof fetched === 'object' && fetched.bytes) || 0
    for await (const fetched of fetchAhead(branch.blocks, { fetch: this.#deps.fetch, bytesOf })) {
      signal.throwIfAborted()
      if (fetched === 'gap') return 'gap'
      if (fetched?.header.parentHash !== this.#localHead.hash) return 'left'

      const outcome = await this.#deps.execute(fetched)
      if (outcome === 'gap') return 'gap'
      if (outcome === 'rejected') return this.#reject(fetched.header.hash)

      this.#localHead = outcome.block
      this.#rejected.delete(this.#localHead.hash)
      await this.#deps.onFrame(outcome, this.#countFrame(outcome, last, startNumber))
    }
    return 'reached'
  }

  /**
   * Counts an executed block towards the next head event, and returns whether it is published as a head:
   * - The last block of a branch always is, and so is the `HEAD_EVENT_EVERY_BLOCKS`th since the last head
   * event.
   * - A block that the node once announced as its head, or that reaches `HEAD_EVENT_EVERY_ROWS`, is too,
   * unless it is below `startNumber`. That would lower the feed's head in the middle of a reorg.
   *
   * @param last the last block of its branch
   * @param startNumber the number of the local head before the branch
   */
  #countFrame(
    { block, rows }: EncodedFrame,
    last: BlockHash | undefined,
    startNumber: number,
  ): 'head' | 'passed' {
    const since = this.#sinceHead
    since.blocks++
    since.rows += rows

    const wasAnnounced = this.#deps.announced?.consume(block.hash) === true
    const mustBeHead = since.blocks === HEAD_EVENT_EVERY_BLOCKS || block.hash === last
    const shouldBeHead = wasAnnounced || since.rows >= HEAD_EVENT_EVERY_ROWS
    const wouldLowerHead = block.number < startNumber
    const isHead = mustBeHead || (shouldBeHead && !wouldLowerHead)
    if (!isHead) return 'passed'

    this.#sinceHead = { blocks: 0, rows: 0 }
    return 'head'
  }

  /** Undoes the local blocks above `ancestor`, if there are any, and reports the reorg. */
  async #undoTo(ancestor: BlockRef): Promise<void> {
    const { log, metrics, executor } = this.#deps
    if (sameBlock(ancestor, this.#localHead)) return

    log.info('chain reorg on node', {
      from: describeBlock(this.#localHead),
      ancestor: describeBlock(ancestor),
    })
    metrics.reorgs.add(1)

    const [own] = await Promise.all([
      executor.request('undoTo', { number: ancestor.number }),
      this.#deps.onReorg?.(this.#localHead.hash),
    ])
    this.#localHead = own
  }

  /** Remembers a block as rejected, and schedules its retry. */
  #reject(hash: BlockHash): 'rejected' {
    if (this.#rejected.size >= REJECTED_BLOCKS_MAX) this.#rejected.clear()

    const backoff = this.#rejected.get(hash)?.backoff ?? new Backoff(REJECTED_RETRY)
    this.#rejected.set(hash, { dueMs: this.#deps.clock.nowMs() + backoff.nextMs(), backoff })
    return 'rejected'
  }

  /**
   * Applies blocks from the feed and returns whether there were any. It stops one block below the target, so
   * that the master reaches the node's head only by proving it. Reaching that head makes a master report that
   * it is `serving`, which one that cannot prove blocks must not do.
   */
  async #applyFromFeed(target: BlockRef): Promise<boolean> {
    const before = this.#localHead
    this.#localHead = (await this.#deps.fromFeed?.(this.#localHead, target.number - 1)) ?? this.#localHead
    return this.#localHead.number > before.number
  }
}

type BranchSearchResult = Branch | 'left' | 'tooDeep'

/** A block of the local chain, and the node's blocks above it, oldest first. */
interface Branch {
  readonly ancestor: BlockRef
  readonly blocks: readonly WantedBlock[]
}

/** A branch with the node's head. Far behind the node, a branch ends before that head, at a block that may be pruned. */
interface TargetedBranch extends Branch {
  readonly target: BlockRef
}

/** Finds the branch that connects the local chain to a block of the node. */
class BranchFinder {
  readonly #head: () => BlockRef
  readonly #deps: Pick<ChainWalkerDeps, 'client' | 'executor' | 'announced'>
  readonly #missingBlock: ProblemLog
  readonly #deepFork: ProblemLog
  /**
   * The parents of the blocks that `byParents` has fetched since the node's head was last reached. While a
   * branch cannot be followed, each new head on it then costs the node only the new headers.
   */
  readonly #parents = new Map<BlockHash, Link>()

  /** @param head returns the local head */
  constructor(
    head: () => BlockRef,
    deps: Pick<ChainWalkerDeps, 'client' | 'executor' | 'announced' | 'log'>,
  ) {
    this.#head = head
    this.#deps = deps
    this.#missingBlock = createProblemLog(deps.log, {
      message: 'node is missing a block between its head and the local chain; retrying at the next poll',
      resolved: "node's head connects to the local chain again",
    })
    this.#deepFork = createProblemLog(deps.log, {
      message:
        "node's branch forks below the oldest block that this master can undo; waiting for another head",
      resolved: 'node is back on a branch that this master can follow',
    })
  }

  /** Returns whether a block is on the local chain. */
  async isLocal(ref: BlockRef): Promise<boolean> {
    return (
      ref.number <= this.#head().number &&
      (await this.#deps.executor.request('hashAt', { number: ref.number })) === ref.hash
    )
  }

  /**
   * Returns whether a block is older than the *retained chain*, the local blocks that the executor still
   * remembers and can undo. A crashed node may rewind thousands of blocks before it catches up again, and the
   * executor does not remember that many.
   */
  async isBelowRetained({ number }: BlockRef): Promise<boolean> {
    return (
      number <= this.#head().number && (await this.#deps.executor.request('hashAt', { number })) === undefined
    )
  }

  /**
   * Follows parent hashes from `target`. Returns the common ancestor and the blocks above it, oldest first.
   */
  async byParents(target: BlockRef & Pick<ClientHead, 'parentHash'>): Promise<BranchSearchResult> {
    const own = this.#head()
    // In the usual case, the target is the local head's child, and no call is needed. Its parent hash is
    // checked again when the block has been fetched, and the gas of a single block does not matter.
    if (target.parentHash === own.hash) {
      this.#missingBlock.resolved()
      return { ancestor: own, blocks: [{ hash: target.hash, gasUsed: 0 }] }
    }

    const blocks: WantedBlock[] = []
    let cursor = target
    while (!(await this.isLocal(cursor))) {
      // Wait for another head if the branch forks below the retained chain, because a restarted node may be
      // on a stale branch. If that branch grows more than `FAR_BEHIND_BLOCKS` above the local head,
      // `byNumbers` takes over, and rejects it as a foreign chain.
      if (await this.isBelowRetained(cursor)) {
        this.#deepFork.report({ head: describeBlock(target), own: describeBlock(this.#head()) })
        return 'tooDeep'
      }
      if (cursor.number === 0 || blocks.length >= WALK_BLOCKS_MAX) throw foreignChain(target, this.#head())

      const link = await this.#linkOf(cursor.hash)
      if (link === undefined) {
        this.#missingBlock.report({
          head: describeBlock(target),
          missing: describeBlock(cursor),
          own: describeBlock(this.#head()),
        })
        return 'left'
      }

      blocks.push({ hash: cursor.hash, gasUsed: link.gasUsed })
      cursor = { number: cursor.number - 1, hash: link.parentHash }
    }

    this.#missingBlock.resolved()
    return { ancestor: cursor, blocks: blocks.reverse() }
  }

  /** Returns a block's parent and gas, or undefined if the node does not have the block. */
  async #linkOf(hash: BlockHash): Promise<Link | undefined> {
    // Prefer the announcement. With a round trip for each block, a master that is behind a fast chain would
    // stay behind.
    const known = this.#deps.announced?.linkOf(hash) ?? this.#parents.get(hash)
    if (known !== undefined) return known

    const header = await fetchHeader(this.#deps.client, hash)
    if (header === undefined) return undefined

    const link = { parentHash: header.parentHash, gasUsed: Number(header.gasUsed) }
    if (this.#parents.size >= PARENTS_MAX) this.#parents.clear()
    this.#parents.set(hash, link)
    return link
  }

  /** Finds the common ancestor by number, and returns it with the next window of blocks above it. */
  async byNumbers(target: BlockRef): Promise<BranchSearchResult> {
    const { client, executor } = this.#deps

    let ancestor = this.#head().number
    for (;;) {
      const theirs = await fetchRef(client, ancestor)
      // Give up for now if the node does not return the block, because that is no evidence of another branch.
      if (theirs === undefined) {
        this.#missingBlock.report({
          head: describeBlock(target),
          missing: ancestor,
          own: describeBlock(this.#head()),
        })
        return 'left'
      }

      if (await this.isLocal(theirs)) break
      if (ancestor === 0 || this.#head().number - ancestor >= WALK_BLOCKS_MAX)
        throw foreignChain(target, this.#head())
      ancestor--
    }

    const hash = await executor.request('hashAt', { number: ancestor })
    const numbers = Array.from({ length: WINDOW_BLOCKS }, (_, i) => ancestor + 1 + i)
    const refs = await Promise.all(numbers.map((number) => fetchRefWithGas(client, number)))

    const blocks = refs.filter((ref) => ref !== undefined)
    if (hash === undefined || blocks.length < refs.length) return 'left'
    return { ancestor: { number: ancestor, hash }, blocks }
  }

  /**
   * Forgets the branches that were searched, and logs that the node has left one that forked below the
   * retained chain, if such a branch was reported.
   */
  onHeadReached(): void {
    this.#parents.clear()
    this.#deepFork.resolved()
  }
}

function foreignChain(target: BlockRef, own: BlockRef): Fault {
  return new Fault(
    'master/foreign-chain',
    `the node's block ${describeBlock(target)} has no common ancestor with the local head ${describeBlock(own)} within ${WALK_BLOCKS_MAX} blocks`,
    { target: target.hash, own: own.hash },
  )
}
