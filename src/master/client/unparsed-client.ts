/** Leaves a node's large responses unparsed, for callers that hand them to workers. */
import { isUnparsed } from '#ethereum/rpc/client/unparsed-response.ts'
import type { ExecutionClient } from './client.ts'

/** Wraps a connection so that a large result is an `UnparsedResponse`, and calls `onUnparsed` for each. */
export function unparsedClient(
  client: ExecutionClient,
  onUnparsed: () => void,
): Pick<ExecutionClient, 'call' | 'request'> {
  return {
    async call(method, params) {
      const result = await client.call(method, params, 'unparsed')
      if (isUnparsed(result)) onUnparsed()
      return result
    },
    async request(method, params) {
      const outcome = await client.request(method, params, 'unparsed')
      if ('result' in outcome && isUnparsed(outcome.result)) onUnparsed()
      return outcome
    },
  }
}
