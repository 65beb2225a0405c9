/**
 * Proves blocks by executing them on the master's local store, so that the node need only send the block.
 * This is one of several *provers*, which are tried in turn.
 */
import type { Clock } from '#base/io/clock.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchBlockToExecute } from '#master/client/fetch.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import type { LocalStore } from './local-store.ts'
import { attemptOf, type Failure, type Prover, unavailable } from './prover.ts'
import { Fault } from '#base/lib/fault.ts'

/** How long blocks wait for a store that is starting or catching up, if the master depends on it. */
const WAIT_MS = 10_000
const POLL_INTERVAL_MS = 20
/**
 * The interval at which a waiting block is tried again even if the store is not ready. Only an attempt
 * reveals that the store has moved to another branch, so that waiting is in vain.
 */
const RETRY_MS = 500

export interface StoreProverDeps {
  readonly profile: Pick<ProfileTracker, 'now'>
  readonly clock: Clock
  /**
   * Returns whether the next blocks are so old that they must wait for the store, because their witnesses
   * could overload the node.
   */
  isFarBehind(): boolean
}

/** Creates the prover. If the master depends on the store, a block waits a while for the store to become ready. */
export function storeProver(
  client: ExecutionClient,
  store: LocalStore,
  { profile, clock, isFarBehind }: StoreProverDeps,
): Prover {
  // A block waits only for a store that is ready or soon will be, that the master may be unable to do
  // without, and that has not stopped at a frame which it cannot apply.
  const isAwaited = (): boolean => store.isExpected() && store.isRequired() && !store.isHalted()
  /**
   * The deadline for waiting. It is shared by consecutive blocks, so that a store that is stuck delays only
   * one of them.
   */
  let waitUntilMs: number | undefined

  return {
    source: 'execute',
    basis: 'store',
    isOffered: () => store.phase() === 'ready' || isAwaited() || isFarBehind(),

    async fetch(hash, contents) {
      const block = contents?.block ?? (await fetchBlockToExecute(client, hash, profile.now()))
      return block && { block }
    },

    async prove(input, executor) {
      const mayWait = (): boolean => {
        if (!isAwaited()) return false
        const nowMs = clock.nowMs()
        waitUntilMs ??= nowMs + WAIT_MS
        return nowMs < waitUntilMs
      }

      for (;;) {
        const outcome = await executor.request('prove', input)
        if (!('obstacle' in outcome)) {
          waitUntilMs = undefined
          return attemptOf(outcome)
        }

        // The store cannot prove the block. Leave it to the other provers if the obstacle concerns only this
        // block, so that waiting cannot help, or if it may wait no longer. In the second case, a very old
        // block must be retried on the store instead (`isBlocking`), because its witness could overload the
        // node.
        store.reportObstacle(outcome)
        if (outcome.obstacle === 'block') return unavailable(outcome.reason)
        if (!mayWait())
          return isFarBehind() ? { ...storeNotReady(store), isBlocking: true } : unavailable(outcome.reason)

        const retryAtMs = clock.nowMs() + RETRY_MS
        while (store.phase() !== 'ready' && clock.nowMs() < retryAtMs && mayWait())
          await clock.sleep(POLL_INTERVAL_MS)
      }
    },
  }
}

/** Creates the failure that makes a block wait for the local store. */
export function storeNotReady(store: LocalStore): Failure {
  const reason = store.reason() || 'the store has only just become ready'
  return unavailable(
    new Fault('master/store-not-ready', `the next block waits for the local store: ${reason}`),
  )
}
