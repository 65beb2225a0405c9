/**
 * The chain walker advances the master's local chain to the execution client's head, which may be many blocks
 * ahead, on another branch, or an ancestor.
 *
 * It follows parent hashes back to a local block, undoes the local blocks above it, and executes the new
 * branch in order. When far behind, it looks up hashes by number, one window at a time. Each block is still
 * fetched by hash and executed only on its parent, so a concurrent reorg shows up as a parent mismatch.
 */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import { describeBlock, sameBlock } from '#chain/block/block-ref.ts'
import { Fault, faultCode } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import { type Logger, createProblemLog } from '#io/logger.ts'
import type { ExecutionClient } from './client.ts'
import { fetchHeader, fetchRef } from './fetch.ts'
import type {
  EncodedFrame,
  ExecutionResult,
  ExecutorClient,
  ExecutionInput,
} from '#master/execute/messages.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import { FOLLOW_FAILURE_TIMEOUT_MS, masterLimits } from '#master/limits.ts'

/** When further behind than this, hashes are looked up by number. */
const FAR_BEHIND_BLOCKS = 256
/**
 * Block numbers requested at once when far behind. The newest are left out, because they may still change.
 */
const WINDOW_BLOCKS = 128
/** The longest branch that is followed by parent hashes. It exceeds the depth that can be undone. */
const WALK_BLOCKS_MAX = masterLimits.reorgDepthMax.value
/** Full blocks that are prefetched while one executes. */
const PREFETCH_BLOCKS_MAX = 8
/** When further behind than this, or at a gap, blocks are applied from the feed as far as it has them. */
const FROM_FEED_BLOCKS = 32
/** A head event is published at least this often while a long branch is executed. */
const HEAD_EVENT_EVERY_BLOCKS = 32
/** Rejected blocks that are remembered, so that each new head on top of one does not execute it again. */
const REJECTED_BLOCKS_MAX = 64
/**
 * Delay before a rejected block is retried. The cause may have been a single bad response from the client.
 */
const REJECTED_RETRY_MS = 30_000

/**
 * The result of advancing to a head:
 * - `reached`: the head is on the local chain.
 * - `left`: the client no longer has that branch, or is far behind. Its next head shows where it went.
 * - `rejected`: a block is invalid, or the branch forks below the oldest block that can be undone.
 * - `gap`: the client no longer has the parent state of the next block.
 * - `held`: the next block is above the ceiling.
 */
export type AdvanceResult = 'reached' | 'left' | 'rejected' | 'gap' | 'held'

export interface ChainWalkerDeps {
  readonly client: ExecutionClient
  readonly executor: ExecutorClient
  /**
   * Fetches a block with everything needed to execute it. Resolves with undefined if the client does not have
   * it.
   */
  readonly fetch: (hash: BlockHash) => Promise<ExecutionInput | 'gap' | undefined>
  readonly execute: (fetched: ExecutionInput) => Promise<ExecutionResult | 'gap'>
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: MasterMetrics
  /**
   * Called for each executed block, which is either a new head or an intermediate block (`passed`). Resolves
   * when there is capacity for the next one.
   */
  readonly onFrame: (frame: EncodedFrame, role: 'head' | 'passed') => Promise<void>
  /** Heads that the client announced while this master was busy. */
  readonly announced?: { consume(hash: BlockHash): boolean }
  /** Returns the highest block number that may be executed now. */
  readonly ceiling?: () => number
  /** Applies blocks from the feed on top of the local head, up to `upTo`, and returns the new local head. */
  readonly fromFeed?: (own: BlockRef, upTo: number, signal: AbortSignal) => Promise<BlockRef>
  /**
   * Called for a new head whose frame was already passed to `onFrame`. Resolves when there is capacity for
   * the next one.
   */
  readonly onHead: (head: BlockRef) => Promise<void>
}

export interface ChainWalker {
  head(): BlockRef
  /**
   * Advances the local chain to `target`.
   *
   * @throws Fault master/foreign-chain, replica/reorg-too-deep, and the errors of ExecutionClient.call
   */
  advance(target: BlockRef, signal: AbortSignal): Promise<AdvanceResult>
  /** Resets the local head after the executor was reopened at this block. */
  restart(at: BlockRef): void
}

export function createChainWalker(start: BlockRef, deps: ChainWalkerDeps): ChainWalker {
  const { client, executor, clock, log, metrics, ceiling = () => Number.POSITIVE_INFINITY } = deps
  const missingBlock = createProblemLog(log, {
    message:
      'execution client is missing a block between its head and the local chain; retrying at the next poll',
    resolved: "execution client's head connects to the local chain again",
  })
  const deepFork = createProblemLog(log, {
    message:
      "execution client's branch forks below the oldest block that this master can undo; waiting for another head",
    resolved: 'execution client is back on a branch that this master can follow',
  })
  /** The time at which each rejected block may be retried. */
  const rejected = new Map<BlockHash, number>()
  let own = start
  /** Blocks passed to `onFrame` since the last head event, including those of abandoned branches. */
  let blocksSinceHead = 0
  /** Since when the client has failed to serve what the child of `above` needs. */
  let failing: { readonly above: BlockHash; readonly sinceMs: number } | undefined

  /**
   * Returns whether a block is below the retained chain. A crashed client may rewind thousands of blocks
   * before it catches up again, and a stateless executor does not remember that many.
   */
  const isBelowRetained = async ({ number }: BlockRef): Promise<boolean> =>
    number <= own.number && (await executor.request('hashAt', { number })) === undefined

  const isLocal = async (ref: BlockRef): Promise<boolean> =>
    ref.number <= own.number && (await executor.request('hashAt', { number: ref.number })) === ref.hash

  /**
   * Follows parent hashes from `target`. Returns the common ancestor and the hashes above it, oldest first.
   */
  const byParents = async (target: BlockRef): Promise<BranchSearchResult> => {
    const hashes: BlockHash[] = []
    let cursor = target
    while (!(await isLocal(cursor))) {
      // A restarted client may be on a stale branch. It counts as a foreign chain only if it grows far ahead.
      if (await isBelowRetained(cursor)) {
        deepFork.report({ head: describeBlock(target), own: describeBlock(own) })
        return 'rejected'
      }
      if (cursor.number === 0 || hashes.length >= WALK_BLOCKS_MAX) throw foreignChain(target, own)
      const header = await fetchHeader(client, cursor.hash)
      if (header === undefined) {
        missingBlock.report({
          head: describeBlock(target),
          missing: describeBlock(cursor),
          own: describeBlock(own),
        })
        return 'left'
      }
      hashes.push(cursor.hash)
      cursor = { number: header.number - 1, hash: header.parentHash }
    }
    missingBlock.resolved()
    return { ancestor: cursor, hashes: hashes.reverse() }
  }

  const byNumbers = async (target: BlockRef): Promise<BranchSearchResult> => {
    let ancestor = own.number
    for (;;) {
      const theirs = await fetchRef(client, ancestor)
      // An error or a missing block is no evidence of another branch.
      if (theirs === undefined) {
        missingBlock.report({ head: describeBlock(target), missing: ancestor, own: describeBlock(own) })
        return 'left'
      }
      if (await isLocal(theirs)) break
      if (ancestor === 0 || own.number - ancestor >= WALK_BLOCKS_MAX) throw foreignChain(target, own)
      ancestor--
    }
    const hash = await executor.request('hashAt', { number: ancestor })
    const numbers = Array.from({ length: WINDOW_BLOCKS }, (_, i) => ancestor + 1 + i)
    const refs = await Promise.all(numbers.map((number) => fetchRef(client, number)))
    const hashes = refs.flatMap((ref) => ref?.hash ?? [])
    if (hash === undefined || hashes.length < refs.length) return 'left'
    return { ancestor: { number: ancestor, hash }, hashes }
  }

  const undoTo = async (ancestor: BlockRef): Promise<void> => {
    if (sameBlock(ancestor, own)) return
    log.info('chain reorg on execution client', {
      from: describeBlock(own),
      ancestor: describeBlock(ancestor),
    })
    metrics.reorgs.add(1)
    own = await executor.request('undoTo', { number: ancestor.number })
  }

  const reject = (hash: BlockHash): 'rejected' => {
    if (rejected.size >= REJECTED_BLOCKS_MAX) rejected.clear()
    rejected.set(hash, clock.nowMs() + REJECTED_RETRY_MS)
    return 'rejected'
  }

  /**
   * A rejected block is never skipped as a gap. Only an operator may decide that, by restarting the master.
   */
  const executeUnlessRejected = async (branch: Branch, signal: AbortSignal): Promise<AdvanceResult> => {
    const suspect = branch.hashes.find((hash) => rejected.has(hash))
    if (suspect === undefined) return execute(branch, signal)
    if (clock.nowMs() < (rejected.get(suspect) as number)) return 'rejected'
    const outcome = await execute(branch, signal)
    return outcome === 'gap' && rejected.has(suspect) ? reject(suspect) : outcome
  }

  const execute = async (branch: Branch, signal: AbortSignal): Promise<AdvanceResult> => {
    const before = own.number
    await undoTo(branch.ancestor)
    const last = branch.hashes.at(-1)
    for await (const fetched of fetchAhead(deps.fetch, branch.hashes)) {
      signal.throwIfAborted()
      if (own.number >= ceiling()) return 'held'
      if (fetched === 'gap') return 'gap'
      if (fetched?.block.header.parentHash !== own.hash) return 'left'
      const outcome = await deps.execute(fetched)
      if (outcome === 'gap') return 'gap'
      if ('rejection' in outcome) return reject(fetched.block.header.hash)
      own = outcome.frame.block
      rejected.delete(own.hash)
      // A partly applied reorg must not lower the head.
      const wasHead = deps.announced?.consume(own.hash) === true && own.number >= before
      const isHead = ++blocksSinceHead === HEAD_EVENT_EVERY_BLOCKS || own.hash === last || wasHead
      if (isHead) blocksSinceHead = 0
      await deps.onFrame(outcome.frame, isHead ? 'head' : 'passed')
    }
    return 'reached'
  }

  /**
   * Executes a branch. If it fails partway, its valid blocks still get a head event so that replicas apply
   * them.
   */
  const executeValidPrefix = async (branch: Branch, signal: AbortSignal): Promise<AdvanceResult> => {
    const publishLocalHead = async (): Promise<void> => {
      if (blocksSinceHead === 0) return
      blocksSinceHead = 0
      await deps.onHead(own)
    }
    const before = own.number
    try {
      const outcome = await executeUnlessRejected(branch, signal)
      if (outcome !== 'left') await publishLocalHead()
      return outcome
    } catch (error) {
      // The error may be transient, so a partly applied reorg must not lower the head.
      if (error instanceof Fault && !signal.aborted && own.number > before) await publishLocalHead()
      throw error
    }
  }

  /**
   * Applies blocks from the feed and returns whether there were any. It stops below the target, because a
   * master that cannot execute the head must not serve.
   */
  const applyFromFeed = async (target: BlockRef, signal: AbortSignal): Promise<boolean> => {
    const before = own
    own = (await deps.fromFeed?.(own, target.number - 1, signal)) ?? own
    return own.number > before.number
  }

  /**
   * Executes a branch, and falls back to the feed at a gap. A restarted client may lack even recent states,
   * while other masters have published those blocks. geth does not report such a gap but keeps failing, so
   * persistent errors count as a gap too. A single error is no reason to trust another master.
   */
  const executeOrApply = async (
    branch: Branch,
    take: () => Promise<boolean>,
    signal: AbortSignal,
  ): Promise<AdvanceResult | 'appliedFromFeed'> => {
    try {
      const outcome = await executeValidPrefix(branch, signal)
      return outcome === 'gap' && (await take()) ? 'appliedFromFeed' : outcome
    } catch (error) {
      if (faultCode(error) !== 'master/client-error' || signal.aborted) throw error
      if (failing?.above !== own.hash) failing = { above: own.hash, sinceMs: clock.nowMs() }
      if (clock.nowMs() - failing.sinceMs >= FOLLOW_FAILURE_TIMEOUT_MS && (await take()))
        return 'appliedFromFeed'
      throw error
    }
  }

  /**
   * Avoids a pointless walk at the ceiling. If the client is on another branch, there may be lower blocks to
   * execute.
   */
  const isAtCeiling = async (): Promise<boolean> =>
    own.number >= ceiling() && (await fetchRef(client, own.number))?.hash === own.hash

  return {
    head: () => own,
    restart(at) {
      own = at
      blocksSinceHead = 0
    },
    async advance(target, signal) {
      let named = false
      // Only once: the feed may be on another branch, which the next round undoes.
      let hasUsedFeed = false
      const take = async () => !hasUsedFeed && (hasUsedFeed = await applyFromFeed(target, signal))
      if (await isBelowRetained(target)) return 'left'
      while (!(await isLocal(target))) {
        if (target.number > own.number + FROM_FEED_BLOCKS) await applyFromFeed(target, signal)
        if (await isLocal(target)) break
        if (await isAtCeiling()) return 'held'
        const far = target.number > own.number + FAR_BEHIND_BLOCKS
        const branch = far ? await byNumbers(target) : await byParents(target)
        const outcome = typeof branch === 'string' ? branch : await executeOrApply(branch, take, signal)
        if (outcome === 'appliedFromFeed') continue
        if (outcome !== 'reached') return outcome
        named = true
        if (far) log.info('catching up', { head: own.number, target: target.number })
      }
      deepFork.resolved()
      // If the target is an ancestor (the client lost its newest blocks), the master keeps its state. Fork
      // choice decides whether this head counts.
      if (!named) await deps.onHead(target)
      return 'reached'
    },
  }
}

type BranchSearchResult = Branch | 'left' | 'rejected'

interface Branch {
  readonly ancestor: BlockRef
  readonly hashes: readonly BlockHash[]
}

/** Yields blocks in order, prefetching the next few while the caller executes the current one. */
async function* fetchAhead(
  fetch: ChainWalkerDeps['fetch'],
  hashes: readonly BlockHash[],
): AsyncGenerator<Awaited<ReturnType<ChainWalkerDeps['fetch']>>, void, undefined> {
  const fetching: ReturnType<ChainWalkerDeps['fetch']>[] = []
  let requested = 0
  for (let i = 0; i < hashes.length; i++) {
    for (; requested < hashes.length && requested < i + PREFETCH_BLOCKS_MAX; requested++) {
      const fetched = fetch(hashes[requested] as BlockHash)
      fetched.catch(() => {}) // rethrown when awaited, or dropped if the branch is abandoned
      fetching.push(fetched)
    }
    yield await fetching.shift()
  }
}

function foreignChain(target: BlockRef, own: BlockRef): Fault {
  return new Fault(
    'master/foreign-chain',
    `the execution client's block ${describeBlock(target)} has no common ancestor with the local head ${describeBlock(own)} within ${WALK_BLOCKS_MAX} blocks`,
    { target: target.hash, own: own.hash },
  )
}
