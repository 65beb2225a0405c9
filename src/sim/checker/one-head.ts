/**
 * Checker for P3 (one head). It treats all users of the gateway as a single caller, and checks that:
 * - the head of a response is never at an earlier feed position than the head of any response received before
 *   the request was sent, even across gateway restarts;
 * - the finalized block never decreases;
 * - a replica moves to a lower head only after a hold period;
 * - a replica's head is always the one that fork choice selects from the feed's records.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { describe } from '#sim/client/consensus.ts'
import type { Item } from '#sim/user/exchange.ts'
import type { BoundAnswer, Checker, CheckerParts } from './checker.ts'
import { type Decided, type Decisions, isOn } from '#sim/expected/decisions.ts'

/**
 * Minimum hold period before a lower head. A hold lasts two block times, and replicas assume a block time of
 * at least 50 ms. The margin allows for fast clocks.
 */
const HOLD_MS_MIN = 80

interface Shown {
  readonly sentMs: number
  readonly receivedMs: number
  readonly block: BuiltBlock
  readonly finalized: number | undefined
  readonly safe: BuiltBlock | undefined
  readonly user: string
}

interface Commit {
  readonly replica: string
  readonly atMs: number
  /** One past the position of the last record that the replica has applied. */
  readonly position: number
  readonly head: BuiltBlock
  readonly safe: BlockRef
  readonly finalized: BlockRef
}

export function createOneHeadChecker({ world, consensus, cluster }: CheckerParts): Checker {
  const shown: Shown[] = []
  const commits: Commit[] = []
  const wrong = (what: string): void => world.violate('P3', what)

  return {
    answered(answer) {
      const { sentMs, receivedMs, user, minBlock } = answer.exchange
      if (answer.block.number < minBlock)
        wrong(`${user} requested block ${minBlock} or higher but was served at block ${answer.block.number}`)
      const finalized = markOf(answer, 'finalized')
      const safe = markOf(answer, 'safe')
      shown.push({
        sentMs,
        receivedMs,
        user,
        block: answer.block,
        finalized: finalized?.number,
        safe: safe && consensus.block(safe.hash),
      })
    },
    committed(replica, { heads, position }) {
      const head = consensus.block(heads.head.hash)
      assert(head !== undefined, "a replica's head must be a simulated block")
      const { safe, finalized } = heads
      commits.push({
        replica,
        atMs: world.scheduler.nowMs(),
        position,
        head,
        safe,
        finalized,
      })
    },
    ended(decisions) {
      for (const commit of commits) checkCommit(commit, decisions, wrong)
      const { readableMs } = cluster.watch
      checkHolds(commits, decisions, readableMs, wrong)
      const places = checkHistory(shown, decisions, wrong)
      checkFinalized(shown, wrong)
      checkSafe(shown, places, decisions, readableMs, wrong)
    },
  }
}

function markOf(
  { exchange, items }: BoundAnswer,
  tag: 'safe' | 'finalized',
): { readonly number: number; readonly hash: string } | undefined {
  const i = exchange.questions.findIndex((question) => question.kind === 'blockTag' && question.tag === tag)
  const item: Item | undefined = items[i]
  if (item === undefined || 'error' in item || item.result === null) return undefined
  const { number, hash } = item.result as { number: string; hash: string }
  return { number: Number(number), hash }
}

type Wrong = (what: string) => void

function checkCommit(
  { replica, position, head, safe, finalized }: Commit,
  decisions: Decisions,
  wrong: Wrong,
): void {
  const decided: Decided | undefined = decisions.after(position - 1)
  if (decided === undefined)
    return wrong(`${replica} applied record ${position - 1}, which is not on the feed`)
  if (decided.head !== head)
    wrong(
      `${replica} is at block ${head.number} ${head.hash} after record ${position - 1}, expected ${decided.head.number} ${decided.head.hash}`,
    )
  if (decided.safe.hash !== safe.hash || decided.finalized.hash !== finalized.hash)
    wrong(
      `after record ${position - 1} ${replica} has safe ${describe(safe)} and finalized ${describe(finalized)}, expected ${describe(decided.safe)} and ${describe(decided.finalized)}`,
    )
}

/**
 * Checks that the hold period passes between the record that selects a lower head and the replica's commit of
 * it.
 */
function checkHolds(
  commits: readonly Commit[],
  decisions: Decisions,
  readableMs: (position: number) => number | undefined,
  wrong: Wrong,
): void {
  const last = new Map<string, Commit>()
  for (const commit of commits) {
    const before = last.get(commit.replica)
    last.set(commit.replica, commit)
    if (before === undefined || commit.head.number >= before.head.number) continue
    const heldFrom = firstLower(decisions, before, commit)
    const since = readableMs(heldFrom)
    if (since !== undefined && commit.atMs - since < HOLD_MS_MIN)
      wrong(
        `${commit.replica} steps down from block ${before.head.number} to ${commit.head.number} only ${(commit.atMs - since).toFixed(0)} ms after it was decided`,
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
  shown: readonly Shown[],
  decisions: Decisions,
  wrong: Wrong,
): ReadonlyMap<Shown, number> {
  const bySent = shown.toSorted((a, b) => a.sentMs - b.sentMs)
  const byReceived = shown.toSorted((a, b) => a.receivedMs - b.receivedMs)
  const placeOf = new Map<Shown, number>()
  let floor = 0
  let received = 0
  const places = placesOf(decisions)
  for (const each of bySent) {
    for (; received < byReceived.length; received++) {
      const earlier = byReceived[received] as Shown
      if (earlier.receivedMs >= each.sentMs) break
      floor = Math.max(floor, placeOf.get(earlier) ?? 0)
    }
    const place = places.get(each.block)?.find((one) => one.until >= floor)
    if (place === undefined) {
      wrong(
        `${each.user} was served block ${each.block.number} ${each.block.hash} at ${each.receivedMs.toFixed(1)} ms, which was not the head at or after record ${floor}, the position of an earlier response`,
      )
      return placeOf
    }
    placeOf.set(each, Math.max(place.from, floor))
  }
  return placeOf
}

/** Maps each block to the ranges of feed positions at which it was the head. */
function placesOf(
  decisions: Decisions,
): Map<BuiltBlock, { readonly from: number; readonly until: number }[]> {
  const places = new Map<BuiltBlock, { from: number; until: number }[]>()
  let current: { head: BuiltBlock; from: number; until: number } | undefined
  for (let position = 0; position < decisions.end; position++) {
    const { head } = decisions.after(position)
    if (current?.head === head) {
      current.until = position
      continue
    }
    current = { head, from: position, until: position }
    const known = places.get(head)
    if (known === undefined) places.set(head, [current])
    else known.push(current)
  }
  return places
}

function checkFinalized(shown: readonly Shown[], wrong: Wrong): void {
  const withMark = shown.filter((each) => each.finalized !== undefined)
  const byReceived = withMark.toSorted((a, b) => a.receivedMs - b.receivedMs)
  let floor = 0
  let received = 0
  for (const each of withMark.toSorted((a, b) => a.sentMs - b.sentMs)) {
    for (; (byReceived[received]?.receivedMs ?? Number.POSITIVE_INFINITY) < each.sentMs; received++)
      floor = Math.max(floor, byReceived[received]?.finalized ?? 0)
    if ((each.finalized as number) < floor)
      return wrong(
        `${each.user} received finalized block ${each.finalized} after block ${floor} had been reported as finalized`,
      )
  }
}

/** Checks that the safe block decreases only if a reorg removed a safe block between the two responses. */
function checkSafe(
  shown: readonly Shown[],
  places: ReadonlyMap<Shown, number>,
  decisions: Decisions,
  readableMs: (position: number) => number | undefined,
  wrong: Wrong,
): void {
  const withMark = shown.filter((each) => each.safe !== undefined && places.has(each))
  /** Reports whether the period passed without a reorg that removed a safe block. */
  const stayed = (from: number, untilMs: number): boolean => {
    for (let at = from + 1; at < decisions.end && (readableMs(at) ?? untilMs) < untilMs; at++)
      if (!isOn(decisions.after(at).head, decisions.after(at - 1).safe)) return false
    return true
  }
  for (const later of withMark)
    for (const earlier of withMark) {
      const [before, after] = [earlier.safe as BuiltBlock, later.safe as BuiltBlock]
      if (earlier.receivedMs >= later.sentMs || after.number >= before.number) continue
      if (stayed(places.get(earlier) as number, later.receivedMs))
        return wrong(
          `${later.user} received safe block ${after.number} after ${before.number} ${before.hash} had been reported as safe, although no reorg removed a safe block`,
        )
    }
}
