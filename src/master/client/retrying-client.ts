/**
 * Separates a node's refusals from failures that are unrelated to the call. The difference matters because a
 * master draws lasting conclusions from a refusal: that a method is missing, that a fork is not active, or
 * that a state is pruned.
 *
 * A call that hits a rate limit is repeated after a pause, and never returned as an error. An HTTP error status
 * counts as the call's error only if other calls succeed, as behind a proxy that allows some methods.
 */
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { isOverloaded, rejectionFault, type RpcOutcome } from './calls.ts'
import type { ExecutionClient } from './client.ts'

/** The pause before each further attempt of a call that the node was too busy for. */
const PAUSES_MS = [100, 400, 1_600]
/**
 * How often a call that fails with HTTP 5xx is attempted, since a load balancer may have a single broken
 * backend.
 */
const SERVER_ERROR_ATTEMPTS_MAX = 3
const GATEWAY_TIMEOUT = 504

/**
 * Wraps the connection to a node for a master's own calls. `call` and `request` throw Fault master/client-busy
 * if the node stays overloaded. Forwarded calls do not use it, because the gateway retries them on another node.
 */
export function retryingClient(client: ExecutionClient, clock: Clock): ExecutionClient {
  const request: ExecutionClient['request'] = async (method, params, form) => {
    for (let attempt = 0; ; attempt++) {
      try {
        const outcome = await requestThroughProxy(client, method, () => client.request(method, params, form))
        if ('error' in outcome && isOverloaded(outcome.error)) throw rejectionFault(method, outcome.error)
        return outcome
      } catch (error) {
        const pauseMs = PAUSES_MS[attempt]
        if (faultCode(error) !== 'master/client-busy' || pauseMs === undefined) throw error
        await clock.sleep(pauseMs)
      }
    }
  }

  return {
    ...client,
    request,
    async call(method, params, form) {
      const outcome = await request(method, params, form)
      if ('error' in outcome) throw rejectionFault(method, outcome.error)
      return outcome.result
    },
  }
}

/**
 * Sends a call, and turns an HTTP error status into a JSON-RPC error if the endpoint serves other calls. A 5xx status
 * is retried first.
 */
async function requestThroughProxy(
  client: ExecutionClient,
  method: string,
  send: () => Promise<RpcOutcome>,
): Promise<RpcOutcome> {
  for (let attempts = 1; ; attempts++) {
    try {
      return await send()
    } catch (error) {
      const status = faultCode(error) === 'master/client-lost' && (error as Fault).detail['status']
      if (typeof status !== 'number') throw error

      const message = `HTTP status ${status}`
      if (status === GATEWAY_TIMEOUT)
        throw new Fault('master/client-timeout', `${method} timed out with ${message}`, { method })

      await client.request('eth_chainId', []) // throws if the whole endpoint is down
      if (status < 500 || attempts === SERVER_ERROR_ATTEMPTS_MAX)
        return { error: { code: CODE.server, message } }
    }
  }
}
