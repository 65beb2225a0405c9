/** A replica's own port in front of a test's handler and store, without a listener. */
import type { TestContext } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { VirtualClock } from '#base/io/testing/virtual-clock.ts'
import { collectBody, type HttpRequest, type HttpResponse } from '#base/io/net/http.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { Listeners } from '#base/lib/listeners.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import { createSoleReplica } from '#replica/rpc/server/sole-replica.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import type { TestHandler } from '#replica/testing/test-handler.ts'
import { createOwnPort } from '#service/replica/own-port/own-port.ts'
import { replicaNotReadyReason } from '#store/progress/shared-status.ts'

/**
 * Creates the port, which closes with the test.
 *
 * @param opened if given, the replica has no store until this resolves
 */
export function createTestPort(t: TestContext, handler: TestHandler, opened?: Promise<void>) {
  const { sharedStatus, clock, log } = handler.deps
  const scope = openScope('test')
  t.after(() => scope.close())

  // Without an applier, no feed position is stored. Give each commit its own, by which a gateway tells heads apart.
  const rpcHandler: TestHandler = Object.create(handler)
  rpcHandler.head = () => ({ ...handler.head(), position: sharedStatus.sequence() })

  let store = opened === undefined ? handler.deps.store : undefined
  const storeOpened = Promise.resolve(opened).then(() => void (store = handler.deps.store))
  const commits = new Listeners<readonly HeadMove[]>()
  const applier = { onChange: commits.add, moves: () => [] }
  const service = {
    sole: createSoleReplica(
      'r',
      { rpcHandler, sharedStatus, clock, log, applier, store: () => store, storeOpened },
      scope,
    ),
    notReadyReason: () =>
      replicaNotReadyReason(sharedStatus, { draining: false, opened: store !== undefined }),
  }

  const meter = createMeterRegistry()
  const deps = { service, sharedStatus, clock, log, meter, random: createPrng(1) }
  const port = createOwnPort({ ...REPLICA_DEFAULTS, id: 'r' }, deps, scope)

  /** Sends a request, by default a POST with JSON, and returns the response without reading its body. */
  const send = async (request: Partial<HttpRequest>): Promise<HttpResponse> =>
    (await port.handle({
      method: 'POST',
      target: '/',
      body: new Uint8Array(0),
      remote: '192.0.2.1',
      signal: new AbortController().signal,
      ...request,
      headers: { 'content-type': 'application/json', ...request.headers },
    })) as HttpResponse

  const request = async (given: Partial<HttpRequest>) => {
    const response = await send(given)
    return { ...response, body: fromUtf8(await collectBody(response)) }
  }

  /** Posts a JSON-RPC call or batch, and parses the response. */
  const post = async (body: unknown, headers: HttpRequest['headers'] = {}) => {
    const response = await request({ body: utf8(JSON.stringify(body)), headers })
    return { ...response, json: response.body === '' ? undefined : JSON.parse(response.body) }
  }

  return {
    port,
    meter,
    send,
    request,
    post,
    /** Like `post`, but advances the handler's virtual clock until there is a response. */
    async postInTime(...given: Parameters<typeof post>) {
      const response = post(...given)
      const isPending = () => Promise.race([response.then(() => false), nextTurn(true)])
      while (await isPending()) await (clock as VirtualClock).advance(10)
      return response
    },
    /** Makes the store unreadable, as damage does. */
    loseStore(): void {
      store = undefined
    },
    /** Reports a commit, as the applier does. */
    committed: (moves: readonly HeadMove[] = []): void => commits.notify(moves),
  }
}
