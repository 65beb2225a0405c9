/** A replica's handler that a test calls without a gateway. */
import type { RequestContext } from '#replica/rpc/batch/batch.ts'
import {
  createRpcHandler,
  type RpcHandler,
  type RpcHandlerDeps,
  type RpcHandlerOptions,
} from '#replica/rpc/batch/rpc-handler.ts'

export interface TestHandler extends Omit<RpcHandler, 'handle'> {
  /** What the handler was created with. */
  readonly deps: RpcHandlerDeps
  /**
   * Handles a request. One without a head is sent as the replica's own port sends it: at the store's head, and with no
   * other member to hand a call over to.
   */
  handle(
    body: Uint8Array,
    request: Partial<RequestContext> & Pick<RequestContext, 'signal'>,
  ): ReturnType<RpcHandler['handle']>
}

export function createTestHandler(options: RpcHandlerOptions, deps: RpcHandlerDeps): TestHandler {
  const handler = createRpcHandler(options, deps)
  return {
    ...handler,
    deps,
    handle(body, request) {
      const { head, signal } = request
      return handler.handle(body, { isOnlySource: !head, ...request, signal, head: head ?? handler.head() })
    },
  }
}
