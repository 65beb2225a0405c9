/**
 * Runs a master in this process. The node and chain are real, and the rest is in memory, so a test can stop the
 * master at any append.
 */
import '#test/support/wasm.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createHttpClient } from '#base/io/node/http/client.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { createWebSocketClient } from '#base/io/node/web-socket/client.ts'
import type { Clock } from '#base/io/clock.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { createExecutionClient } from '#master/client/client.ts'
import { type Master } from '#master/master.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import type { FollowerOptions } from '#master/deps.ts'
import type { Store } from '#store/store.ts'
import { stored } from '#store/testing/stored.ts'
import { MASTER_DEFAULTS } from '#master/testing/defaults.ts'
import { createInlineFollower } from '#sim/cluster/inline-follower.ts'
import { genesisStore } from '#test/support/genesis-store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'

export { stored }

export interface RunningMaster {
  readonly follower: Master
  readonly store: Store
  readonly metrics: string
  /** Settles when the master exits on its own, and rejects with the reason. */
  readonly ended: Promise<void>
  stop(): Promise<void>
}

export function startMaster(options: {
  readonly url: string
  readonly genesisText: string
  readonly openLog: () => Promise<RecordLog>
  /** The local store. Without it, the master uses its node's state. */
  readonly kv?: KeyValue
  readonly id?: string
  readonly log?: Logger
  readonly clock?: Clock
  readonly more?: Partial<FollowerOptions>
}): RunningMaster {
  const clock = options.clock ?? createClock()
  const random = createRandom()
  const http = createHttpClient()
  const meter = createMeterRegistry()
  const log = options.log ?? silent
  const local = genesisStore(parseGenesis(options.genesisText), options.kv ?? memoryKeyValue(), {
    clock,
    log,
    openLog: options.openLog,
  })
  const client = createExecutionClient(
    { url: options.url, timeoutMs: 5_000 },
    { clock, random, http, webSocket: createWebSocketClient(), log },
  )
  const follower = createInlineFollower(
    {
      ...MASTER_DEFAULTS,
      id: options.id ?? 'm1',
      cluster: undefined,
      heartbeatMs: 50,
      clientId: options.url,
      forgeFrom: undefined,
      ...options.more,
    },
    {
      client,
      heavy: client,
      genesis: local.genesis,
      ...(options.kv && local),
      clock,
      random,
      log,
      openLog: options.openLog,
      compress: stored,
      metrics: createMasterMetrics(meter),
    },
  )
  const abort = new AbortController()
  const ended = follower.run(abort.signal).finally(() => http.close())
  ended.catch(() => {}) // only some tests await it
  return {
    follower,
    store: local.store,
    get metrics() {
      return meter.render()
    },
    ended,
    async stop() {
      abort.abort()
      await ended
    },
  }
}
