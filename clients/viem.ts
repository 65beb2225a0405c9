/** A viem 2 transport whose subscriptions survive the loss of a gateway (see README.md). */
import { createTransport, RpcRequestError, type Transport, type WebSocketTransport } from 'viem'
import { Connection, type ConnectionOptions } from './connection.ts'

type Subscribe = NonNullable<ReturnType<WebSocketTransport>['value']>['subscribe']

/** viem subscribes only through a transport of the type `webSocket`. It polls all others. */
export type DroverTransport = Transport<'webSocket', { subscribe: Subscribe; close(): void }>

/**
 * Creates a transport that replaces `webSocket()`. It connects immediately and reconnects until
 * `client.transport.close()`. A watcher's `onError` receives a `GapError` if its subscription could not be
 * resumed.
 *
 * @param urls gateways of one cluster, tried round-robin
 */
export function drover(urls: string | readonly string[], options?: ConnectionOptions): DroverTransport {
  const connection = new Connection(urls, options)
  const request = async (body: { method: string; params?: unknown }): Promise<never> => {
    const { result, error } = await connection.request(body.method, body.params)
    if (error !== undefined) throw new RpcRequestError({ body, error, url: connection.url })
    return result as never // viem infers the type from the method
  }
  const subscribe: Subscribe = async ({ params, onData, onError = () => {} }) => {
    const envelope = { jsonrpc: '2.0', id: 0 } as const
    const onEvent = (result: unknown, cursor?: string) =>
      onData({ ...envelope, result, ...(cursor && { cursor }) })
    const id = connection.subscribe(params, { onEvent, onError })
    return {
      subscriptionId: id,
      unsubscribe: async () => ({ ...envelope, result: connection.unsubscribe(id) }),
    }
  }
  return ({ retryCount }) =>
    createTransport(
      { key: 'drover', name: 'Drover', type: 'webSocket', request, retryCount },
      { subscribe, close: () => connection.close() },
    )
}
