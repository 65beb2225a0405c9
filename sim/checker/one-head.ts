/**
 * Checker for P3 (one head). It treats all users of the gateway as a single caller, and checks that:
 * - the head of a response is never at an earlier feed position than the head of any response received before
 *   the request was sent, even across gateway restarts;
 * - a `pending` block reveals only a block that was served before any later request;
 * - the finalized block never decreases;
 * - a replica moves to a lower head only after a hold period;
 * - a replica's head is always the one that fork choice selects from the feed's records.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { describe } from '#sim/client/consensus.ts'
import type { Query, ResponseItem } from '#sim/user/exchange.ts'
import type { ResponseAtBlock, Checker, CheckerDeps } from './checker.ts'
import { type Decision, type Decisions, isOnChain, replayForkChoice } from '#sim/expected/decisions.ts'

/**
 * Minimum hold period before a lower head. A hold lasts two block times, and replicas assume a block time of
 * at least 50 ms. The margin allows for fast clocks.
 */
const HOLD_MS_MIN = 80

interface Observation {
  readonly sentMs: number
  readonly receivedMs: number
  readonly block: BuiltBlock
  readonly finalized: number | undefined
  readonly safe: BuiltBlock | undefined
  /** The simulated nodes return their head as the `pending` block. */
  readonly revealed: BuiltBlock | undefined
  readonly user: string
}

interface Commit {
  readonly replica: string
  readonly atMs: number
  /** How often the feed had lost its tail by then. */
  readonly losses: number
  /** How often the replica had lost power by then. */
  readonly crashes: number
  /** One past the position of the last record that the replica has applied. */
  readonly position: number
  readonly head: BuiltBlock
  readonly safe: BlockRef
  readonly finalized: BlockRef
}

/** @param followsNode set if served heads may be missing from the feed, so that follows-node.ts checks their order */
export function createOneHeadChecker(
  { world, consensus, cluster }: CheckerDeps,
  followsNode = false,
): Checker {
  const observations: Observation[] = []
  const commits: Commit[] = []
  const fail = (what: string): void => world.violate('P3', what)

  return {
    onResponse(response) {
      const { sentMs, receivedMs, user, minBlock } = response.exchange
      if (response.block.number < minBlock)
        fail(`${user} requested block ${minBlock} or higher but was served at block ${response.block.number}`)
      const finalized = blockIn(response, (query) => query.kind === 'blockTag' && query.tag === 'finalized')
      const safe = blockIn(response, (query) => query.kind === 'blockTag' && query.tag === 'safe')
      const pending = blockIn(response, ({ kind }) => kind === 'pending')
      observations.push({
        sentMs,
        receivedMs,
        user,
        block: response.block,
        finalized: finalized?.number,
        safe: safe && consensus.block(safe.hash),
        revealed: pending && consensus.block(pending.hash),
      })
    },
    onCommit(replica, { heads, position }) {
      const head = consensus.block(heads.head.hash)
      assert(head !== undefined, "a replica's head must be a simulated block")
      const { safe, finalized } = heads
      commits.push({
        replica,
        atMs: world.scheduler.nowMs(),
        losses: cluster.monitor.lostFeeds().length,
        crashes: cluster.replicas.find(({ process }) => process.name === replica)?.disk.crashes() ?? 0,
        position,
        head,
        safe,
        finalized,
      })
    },
    onEnd(decisions) {
      const feeds = [
        ...cluster.monitor
          .lostFeeds()
          .map((records) => (records.length > 0 ? replayForkChoice(records, consensus.block) : undefined)),
        decisions,
      ]
      const { readableMs } = cluster.monitor
      const last = new Map<string, Commit>()
      for (const commit of commits) {
        const before = last.get(commit.replica)
        last.set(commit.replica, commit)
        // A store stays at a lost position until it has rejoined the feed.
        let failure = `${commit.replica} applied a record of an empty feed`
        const isExplained = feeds.slice(0, commit.losses + 1).some((feed, losses) => {
          if (feed === undefined) return false
          const failures: string[] = []
          const note = (what: string): void => void failures.push(what)
          checkCommit(commit, feed, note)
          // A power cut between two commits takes the store back to its checkpoint, which is no reorg.
          if (failures.length === 0 && before?.crashes === commit.crashes)
            checkHold([before, commit], feed, (position) => readableMs(position, losses), note)
          failure = failures[0] ?? failure
          return failures.length === 0
        })
        if (!isExplained) fail(failure)
      }
      checkFinalized(observations, fail)
      // If the feed has reused positions, no-step-back.ts checks the order.
      if (followsNode || feeds.length > 1) return
      const positions = checkHistory(observations, decisions, fail)
      checkRevealed(observations, decisions, fail)
      checkSafe(observations, positions, decisions, readableMs, fail)
    },
  }
}

/** Returns the block in the result of the first matching query. */
export function blockIn(
  { exchange, items }: ResponseAtBlock,
  isWanted: (query: Query) => boolean,
): { readonly number: number; readonly hash: string } | undefined {
  const i = exchange.queries.findIndex(isWanted)
  const item: ResponseItem | undefined = items[i]
  if (item === undefined || 'error' in item || item.result === null) return undefined
  const { number, hash } = item.result as { number: string; hash: string }
  return { number: Number(number), hash }
}

type Fail = (what: string) => void

function checkCommit(
  { replica, position, head, safe, finalized }: Commit,
  decisions: Decisions,
  fail: Fail,
): void {
  const decided: Decision | undefined = decisions.after(position - 1)
  if (decided === undefined)
    return fail(`${replica} applied record ${position - 1}, which is not on the feed`)
  if (decided.head !== head)
    return fail(
      `${replica} is at block ${head.number} ${head.hash} after record ${position - 1}, expected ${decided.head.number} ${decided.head.hash}`,
    )
  if (decided.safe.hash !== safe.hash || decided.finalized.hash !== finalized.hash)
    fail(
      `after record ${position - 1} ${replica} has safe ${describe(safe)} and finalized ${describe(finalized)}, expected ${describe(decided.safe)} and ${describe(decided.finalized)}`,
    )
}

/**
 * Checks that the hold period passes between the record that selects a lower head and the replica's commit of
 * it.
 */
function checkHold(
  [before, commit]: readonly [Commit, Commit],
  decisions: Decisions,
  readableMs: (position: number) => number | undefined,
  fail: Fail,
): void {
  if (commit.head.number >= before.head.number) return
  const heldFrom = firstLower(decisions, before, commit)
  const since = readableMs(heldFrom)
  if (since !== undefined && commit.atMs - since < HOLD_MS_MIN)
    fail(
      `${commit.replica} steps down from block ${before.head.number} to ${commit.head.number} only ${(commit.atMs - since).toFixed(0)} ms after it was decided`,
    )
}

/** Checks that no request is served at a head from before the first decision that includes a revealed block. */
function checkRevealed(observations: readonly Observation[], decisions: Decisions, fail: Fail): void {
  const ranges = headRangesOf(decisions)
  for (const { revealed, receivedMs, user } of observations) {
    if (revealed === undefined || revealed.number <= decisions.after(0).head.number) continue
    const from =
      decisions.changes.find((position) => isOnChain(decisions.after(position).head, revealed)) ?? Infinity
    const denial = observations.find(
      ({ sentMs, block }) => sentMs > receivedMs && !ranges.get(block)?.some(({ until }) => until >= from),
    )
    if (denial !== undefined)
      fail(
        `${user} learned of block ${describe(revealed)} from the pending block, and then ${denial.user} was served block ${describe(denial.block)}`,
      )
  }
}

/** Returns the first position after `before` from which the selected head stays lower until `commit`. */
function firstLower(decisions: Decisions, before: Commit, commit: Commit): number {
  let first = commit.position - 1
  while (first > before.position && decisions.after(first - 1).head.number < before.head.number) first--
  return first
}

/**
 * Assigns each response the earliest feed position that is consistent with its head and not before the
 * position of any response received before its request. If there is no such position, the served head moved
 * backwards.
 */
function checkHistory(
  observations: readonly Observation[],
  decisions: Decisions,
  fail: Fail,
): ReadonlyMap<Observation, number> {
  const bySent = observations.toSorted((a, b) => a.sentMs - b.sentMs)
  const byReceived = observations.toSorted((a, b) => a.receivedMs - b.receivedMs)
  const positionOf = new Map<Observation, number>()
  let floor = 0
  let received = 0
  const ranges = headRangesOf(decisions)
  for (const each of bySent) {
    for (; received < byReceived.length; received++) {
      const earlier = byReceived[received] as Observation
      if (earlier.receivedMs >= each.sentMs) break
      floor = Math.max(floor, positionOf.get(earlier) ?? 0)
    }
    const range = ranges.get(each.block)?.find((one) => one.until >= floor)
    if (range === undefined) {
      fail(
        `${each.user} was served block ${each.block.number} ${each.block.hash} at ${each.receivedMs.toFixed(1)} ms, which was not the head at or after record ${floor}, the position of an earlier response`,
      )
      return positionOf
    }
    positionOf.set(each, Math.max(range.from, floor))
  }
  return positionOf
}

/** Maps each block to the ranges of feed positions at which it was the head. */
function headRangesOf(
  decisions: Decisions,
): Map<BuiltBlock, { readonly from: number; readonly until: number }[]> {
  const ranges = new Map<BuiltBlock, { from: number; until: number }[]>()
  let current: { head: BuiltBlock; from: number; until: number } | undefined
  for (let position = 0; position < decisions.end; position++) {
    const { head } = decisions.after(position)
    if (current?.head === head) {
      current.until = position
      continue
    }
    current = { head, from: position, until: position }
    const known = ranges.get(head)
    if (known === undefined) ranges.set(head, [current])
    else known.push(current)
  }
  return ranges
}

function checkFinalized(observations: readonly Observation[], fail: Fail): void {
  const tagged = observations.filter((each) => each.finalized !== undefined)
  const byReceived = tagged.toSorted((a, b) => a.receivedMs - b.receivedMs)
  let floor = 0
  let received = 0
  for (const each of tagged.toSorted((a, b) => a.sentMs - b.sentMs)) {
    for (; (byReceived[received]?.receivedMs ?? Number.POSITIVE_INFINITY) < each.sentMs; received++)
      floor = Math.max(floor, byReceived[received]?.finalized ?? 0)
    if ((each.finalized as number) < floor)
      return fail(
        `${each.user} received finalized block ${each.finalized} after block ${floor} had been reported as finalized`,
      )
  }
}

/** Checks that the safe block decreases only if the reference fork choice lowered it between the two responses. */
function checkSafe(
  observations: readonly Observation[],
  positions: ReadonlyMap<Observation, number>,
  decisions: Decisions,
  readableMs: (position: number) => number | undefined,
  fail: Fail,
): void {
  const tagged = observations.filter((each) => each.safe !== undefined && positions.has(each))
  /** Reports whether the period passed without a record that lowered the safe block. */
  const wasNotLowered = (from: number, untilMs: number): boolean => {
    for (let at = from + 1; at < decisions.end && (readableMs(at) ?? untilMs) < untilMs; at++)
      if (decisions.after(at).safe.number < decisions.after(at - 1).safe.number) return false
    return true
  }
  for (const later of tagged)
    for (const earlier of tagged) {
      const before = earlier.safe as BuiltBlock
      const after = later.safe as BuiltBlock
      if (earlier.receivedMs >= later.sentMs || after.number >= before.number) continue
      if (wasNotLowered(positions.get(earlier) as number, later.receivedMs))
        return fail(
          `${later.user} received safe block ${after.number} after ${before.number} ${before.hash} had been reported as safe, although no record lowered the safe block`,
        )
    }
}
