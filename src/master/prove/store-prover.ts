/** The prover that executes blocks on the master's local store, so that the node need only send the block. */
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
/** Only another attempt shows that the store has left the block's branch. */
const RETRY_MS = 500

export interface StoreProverDeps {
  readonly profile: Pick<ProfileTracker, 'now'>
  readonly clock: Clock
  /** Returns whether the next blocks are so old that they wait for the store, rather than load the node. */
  isFarBehind(): boolean
}

export function storeProver(
  client: ExecutionClient,
  store: LocalStore,
  { profile, clock, isFarBehind }: StoreProverDeps,
): Prover {
  const isAwaited = (): boolean => store.isExpected() && store.isRequired() && !store.isHalted()
  /** Spans blocks, so that a store that is stuck delays only one of them. */
  let waitUntilMs: number | undefined
  return {
    source: 'execute',
    basis: 'store',
    isOffered: () => store.phase() === 'ready' || isAwaited() || isFarBehind(),
    async fetch(hash, contents) {
      const block = contents?.frame.block ?? (await fetchBlockToExecute(client, hash, profile.now()))
      return block && { block }
    },
    async prove(input, executor) {
      const mayWait = (): boolean => isAwaited() && clock.nowMs() < (waitUntilMs ??= clock.nowMs() + WAIT_MS)
      for (;;) {
        const outcome = await executor.request('prove', input)
        if (!('obstacle' in outcome)) {
          waitUntilMs = undefined
          return attemptOf(outcome)
        }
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

export function storeNotReady(store: LocalStore): Failure {
  const reason = store.reason() || 'the store has only just become ready'
  return unavailable(
    new Fault('master/store-not-ready', `the next block waits for the local store: ${reason}`),
  )
}
