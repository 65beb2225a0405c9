/**
 * Reads the execution client's head for the forwarded calls that report it (rpc/revealed-head.ts).
 *
 * A read counts only if it starts after the call's response has arrived. Calls that finish while a read is in
 * flight share the next one, so the client sees at most one at a time.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { requestHead } from '#rpc/revealed-head.ts'

/** Returns the function that reads the head. It throws the errors of `ExecutionClient.request`. */
export function createHeadReader(
  client: Pick<ExecutionClient, 'request'>,
): () => Promise<BlockRef | undefined> {
  let previous: Promise<unknown> = Promise.resolve()
  let next: Promise<BlockRef | undefined> | undefined
  const start = (): Promise<BlockRef | undefined> => {
    next = undefined
    return requestHead((method, params) => client.request(method, params))
  }
  return () => {
    if (next === undefined) previous = next = previous.then(start, start)
    return next
  }
}
