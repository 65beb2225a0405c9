/**
 * Combines all checkers of a run: dispatches each event to them, and resolves the block named in a response's
 * headers.
 */
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { createExactFramesChecker } from '#sim/checker/exact-frames.ts'
import { createHeadMovesChecker } from '#sim/checker/head-moves.ts'
import { createSkippedFailuresChecker } from '#sim/checker/skipped-failures.ts'
import { createTrustedRulesChecker } from '#sim/checker/trusted-rules.ts'
import { createResponseLatencyChecker } from '#sim/checker/response-latency.ts'
import { createLatestReadsChecker } from '#sim/checker/latest-reads.ts'
import { createAtomicChecker } from '#sim/checker/atomic.ts'
import { createBoundedChecker } from '#sim/checker/bounded.ts'
import type { Checker, CheckerDeps } from '#sim/checker/checker.ts'
import { createFetchedStateChecker } from '#sim/checker/fetched-state.ts'
import { replayForkChoice } from '#sim/expected/decisions.ts'
import { createExactChecker } from '#sim/checker/exact.ts'
import { createLocalProvingChecker } from '#sim/checker/local-proving.ts'
import { resolveSelector } from '#sim/expected/state-query.ts'
import { createNeverInventedChecker } from '#sim/checker/never-invented.ts'
import { createNothingLostChecker } from '#sim/checker/nothing-lost.ts'
import { createOneHeadChecker } from '#sim/checker/one-head.ts'
import { createProvenChecker } from '#sim/checker/proven.ts'
import { createPublishedOnceChecker } from '#sim/checker/published-once.ts'
import { createSuspectStateChecker } from '#sim/checker/suspect-state.ts'
import { checkWithoutLease } from '#sim/checker/without-lease.ts'
import { toHex } from '#base/lib/bytes.ts'
import { contractAddress, sender } from '#sim/client/genesis.ts'
import { createStateSubscriptionChecker } from '#sim/user/state-subscriber.ts'
import { createSubscriptionChecker } from '#sim/user/subscriber.ts'
import {
  framesOfLevel,
  type StateAvailability,
  stateAvailabilityOf,
} from '#sim/expected/state-availability.ts'
import type { ScenarioName } from '#sim/fault/probabilities.ts'
import type { ForkPlan } from '#sim/fault/unknown-fork.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import { type Exchange, type Query, RETRYABLE_CODES } from '#sim/user/exchange.ts'
import { openStore } from '#store/open-store.ts'
import { WARM_UP_MS } from './zones.ts'
import { createFollowsNodeChecker } from '#sim/checker/follows-node.ts'
import { followsNode } from './options.ts'
import { createNoStepBackChecker } from '#sim/checker/no-step-back.ts'

export interface Checkers {
  onExchange(exchange: Exchange): void
  onSample(): void
  onEnd(): void
  /** Reports whether any checker is still waiting for earlier work to finish. */
  hasPendingWork(): boolean
  /** From now on, treats a failed request or a retryable error as a liveness violation. */
  requireResponses(): void
  responses(): number
  /** Returns the number of results for state that was fetched on demand. */
  onDemandReads(): number
  /** Returns the number of blocks that masters proved on a local store. */
  localBlocks(): number
  /** Returns the number of frames without rules that masters proved. */
  framesWithoutRules(): number
  /** Returns the number of frames that ended a gap. */
  healedGaps(): number
}

export function createCheckers(
  deps: CheckerDeps,
  genesis: Genesis,
  { scenario, forkPlan }: { readonly scenario: ScenarioName; readonly forkPlan: ForkPlan | undefined },
): Checkers {
  const { world, consensus, cluster } = deps
  const fetchedState = createFetchedStateChecker(deps)
  const localProving = createLocalProvingChecker(deps, { canHeal: scenario === 'gaps' })
  const exact = createExactChecker(deps)
  const neverInvented = createNeverInventedChecker(deps)
  const nothingLost = createNothingLostChecker(deps, genesis)
  const subscribed = cluster.isProduction ? cluster.gateways : cluster.gateways.slice(0, 1)
  const named = { address: [toHex(contractAddress), toHex(sender(0))] }
  // A forged account is streamed until the masters are known to differ.
  const stateFilters = cluster.dishonesty ? [named] : [{}, named]
  const checkers: readonly Checker[] = [
    createAtomicChecker(deps),
    createOneHeadChecker(deps, followsNode(scenario)),
    ...(scenario === 'stalls' ? [createFollowsNodeChecker(deps)] : []),
    exact,
    fetchedState,
    createProvenChecker(deps),
    ...(cluster.dishonesty ? [createSuspectStateChecker(deps)] : []),
    localProving,
    ...(cluster.losesPower ? [createNoStepBackChecker(deps)] : []),
    neverInvented,
    nothingLost,
    createPublishedOnceChecker(deps),
    createBoundedChecker(deps),
    ...subscribed.map((_, i) => createSubscriptionChecker(deps, i)),
    ...stateFilters.map((filter) => createStateSubscriptionChecker(deps, filter)),
    createExactFramesChecker(deps),
    ...(scenario === 'faulty-replicas' ? [createResponseLatencyChecker(deps)] : []),
    ...(scenario === 'dropped-blocks' ? [createLatestReadsChecker(deps)] : []),
    ...(forkPlan
      ? [createTrustedRulesChecker, createSkippedFailuresChecker].map((create) => create(deps, forkPlan))
      : []),
    // Its deadline assumes that no process is paused or slow, and that one master is enough.
    ...(forkPlan && scenario !== 'gaps' ? [createHeadMovesChecker(deps, forkPlan)] : []),
  ]
  let framesWithoutRules = 0
  for (const master of cluster.masters.filter(({ local }) => local ?? forkPlan))
    master.settings.onFrame = ({ block: { hash }, bytes }) => {
      const frame = decodeFrame(bytes, noCompression)
      const block = consensus.block(hash)
      if (block === undefined)
        return world.violate('P2', `${master.process.name} proved a block that was never built`)
      if (frame.withoutRules) framesWithoutRules++
      for (const checker of checkers) checker.onFrame?.({ master, frame, block })
    }
  for (const { process, disk } of cluster.replicas) {
    let store = openStore(disk.kv, { compress: noCompression })
    let isInitialized = false
    disk.onCommit(() => {
      // A power cut can take a store back to before its first commit.
      if (cluster.losesPower)
        [store, isInitialized] = [openStore(disk.kv, { compress: noCompression }), false]
      isInitialized ||= store.identity() !== undefined
      if (!isInitialized) return
      const storeView = store.view()
      // A replica that is still catching up serves nothing, so its state is not checked.
      const isServed = storeView.position > 0 && storeView.catchingUpTo === undefined
      if (isServed) for (const checker of checkers) checker.onCommit?.(process.name, storeView)
      storeView.release()
    })
  }
  const availability = stateAvailabilityOf(deps)
  let responses = 0
  let requiredFromMs = Number.POSITIVE_INFINITY
  return {
    onExchange(exchange) {
      const { outcome } = exchange
      for (const checker of checkers) checker.onExchange?.(exchange)
      // These faults may delay a request, but not fail it.
      if ((scenario === 'replica-outage' || scenario === 'throttled') && responses > 0)
        requiredFromMs = Math.min(requiredFromMs, exchange.receivedMs)
      if (scenario === 'zones') requiredFromMs = WARM_UP_MS
      if (scenario !== 'dropped-blocks' && exchange.sentMs >= requiredFromMs && !exchange.isInBurst)
        checkLiveness(exchange, deps, availability)
      if (outcome.kind !== 'responded') return
      if (outcome.head === undefined) {
        const response = checkWithoutLease(exchange, outcome.items, deps)
        for (const checker of [exact, neverInvented, nothingLost]) checker.onResponse?.(response)
        return
      }
      const block = consensus.block(outcome.head.hash)
      if (block === undefined || block.number !== outcome.head.number)
        return world.violate('P1', `${exchange.user} was served at a block that was never built`)
      responses++
      for (const checker of checkers) checker.onResponse?.({ exchange, items: outcome.items, block })
    },
    onSample() {
      for (const checker of checkers) checker.onSample?.()
    },
    onEnd() {
      const decisions = replayForkChoice(cluster.monitor.records(), consensus.block)
      for (const checker of checkers) checker.onEnd?.(decisions)
    },
    hasPendingWork: () => checkers.some((checker) => checker.pendingWork?.() !== undefined),
    requireResponses() {
      requiredFromMs = world.scheduler.nowMs()
    },
    responses: () => responses,
    onDemandReads: fetchedState.reads,
    localBlocks: localProving.blocks,
    healedGaps: () => framesOfLevel(cluster, 'healed').size,
    framesWithoutRules: () => framesWithoutRules,
  }
}

/** Checks liveness: a healed cluster must serve every request, except for state that its nodes have pruned. */
function checkLiveness(
  { user, outcome, queries }: Exchange,
  { world: { violate }, consensus, cluster }: CheckerDeps,
  { isPruned }: StateAvailability,
): void {
  if (outcome.kind === 'failed')
    return violate('live', `${user} received no response from the healed cluster: ${outcome.reason}`)
  for (const [i, item] of outcome.items.entries()) {
    const query = queries[i] as Query
    if (!('error' in item)) continue
    const needsClient = cluster.isAttached && query.kind === 'proof'
    if (!needsClient && !RETRYABLE_CODES.includes(item.error.code)) continue
    const bound = consensus.block(outcome.head?.hash ?? '')
    const at = 'selector' in query && bound !== undefined ? resolveSelector(query.selector, bound) : undefined
    if (at === undefined ? needsClient : isPruned(at)) continue
    const what = `${JSON.stringify(query)}: ${JSON.stringify(item)}`
    return violate('live', `the healed cluster rejected a request from ${user}: ${what}`)
  }
}
