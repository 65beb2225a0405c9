/**
 * The switch between a master's local store and its client's state. It is made for each block: a block that the
 * store cannot prove is fetched again with its witness, so no block is lost or delayed by more than that.
 *
 * Invariant: a block that has failed on the store is published only after the client's data has proven it.
 */
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchBlockToExecute } from '#master/client/fetch.ts'
import type { ExecutionInput, ExecutionResult, ExecutorClient } from '#master/execute/messages.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import type { LocalStore } from './local-store.ts'
import { droppedBlock, rawOrJson } from './raw-or-json.ts'
import type { StateStrategy } from './source.ts'

/** How long a block waits for a starting store before that is reported, if the client offers no state. */
const START_WAIT_MS = 10_000
const START_POLL_INTERVAL_MS = 50

export interface LocalStrategyDeps {
  readonly client: ExecutionClient
  readonly profile: Pick<ProfileTracker, 'now'>
  readonly store: LocalStore
  /** Returns whether the client offers witnesses or proofs. */
  readonly hasFallback: () => boolean
  /** How long a gap waits for the store. */
  readonly waitMs: number
  readonly clock: Clock
  readonly log: Logger
}

/**
 * Combines the sources of state. A block is executed on the store, or else on the client's state. At a gap it waits
 * for a store that is nearly ready, then tries a replica, and then waits for a store that is still being filled.
 *
 * @param orReplica adds the fallback to a replica's state, if there is one
 */
export function preferLocalStore(
  fromClient: StateStrategy,
  orReplica: (strategy: StateStrategy) => StateStrategy,
  deps: LocalStrategyDeps,
): StateStrategy {
  const { store } = deps
  const proven = waitingForStore(withLocalStore(fromClient, deps), () => store.isExpected(), deps)
  return waitingForStore(orReplica(proven), () => store.mayBecomeReady(), deps)
}

function withLocalStore(
  fallback: StateStrategy,
  { client, profile, store, hasFallback, clock, log }: LocalStrategyDeps,
): StateStrategy {
  const executeRawOrJson = rawOrJson(client, log)

  /** Executes the same JSON response, because a block that fails with a wrong one says nothing about the store. */
  const withClientState = async (
    { block, isLocal: _, ...rest }: ExecutionInput,
    executor: ExecutorClient,
  ) => {
    const withState = await fallback.fetch(block.header.hash, 'rlp' in block ? undefined : block)
    if (withState === 'gap') return 'gap'
    if (withState === undefined) throw droppedBlock(block.header.number)
    return fallback.execute({ ...withState, ...rest }, executor)
  }

  /** Finds out whether the block or the store is wrong. */
  const retryRejected = async (input: ExecutionInput, executor: ExecutorClient, failed: ExecutionResult) => {
    const outcome = await withClientState(input, executor)
    if (outcome === 'gap') return failed // only the prover may skip it, and it must not be published without a root
    if ('frame' in outcome)
      store.reportWrongState(`block ${input.block.header.number} is valid, but fails on the store's state`)
    return outcome
  }

  return {
    source: () => (store.phase() === 'ready' ? 'execute' : fallback.source()),
    async fetch(hash, known) {
      const untilMs = clock.nowMs() + START_WAIT_MS
      while (store.phase() === 'starting' && !hasFallback() && clock.nowMs() < untilMs)
        await clock.sleep(START_POLL_INTERVAL_MS)
      const isLocal = store.phase() === 'ready' || (store.phase() === 'behind' && !hasFallback())
      if (!isLocal && store.isExpected() && !hasFallback()) throw notReady(store.reason())
      if (!isLocal) return fallback.fetch(hash, known)
      const block = known ?? (await fetchBlockToExecute(client, hash, profile.now()))
      return block && { block, isLocal }
    },
    async execute(given, executor) {
      if (!given.isLocal) return fallback.execute(given, executor)
      const canRetry = hasFallback()
      const { input: fetched, outcome } = await executeRawOrJson(given, (input) =>
        executor.request('prove', input),
      )
      if ('frame' in outcome) return outcome
      // Rules that are not trusted are a likelier cause than the store, and a witness costs the client an execution.
      if ('rejection' in outcome && given.withoutRules) return outcome
      if ('rejection' in outcome) return canRetry ? retryRejected(fetched, executor, outcome) : outcome
      store.reportObstacle(outcome)
      if (!canRetry) throw notReady(outcome.reason)
      return withClientState(fetched, executor)
    },
  }
}

/**
 * Wraps a strategy so that a gap waits for the local store, for at most `waitMs`. Otherwise the block would be
 * published without a proven root, or the feed would skip it, which empties every store.
 *
 * @param isWorthWaiting returns whether the store is likely to fill the gap
 */
function waitingForStore(
  strategy: StateStrategy,
  isWorthWaiting: () => boolean,
  { store, waitMs, clock }: LocalStrategyDeps,
): StateStrategy {
  let untilMs: number | undefined
  const orWait = <T>(outcome: T | 'gap'): T | 'gap' => {
    if (outcome !== 'gap' || !isWorthWaiting()) return outcome
    untilMs ??= clock.nowMs() + waitMs
    if (clock.nowMs() >= untilMs) return outcome
    throw notReady(store.reason() || 'the store has only just become ready')
  }
  return {
    source: strategy.source,
    fetch: async (hash, known) => orWait(await strategy.fetch(hash, known)),
    async execute(fetched, executor) {
      const outcome = orWait(await strategy.execute(fetched, executor))
      if (outcome !== 'gap') untilMs = undefined
      return outcome
    },
  }
}

function notReady(reason: string): Fault {
  return new Fault(
    'master/store-not-ready',
    `the execution client lacks the state for the next block, which waits for the local store: ${reason}`,
  )
}
