/** A master's connections to its node: for its own calls, forwarded calls, subscriptions, the Engine API and P2P. */
import { randomBytes } from 'node:crypto'
import { createPeerDialer } from '#ethereum/devp2p/rlpx/dialer.ts'
import { silent } from '#base/io/logger.ts'
import { createHttpClient } from '#base/io/node/http/client.ts'
import { jsonWebToken } from '#base/io/node/http/json-web-token.ts'
import { createThreadMemoryCheck } from '#base/io/node/memory/memory.ts'
import { FORWARDED_CALL_MS_MAX } from '#master/client-limits.ts'
import { createBestEffortCalls } from '#master/client/cancellable-calls.ts'
import { ChainNotifications } from '#master/client/chain-notifications.ts'
import { createExecutionClient, type ExecutionClient } from '#master/client/client.ts'
import { ConnectionPool } from '#master/client/connection-pool.ts'
import { createEngineClient, type EngineClient } from '#master/client/engine-client.ts'
import { countRequests } from '#master/client/request-count.ts'
import { createResponsePacer } from '#master/client/response-pacer.ts'
import { watchClient } from '#master/forwarding/watched-client.ts'
import { ACCESS_LIST_TIMEOUT_MS } from '#master/limits.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import type { MasterOptions } from '#master/options.ts'
import { createClientSubscriptions } from '#master/pending/client-subscriptions.ts'
import { createPendingListener } from '#master/pending/listen.ts'
import { clientHostOf, createSocketClient } from '#service/runtime/client-address.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { loadJwtSecret } from '#service/runtime/credentials/secret.ts'
import { KeccakStream } from '#ethereum/revm/keccak-stream.ts'
import { createBlockThreads } from './block-threads.ts'

export type NodeConnections = ReturnType<typeof connectClient>

/** Creates the connections through which a master calls its node, one for each kind of call, and the workers that decode its responses. */
export function connectClient(
  values: MasterOptions,
  metrics: MasterMetrics,
  { clock, random, log, meter, scope }: Runtime,
) {
  const transports = { http: createHttpClient(), webSocket: createSocketClient() }
  scope.defer(() => transports.http.close())
  const { http, webSocket } = countRequests(transports, () =>
    metrics.clientRequests.add(1, { cause: 'follow' }),
  )

  const isHttp = values.clientUrl.startsWith('http')
  const clientDeps = { clock, random, http, webSocket, log }
  const clientUrls = { url: values.clientUrl }
  const sizeLimits = { responseBytesMax: values.responseBytesMax, hasFreeMemory: createThreadMemoryCheck() }
  const connect = (timeoutMs = values.clientTimeoutMs, logger = log): ExecutionClient =>
    createExecutionClient({ ...clientUrls, timeoutMs, sizeLimits }, { ...clientDeps, log: logger })

  // Over a socket, large responses get their own connection (`heavy`), so that they do not block other calls.
  // HTTP needs no such connection.
  const client = watchClient(connect(), clock)
  const heavy = isHttp ? undefined : connect()

  // Give `eth_createAccessList` separate connections with a short timeout, because it never returns for some
  // transactions.
  const connectBestEffort = (): ExecutionClient => connect(ACCESS_LIST_TIMEOUT_MS, silent)
  const bestEffortCalls = createBestEffortCalls(connectBestEffort, { isPersistent: !isHttp, clock })
  const engine = openEngineClient(values, { http, clock })

  const listenForPending = () =>
    createPendingListener({ ...clientUrls, timeoutMs: values.clientTimeoutMs }, { ...clientDeps, client })
  const subscribe = createClientSubscriptions(
    { ...clientUrls, timeoutMs: values.clientTimeoutMs },
    clientDeps,
  )
  const workers = createBlockThreads({ clock, log, meter, scope })
  const notifications = new ChainNotifications(values.clientUrl, { ...clientDeps, workers })
  scope.defer(() => notifications.close())

  const dialer = createPeerDialer(randomBytes(32), () => new KeccakStream())
  const peer = { dialer, clientHost: clientHostOf(values.clientUrl) }

  return { client, heavy, bestEffortCalls, engine, peer, listenForPending, subscribe, notifications, workers }
}

/** Creates the connections for forwarded calls. They share no queue or timeout with the master's own. */
export function connectForForwarding(
  values: MasterOptions,
  metrics: MasterMetrics,
  { clock, scope }: Runtime,
) {
  const http = createHttpClient()
  scope.defer(() => http.close())

  const pool = new ConnectionPool(
    { url: values.clientUrl, timeoutMs: FORWARDED_CALL_MS_MAX, pacer: createResponsePacer(clock) },
    {
      clock,
      http,
      webSocket: createSocketClient(),
      onRequest: (cause) => metrics.clientRequests.add(1, { cause }),
    },
  )
  scope.defer(() => pool.close())
  return pool
}

/**
 * Creates the Engine API client, or returns undefined without `--engine`.
 *
 * @throws Fault master/engine-secret
 */
function openEngineClient(
  values: Pick<MasterOptions, 'engineUrl' | 'engineJwtPath' | 'clientTimeoutMs'>,
  deps: Parameters<typeof createEngineClient>[1],
): EngineClient | undefined {
  const { engineUrl: url, engineJwtPath: path, clientTimeoutMs: timeoutMs } = values
  if (url === undefined) return undefined

  const secret = loadJwtSecret(path)
  const token = (issuedAtSeconds: number): string => jsonWebToken(secret, issuedAtSeconds)
  return createEngineClient({ url, token, timeoutMs }, deps)
}
