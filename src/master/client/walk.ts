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
import { type Logger, logTrouble } from '#io/logger.ts'
import type { ExecutionClient } from './client.ts'
import { fetchHeader, fetchRef } from './fetch.ts'
import type { EncodedFrame, Executed, ExecutorDoor, ToExecute } from '#master/execute/messages.ts'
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
const AHEAD_BLOCKS_MAX = 8
/** When further behind than this, or at a gap, blocks are applied from the feed as far as it has them. */
const FROM_FEED_BLOCKS = 32
/** A head event is published at least this often while a long branch is executed. */
const NAMED_EVERY_BLOCKS = 32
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
 * - `refused`: a block is invalid, or the branch forks below the oldest block that can be undone.
 * - `gap`: the client no longer has the parent state of the next block.
 * - `held`: the next block is above the ceiling.
 */
export type Advance = 'reached' | 'left' | 'refused' | 'gap' | 'held'

export interface WalkCollaborators {
  readonly client: ExecutionClient
  readonly executor: ExecutorDoor
  /**
   * Fetches a block with everything needed to execute it. Resolves with undefined if the client does not have
   * it.
   */
  readonly fetch: (hash: BlockHash) => Promise<ToExecute | 'gap' | undefined>
  readonly execute: (fetched: ToExecute) => Promise<Executed | 'gap'>
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: MasterMetrics
  /**
   * Called for each executed block, which is either a new head or an intermediate block (`passed`). Resolves
   * when there is capacity for the next one.
   */
  readonly onFrame: (frame: EncodedFrame, role: 'head' | 'passed') => Promise<void>
  /** Heads that the client announced while this master was busy. */
  readonly announced?: { take(hash: BlockHash): boolean }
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

export interface Walk {
  head(): BlockRef
  /**
   * Advances the local chain to `target`.
   *
   * @throws Fault master/foreign-chain, replica/reorg-too-deep, and the errors of ExecutionClient.call
   */
  advance(target: BlockRef, signal: AbortSignal): Promise<Advance>
  /** Resets the local head after the executor was reopened at this block. */
  restart(at: BlockRef): void
}

export function createWalk(start: BlockRef, parts: WalkCollaborators): Walk {
  const { client, executor, clock, log, metrics, ceiling = () => Number.POSITIVE_INFINITY } = parts
  const orphaned = logTrouble(log, {
    says: 'execution client is missing a block between its head and the local chain; retrying at the next poll',
    over: "execution client's head connects to the local chain again",
  })
  const astray = logTrouble(log, {
    says: "execution client's branch forks below the oldest block that this master can undo; waiting for another head",
    over: 'execution client is back on a branch that this master can follow',
  })
  /** The time at which each rejected block may be retried. */
  const refused = new Map<BlockHash, number>()
  let own = start
  /** Blocks passed to `onFrame` since the last head event, including those of abandoned branches. */
  let unnamed = 0
  /** Since when the client has failed to serve what the child of `above` needs. */
  let failing: { readonly above: BlockHash; readonly sinceMs: number } | undefined

  /**
   * Returns whether a block is below the retained chain. A crashed client may rewind thousands of blocks
   * before it catches up again, and a stateless executor does not remember that many.
   */
  const isForgotten = async ({ number }: BlockRef): Promise<boolean> =>
    number <= own.number && (await executor.ask('hashAt', { number })) === undefined

  const isOwn = async (ref: BlockRef): Promise<boolean> =>
    ref.number <= own.number && (await executor.ask('hashAt', { number: ref.number })) === ref.hash

  /**
   * Follows parent hashes from `target`. Returns the common ancestor and the hashes above it, oldest first.
   */
  const byParents = async (target: BlockRef): Promise<Found> => {
    const hashes: BlockHash[] = []
    let cursor = target
    while (!(await isOwn(cursor))) {
      // A restarted client may be on a stale branch. It counts as a foreign chain only if it grows far ahead.
      if (await isForgotten(cursor)) {
        astray.met({ head: describeBlock(target), own: describeBlock(own) })
        return 'refused'
      }
      if (cursor.number === 0 || hashes.length >= WALK_BLOCKS_MAX) throw foreignChain(target, own)
      const header = await fetchHeader(client, cursor.hash)
      if (header === undefined) {
        orphaned.met({ head: describeBlock(target), missing: describeBlock(cursor), own: describeBlock(own) })
        return 'left'
      }
      hashes.push(cursor.hash)
      cursor = { number: header.number - 1, hash: header.parentHash }
    }
    orphaned.over()
    return { ancestor: cursor, hashes: hashes.reverse() }
  }

  const byNumbers = async (target: BlockRef): Promise<Found> => {
    let ancestor = own.number
    for (;;) {
      const theirs = await fetchRef(client, ancestor)
      // An error or a missing block is no evidence of another branch.
      if (theirs === undefined) {
        orphaned.met({ head: describeBlock(target), missing: ancestor, own: describeBlock(own) })
        return 'left'
      }
      if (await isOwn(theirs)) break
      if (ancestor === 0 || own.number - ancestor >= WALK_BLOCKS_MAX) throw foreignChain(target, own)
      ancestor--
    }
    const hash = await executor.ask('hashAt', { number: ancestor })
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
    own = await executor.ask('undoTo', { number: ancestor.number })
  }

  const refuse = (hash: BlockHash): 'refused' => {
    if (refused.size >= REJECTED_BLOCKS_MAX) refused.clear()
    refused.set(hash, clock.nowMs() + REJECTED_RETRY_MS)
    return 'refused'
  }

  /**
   * A rejected block is never skipped as a gap. Only an operator may decide that, by restarting the master.
   */
  const executeUnlessRefused = async (branch: Branch, signal: AbortSignal): Promise<Advance> => {
    const doubted = branch.hashes.find((hash) => refused.has(hash))
    if (doubted === undefined) return execute(branch, signal)
    if (clock.nowMs() < (refused.get(doubted) as number)) return 'refused'
    const outcome = await execute(branch, signal)
    return outcome === 'gap' && refused.has(doubted) ? refuse(doubted) : outcome
  }

  const execute = async (branch: Branch, signal: AbortSignal): Promise<Advance> => {
    const before = own.number
    await undoTo(branch.ancestor)
    const last = branch.hashes.at(-1)
    for await (const fetched of fetchAhead(parts.fetch, branch.hashes)) {
      signal.throwIfAborted()
      if (own.number >= ceiling()) return 'held'
      if (fetched === 'gap') return 'gap'
      if (fetched?.block.header.parentHash !== own.hash) return 'left'
      const outcome = await parts.execute(fetched)
      if (outcome === 'gap') return 'gap'
      if ('refusal' in outcome) return refuse(fetched.block.header.hash)
      own = outcome.frame.block
      refused.delete(own.hash)
      // A partly applied reorg must not lower the head.
      const wasHead = parts.announced?.take(own.hash) === true && own.number >= before
      const isNamed = ++unnamed === NAMED_EVERY_BLOCKS || own.hash === last || wasHead
      if (isNamed) unnamed = 0
      await parts.onFrame(outcome.frame, isNamed ? 'head' : 'passed')
    }
    return 'reached'
  }

  /**
   * Executes a branch. If it fails partway, its valid blocks still get a head event so that replicas apply
   * them.
   */
  const executeGood = async (branch: Branch, signal: AbortSignal): Promise<Advance> => {
    const nameOwn = async (): Promise<void> => {
      if (unnamed === 0) return
      unnamed = 0
      await parts.onHead(own)
    }
    const before = own.number
    try {
      const outcome = await executeUnlessRefused(branch, signal)
      if (outcome !== 'left') await nameOwn()
      return outcome
    } catch (thrown) {
      // The error may be transient, so a partly applied reorg must not lower the head.
      if (thrown instanceof Fault && !signal.aborted && own.number > before) await nameOwn()
      throw thrown
    }
  }

  /**
   * Applies blocks from the feed and returns whether there were any. It stops below the target, because a
   * master that cannot execute the head must not serve.
   */
  const takeFromFeed = async (target: BlockRef, signal: AbortSignal): Promise<boolean> => {
    const before = own
    own = (await parts.fromFeed?.(own, target.number - 1, signal)) ?? own
    return own.number > before.number
  }

  /**
   * Executes a branch, and falls back to the feed at a gap. A restarted client may lack even recent states,
   * while other masters have published those blocks. geth does not report such a gap but keeps failing, so
   * persistent errors count as a gap too. A single error is no reason to trust another master.
   */
  const executeOrTake = async (
    branch: Branch,
    take: () => Promise<boolean>,
    signal: AbortSignal,
  ): Promise<Advance | 'taken'> => {
    try {
      const outcome = await executeGood(branch, signal)
      return outcome === 'gap' && (await take()) ? 'taken' : outcome
    } catch (thrown) {
      if (faultCode(thrown) !== 'master/client-error' || signal.aborted) throw thrown
      if (failing?.above !== own.hash) failing = { above: own.hash, sinceMs: clock.nowMs() }
      if (clock.nowMs() - failing.sinceMs >= FOLLOW_FAILURE_TIMEOUT_MS && (await take())) return 'taken'
      throw thrown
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
      unnamed = 0
    },
    async advance(target, signal) {
      let named = false
      // Only once: the feed may be on another branch, which the next round undoes.
      let hasTaken = false
      const take = async () => !hasTaken && (hasTaken = await takeFromFeed(target, signal))
      if (await isForgotten(target)) return 'left'
      while (!(await isOwn(target))) {
        if (target.number > own.number + FROM_FEED_BLOCKS) await takeFromFeed(target, signal)
        if (await isOwn(target)) break
        if (await isAtCeiling()) return 'held'
        const far = target.number > own.number + FAR_BEHIND_BLOCKS
        const branch = far ? await byNumbers(target) : await byParents(target)
        const outcome = typeof branch === 'string' ? branch : await executeOrTake(branch, take, signal)
        if (outcome === 'taken') continue
        if (outcome !== 'reached') return outcome
        named = true
        if (far) log.info('catching up', { head: own.number, target: target.number })
      }
      astray.over()
      // If the target is an ancestor (the client lost its newest blocks), the master keeps its state. Fork
      // choice decides whether this head counts.
      if (!named) await parts.onHead(target)
      return 'reached'
    },
  }
}

type Found = Branch | 'left' | 'refused'

interface Branch {
  readonly ancestor: BlockRef
  readonly hashes: readonly BlockHash[]
}

/** Yields blocks in order, prefetching the next few while the caller executes the current one. */
async function* fetchAhead(
  fetch: WalkCollaborators['fetch'],
  hashes: readonly BlockHash[],
): AsyncGenerator<Awaited<ReturnType<WalkCollaborators['fetch']>>, void, undefined> {
  const fetching: ReturnType<WalkCollaborators['fetch']>[] = []
  let asked = 0
  for (let i = 0; i < hashes.length; i++) {
    for (; asked < hashes.length && asked < i + AHEAD_BLOCKS_MAX; asked++) {
      const fetched = fetch(hashes[asked] as BlockHash)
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
