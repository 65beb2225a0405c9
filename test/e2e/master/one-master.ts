/**
 * Runs a master in this process. Client and chain are real, and the rest is in memory, so a test can stop the
 * master at any append.
 */
import '#test/support/wasm.ts'
import { parseGenesis } from '#chain/fork/genesis-file.ts'
import { type Genesis, loadGenesis } from '#chain/fork/genesis.ts'
import { createClock } from '#io/node/clock/clock.ts'
import { createHttpClient } from '#io/node/http/client.ts'
import { jsonWebToken } from '#io/node/http/json-web-token.ts'
import { createRandom } from '#io/node/random/random.ts'
import { createWebSocketClient } from '#io/node/web-socket/client.ts'
import type { Clock } from '#io/clock.ts'
import type { KeyValue } from '#io/storage/key-value.ts'
import { type Logger, silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import { createEngineClient } from '#master/client/engine-client.ts'
import { createExecutionClient } from '#master/client/client.ts'
import { mailboxPair } from '#io/mailbox.ts'
import { createExecutor, type ExecutorDeps } from '#master/execute/executor.ts'
import { type ExecutorReply, type ExecutorRequest, createExecutorClient } from '#master/execute/messages.ts'
import { createFollower, type Follower } from '#master/follower.ts'
import { executeSource } from '#master/source/execute.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import type { FollowerDeps, FollowerOptions } from '#master/session/session.ts'
import { openStore } from '#store/open-store.ts'
import type { Store } from '#store/store.ts'
import { stored } from '#store/testing/stored.ts'
import { MASTER_DEFAULTS } from '#master/testing/defaults.ts'

export { stored }

export interface RunningMaster {
  readonly follower: Follower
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
  readonly kv: KeyValue
  readonly id?: string
  readonly log?: Logger
  readonly clock?: Clock
  readonly more?: Partial<FollowerOptions>
  /** The client's Engine API endpoint. */
  readonly engine?: { readonly url: string; readonly secret: Uint8Array }
}): RunningMaster {
  const clock = options.clock ?? createClock()
  const random = createRandom()
  const http = createHttpClient()
  const meter = createMeterRegistry()
  const log = options.log ?? silent
  const { engine } = options
  const store = openStore(options.kv, { compress: stored })
  const genesis: Genesis = parseGenesis(options.genesisText)
  const client = createExecutionClient(
    { url: options.url, timeoutMs: 5_000 },
    { clock, random, http, webSocket: createWebSocketClient(), log },
  )
  const { follower, close } = createMaster(
    {
      ...MASTER_DEFAULTS,
      id: options.id ?? 'm1',
      cluster: undefined,
      heartbeatMs: 50,
      clientId: options.url,
      ...options.more,
    },
    {
      client,
      genesis,
      store,
      clock,
      random,
      log,
      openLog: options.openLog,
      compress: stored,
      ...(engine && {
        engine: createEngineClient(
          { url: engine.url, token: (at) => jsonWebToken(engine.secret, at), timeoutMs: 10_000 },
          { http, clock },
        ),
      }),
      metrics: createMasterMetrics(meter),
    },
  )
  const abort = new AbortController()
  const ended = follower
    .run(abort.signal)
    .finally(close)
    .finally(() => http.close())
  ended.catch(() => {}) // only some tests await it
  return {
    follower,
    store,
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

/** Creates the follower and the executor in this thread, with their own store. */
function createMaster(
  options: FollowerOptions,
  deps: Omit<FollowerDeps, 'executor' | 'source'> & ExecutorDeps,
): { readonly follower: Follower; close(): void } {
  const [followerEnd, executorEnd] = mailboxPair<ExecutorRequest, ExecutorReply>()
  const { close } = createExecutor(executorEnd, deps)
  const executor = createExecutorClient(followerEnd)
  const source = executeSource(loadGenesis(deps.genesis), deps)
  return { follower: createFollower(options, { ...deps, executor, source }), close }
}
