/** Leaves a node's large responses unparsed, for callers that hand them to workers. */
import { Fault } from '#base/lib/fault.ts'
import { checkDepth, isUnparsed } from '#ethereum/rpc/client/unparsed-response.ts'
import type { ExecutionClient } from './client.ts'

/**
 * Wraps a connection so that a large result is an `UnparsedResponse`, and calls `onUnparsed` for each. Whatever it returns
 * can be sent to another thread.
 */
export function unparsedClient(
  client: ExecutionClient,
  onUnparsed: () => void,
): Pick<ExecutionClient, 'call' | 'request'> {
  return {
    async call(method, params) {
      const result = await client.call(method, params, 'unparsed')
      if (isUnparsed(result)) onUnparsed()
      return cloneable(method, result)
    },
    async request(method, params) {
      const outcome = await client.request(method, params, 'unparsed')
      if (!('result' in outcome && isUnparsed(outcome.result))) return cloneable(method, outcome)

      onUnparsed()
      return outcome
    },
  }
}

/** Returns a parsed response unless it is too deep for a structured clone. @throws Fault master/client-bad-response */
export function cloneable<T>(method: string, response: T): T {
  return readResponse(method, () => checkDepth(response))
}

/** Runs `read`, and blames its Fault on the node's response. @throws Fault master/client-bad-response */
export function readResponse<T>(method: string, read: () => T): T {
  try {
    return read()
  } catch (cause) {
    if (!(cause instanceof Fault)) throw cause
    throw new Fault(
      'master/client-bad-response',
      `invalid response to ${method}: ${cause.message}`,
      {},
      { cause },
    )
  }
}
