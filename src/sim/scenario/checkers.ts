/**
 * Combines all checkers of a run: dispatches each event to them, and resolves the block named in a response's
 * headers.
 */
import type { Genesis } from '#chain/fork/genesis.ts'
import { checkAnsweredInTime } from '#sim/checker/answered-in-time.ts'
import { createAtomicChecker } from '#sim/checker/atomic.ts'
import { createBoundedChecker } from '#sim/checker/bounded.ts'
import type { Checker, CheckerParts } from '#sim/checker/checker.ts'
import { createColdStateChecker } from '#sim/checker/cold-state.ts'
import { decide } from '#sim/expected/decisions.ts'
import { createExactChecker } from '#sim/checker/exact.ts'
import { placed } from '#sim/expected/state-answer.ts'
import { createNeverInventedChecker } from '#sim/checker/never-invented.ts'
import { createNothingLostChecker } from '#sim/checker/nothing-lost.ts'
import { createOneHeadChecker } from '#sim/checker/one-head.ts'
import { createProvenChecker } from '#sim/checker/proven.ts'
import { createPublishedOnceChecker } from '#sim/checker/published-once.ts'
import { createSubscribedChecker } from '#sim/user/subscriber.ts'
import { type Reach, reachOf } from '#sim/expected/reach.ts'
import type { ScenarioName } from '#sim/fault/probabilities.ts'
import { stored } from '#sim/storage/stored.ts'
import { type Exchange, type Question, RETRIED } from '#sim/user/exchange.ts'
import { openStore } from '#store/open-store.ts'

export interface Checkers {
  told(exchange: Exchange): void
  sampled(): void
  ended(): void
  /** Reports whether any checker is still waiting for earlier work to finish. */
  isAnythingLeft(): boolean
  /** From now on, treats a failed request or a retryable error as a liveness violation. */
  wantAnswers(): void
  answers(): number
  /** Returns the number of results for state that was fetched on demand. */
  coldReads(): number
}

export function createCheckers(parts: CheckerParts, genesis: Genesis, scenario: ScenarioName): Checkers {
  const { world, consensus, cluster } = parts
  const coldState = createColdStateChecker(parts)
  const checkers: readonly Checker[] = [
    createAtomicChecker(parts),
    createOneHeadChecker(parts),
    createExactChecker(parts),
    coldState,
    createProvenChecker(parts),
    createNeverInventedChecker(parts),
    createNothingLostChecker(parts, genesis),
    createPublishedOnceChecker(parts),
    createBoundedChecker(parts),
    createSubscribedChecker(parts),
  ]
  for (const { process, disk } of cluster.replicas) {
    const store = openStore(disk.kv, { compress: stored })
    let isMade = false
    disk.onCommit(() => {
      isMade ||= store.identity() !== undefined
      if (!isMade) return
      const snapshot = store.snapshot()
      // A replica that is still catching up serves nothing, so its state is not checked.
      const isServed = snapshot.position > 0 && snapshot.catchingUpTo === undefined
      if (isServed) for (const checker of checkers) checker.committed?.(process.name, snapshot)
      snapshot.release()
    })
  }
  const reach = reachOf(parts)
  let answers = 0
  let wantedFromMs = Number.POSITIVE_INFINITY
  return {
    told(exchange) {
      const { outcome } = exchange
      if (scenario === 'strays') checkAnsweredInTime(exchange, world)
      if (exchange.sentMs >= wantedFromMs && !exchange.isInBurst) refuseSilence(exchange, parts, reach)
      if (outcome.kind !== 'answered' || outcome.head === undefined) return
      const block = consensus.block(outcome.head.hash)
      if (block === undefined || block.number !== outcome.head.number)
        return world.violate('P1', `${exchange.user} was served at a block that was never built`)
      answers++
      for (const checker of checkers) checker.answered?.({ exchange, items: outcome.items, block })
    },
    sampled() {
      for (const checker of checkers) checker.sampled?.()
    },
    ended() {
      const decisions = decide(cluster.watch.records(), consensus.block)
      for (const checker of checkers) checker.ended?.(decisions)
    },
    isAnythingLeft: () => checkers.some((checker) => checker.left?.() !== undefined),
    wantAnswers() {
      wantedFromMs = world.scheduler.nowMs()
    },
    answers: () => answers,
    coldReads: coldState.reads,
  }
}

/**
 * Checks liveness: a healed cluster must serve every request, except for state that its execution clients
 * have pruned.
 */
function refuseSilence(
  { user, outcome, questions }: Exchange,
  { world: { violate }, consensus, cluster }: CheckerParts,
  { isForgotten }: Reach,
): void {
  if (outcome.kind === 'failed')
    return violate('live', `${user} received no response from the healed cluster: ${outcome.why}`)
  for (const [i, item] of outcome.items.entries()) {
    const question = questions[i] as Question
    if (!('error' in item)) continue
    const isOfClient = cluster.isAttached && question.kind === 'proof'
    if (!isOfClient && !RETRIED.includes(item.error.code)) continue
    const bound = consensus.block(outcome.head?.hash ?? '')
    const at = 'place' in question && bound !== undefined ? placed(question.place, bound) : undefined
    if (at === undefined ? isOfClient : isForgotten(at)) continue
    const what = `${JSON.stringify(question)}: ${JSON.stringify(item)}`
    return violate('live', `the healed cluster rejected a request from ${user}: ${what}`)
  }
}
