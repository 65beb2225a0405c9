/** A transport for viem 2 whose subscriptions survive their gateway (README.md). */
import { createTransport, RpcRequestError, type Transport, type WebSocketTransport } from 'viem'
import { Connection, type ConnectionOptions } from './connection.ts'

type Subscribe = NonNullable<ReturnType<WebSocketTransport>['value']>['subscribe']

/** viem subscribes only through a transport of the type `webSocket`. It polls all others. */
export type DroverTransport = Transport<'webSocket', { subscribe: Subscribe; close(): void }>

/**
 * Takes the place of `webSocket()`. It connects at once, until `client.transport.close()`. The `onError` of a watcher
 * gets a `GapError` if its subscription could not be resumed.
 * @param urls gateways of one cluster, tried in turns
 */
export function drover(urls: string | readonly string[], options?: ConnectionOptions): DroverTransport {
  const connection = new Connection(urls, options)
  const request = async (body: { method: string; params?: unknown }): Promise<never> => {
    const { result, error } = await connection.request(body.method, body.params)
    if (error !== undefined) throw new RpcRequestError({ body, error, url: connection.url })
    return result as never // viem knows the type from the method
  }
  const subscribe: Subscribe = async ({ params, onData, onError = () => {} }) => {
    const envelope = { jsonrpc: '2.0', id: 0 } as const
    const id = connection.subscribe(params, { onEvent: (result) => onData({ ...envelope, result }), onError })
    return { subscriptionId: id, unsubscribe: async () => ({ ...envelope, result: connection.unsubscribe(id) }) }
  }
  return ({ retryCount }) =>
    createTransport(
      { key: 'drover', name: 'Drover', type: 'webSocket', request, retryCount },
      { subscribe, close: () => connection.close() },
    )
}
