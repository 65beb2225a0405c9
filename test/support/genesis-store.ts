/** A master's local store for tests that run the master in their own thread. A genesis fills it. */
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { openScope } from '#base/lib/scope.ts'
import type { LocalStoreHost } from '#master/prove/local-store.ts'
import { createRpcThreadMux } from '#replica/rpc/server/rpc-thread-mux.ts'
import { runApplier } from '#replica/replica.ts'
import { SHORTEST_WINDOW } from '#replica/sync/follow/state-history.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { stored } from '#store/testing/stored.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

const OPTIONS = {
  ...REPLICA_DEFAULTS,
  horizon: SHORTEST_WINDOW,
  staleAfterMs: 300_000,
  verify: 'digest',
  isLocalStore: true,
} as const

/** Returns the store, with the dependencies through which `createInlineFollower` uses it. */
export function genesisStore(
  genesis: Genesis,
  kv: KeyValue,
  deps: { readonly clock: Clock; readonly log: Logger; readonly openLog: () => Promise<RecordLog> },
) {
  const store = openStore(kv, { compress: stored, trie: true, holds: 'state' })
  const host: LocalStoreHost = {
    exists: () => true,
    hasSource: () => true,
    mayBeFilled: true,
    spareBytes: () => Number.POSITIVE_INFINITY,
    requiredBytes: () => 0,
    remove: () => Promise.reject(new Error('this store cannot be deleted')),
    start() {
      const scope = openScope('local store')
      const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
      const metrics = createApplierMetrics(createMeterRegistry())
      const rpcThreads = createRpcThreadMux().all
      const all = { ...deps, store, genesis, sharedStatus, metrics, rpcThreads, compress: stored }
      scope.spawn('follow the feed', (signal) => runApplier(OPTIONS, all, signal))
      return {
        poll() {
          scope.signal.throwIfAborted()
          const progress = sharedStatus.sequence()
          const isCaughtUp = sharedStatus.isReady()
          return { isOpen: progress > 0, isCaughtUp, isHalted: false, filled: 1, progress }
        },
        stop: () => scope.close().catch(() => {}),
      }
    },
  }
  return { store, genesis, local: { host, waitMs: 0 }, openStore: () => ({ store, close() {} }) }
}
