/**
 * Brings the master's store to the head of the execution client. A new head may be twenty blocks further, on another branch, or an ancestor. So
 * the walk follows the parents by hash to a block of the store, undoes the blocks above it, and executes the branch, parents first. If the
 * store is far behind, hashes are asked for by number, in windows. Each block is still fetched by its hash and executed only on its parent. So
 * a branch that changes meanwhile is noticed at a wrong parent.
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

/** Further behind than this, hashes come by number. */
const FAR_BEHIND_BLOCKS = 256
/**
 * Block numbers requested at once when far behind. The newest are left out, because they may still change.
 */
const WINDOW_BLOCKS = 128
/** The longest branch that is walked by parents: deeper than any horizon of undoing. */
const WALK_BLOCKS_MAX = masterLimits.reorgDepthMax.value
/** Whole blocks fetched ahead of the one that is executed. */
const AHEAD_BLOCKS_MAX = 8
/** Further behind than this, or at a gap, blocks are taken from the feed as far as they are there. */
const FROM_FEED_BLOCKS = 32
/** A head is named at least this often while a long branch is executed. */
const NAMED_EVERY_BLOCKS = 32
/** Blocks remembered as refused, so that each new head on top of one is not executed again. */
const REJECTED_BLOCKS_MAX = 64
/** The cause may have been a wrong answer that the client does not repeat. */
const REJECTED_RETRY_MS = 30_000

/**
 * `left`: the client no longer has that branch, or is far behind; its next head tells where it went.
 * `gap`: the client no longer has the state on which the next block is executed.
 * `held`: the next block is above the ceiling.
 */
export type Advance = 'reached' | 'left' | 'refused' | 'gap' | 'held'

export interface WalkCollaborators {
  readonly client: ExecutionClient
  readonly executor: ExecutorDoor
  /** A block with all that its execution needs; undefined if the client does not have it (any more). */
  readonly fetch: (hash: BlockHash) => Promise<ToExecute | 'gap' | undefined>
  readonly execute: (fetched: ToExecute) => Promise<Executed | 'gap'>
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: MasterMetrics
  /**
   * Called for each executed block, which becomes the head or is only passed. Resolves when there is room for
   * the next.
   */
  readonly onFrame: (frame: EncodedFrame, role: 'head' | 'passed') => Promise<void>
  /** Heads of the client that came while this master was busy. */
  readonly announced?: { take(hash: BlockHash): boolean }
  /** The highest number that may be executed now. */
  readonly ceiling?: () => number
  /** Takes blocks above the local head from elsewhere, up to a number; gives the new local head. */
  readonly fromFeed?: (own: BlockRef, upTo: number, signal: AbortSignal) => Promise<BlockRef>
  /** The client's head is a block whose frame was handed on before; resolves when there is room for the next. */
  readonly onHead: (head: BlockRef) => Promise<void>
}

export interface Walk {
  head(): BlockRef
  /** @throws Fault master/foreign-chain, replica/too-deep, and those of ExecutionClient.call */
  advance(target: BlockRef, signal: AbortSignal): Promise<Advance>
  /** The executor was opened again at this block. */
  restart(at: BlockRef): void
}

export function createWalk(start: BlockRef, parts: WalkCollaborators): Walk {
  const { client, executor, clock, log, metrics, ceiling = () => Number.POSITIVE_INFINITY } = parts
  const orphaned = logTrouble(log, {
    says: 'the client does not give a block between its head and the own chain: the next poll tries again',
    over: "the client's head leads to the own chain again",
  })
  const astray = logTrouble(log, {
    says: "the client's branch begins below the oldest block that this master can undo: it waits for another head",
    over: 'the client is on a branch that this master can follow again',
  })
  /** The time from which each refused block may be executed again. */
  const refused = new Map<BlockHash, number>()
  let own = start
  /** Blocks handed on since a head was last named, including those of abandoned branches. */
  let unnamed = 0
  /** The client has refused what the block above this one needs, from that time on. */
  let failing: { readonly above: BlockHash; readonly sinceMs: number } | undefined

  /** A killed client may go back thousands of blocks, and comes forward again. An executor without a store does not know them. */
  const isForgotten = async ({ number }: BlockRef): Promise<boolean> =>
    number <= own.number && (await executor.ask('hashAt', { number })) === undefined

  const isOwn = async (ref: BlockRef): Promise<boolean> =>
    ref.number <= own.number && (await executor.ask('hashAt', { number: ref.number })) === ref.hash

  /**
   * The blocks from the local chain to `target`, oldest first, and the block of the local chain below them.
   */
  const byParents = async (target: BlockRef): Promise<Found> => {
    const hashes: BlockHash[] = []
    let cursor = target
    while (!(await isOwn(cursor))) {
      // A restarted client may be on a branch that the chain has left. One that grows far ahead is a foreign chain.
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
      // A block that the client refuses or lacks is no sign of another branch.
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
    log.info('the client left a branch', { from: describeBlock(own), ancestor: describeBlock(ancestor) })
    metrics.reorgs.add(1)
    own = await executor.ask('undoTo', { number: ancestor.number })
  }

  const refuse = (hash: BlockHash): 'refused' => {
    if (refused.size >= REJECTED_BLOCKS_MAX) refused.clear()
    refused.set(hash, clock.nowMs() + REJECTED_RETRY_MS)
    return 'refused'
  }

  /** A block that was refused is never skipped as a gap: only an operator may decide that, by a restart. */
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
      // Half a reorganisation must not lower the head.
      const wasHead = parts.announced?.take(own.hash) === true && own.number >= before
      const isNamed = ++unnamed === NAMED_EVERY_BLOCKS || own.hash === last || wasHead
      if (isNamed) unnamed = 0
      await parts.onFrame(outcome.frame, isNamed ? 'head' : 'passed')
    }
    return 'reached'
  }

  /** If a branch cannot be executed to its end, replicas still get its good blocks. */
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
      // The trouble may pass, so half a reorganisation must not lower the head.
      if (thrown instanceof Fault && !signal.aborted && own.number > before) await nameOwn()
      throw thrown
    }
  }

  /** Whether the feed had a block. Never the target: a master that cannot execute a head does not serve. */
  const takeFromFeed = async (target: BlockRef, signal: AbortSignal): Promise<boolean> => {
    const before = own
    own = (await parts.fromFeed?.(own, target.number - 1, signal)) ?? own
    return own.number > before.number
  }

  /**
   * A restarted client may lack even recent states, and other masters may have published those blocks. geth does
   * not admit such a gap, but keeps failing. One error is no reason to trust another master.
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

  /** Saves the client a walk. On another branch there would be lower blocks to execute. */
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
      // If the target is an ancestor (the client lost its newest blocks), the master keeps its state. The
      // feed decides whether this head counts.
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

/** Blocks in order, a few of them fetched while the first is executed. */
async function* fetchAhead(
  fetch: WalkCollaborators['fetch'],
  hashes: readonly BlockHash[],
): AsyncGenerator<Awaited<ReturnType<WalkCollaborators['fetch']>>, void, undefined> {
  const fetching: ReturnType<WalkCollaborators['fetch']>[] = []
  let asked = 0
  for (let i = 0; i < hashes.length; i++) {
    for (; asked < hashes.length && asked < i + AHEAD_BLOCKS_MAX; asked++) {
      const fetched = fetch(hashes[asked] as BlockHash)
      fetched.catch(() => {}) // seen when its turn comes, or never: the branch was left
      fetching.push(fetched)
    }
    yield await fetching.shift()
  }
}

function foreignChain(target: BlockRef, own: BlockRef): Fault {
  return new Fault(
    'master/foreign-chain',
    `the client's block ${describeBlock(target)} does not meet the own chain at ${describeBlock(own)} within ${WALK_BLOCKS_MAX} blocks`,
    { target: target.hash, own: own.hash },
  )
}
