/** A JSON-RPC WebSocket client that collects the results of all notifications. */
import { once } from 'node:events'
import { WebSocket } from 'ws'
import type { JsonRpcResponse } from '#test/support/json-rpc.ts'
import { type Request, requestText } from '#test/differential/requests.ts'

export interface Socket {
  /** Sends a request. Only one may be in flight. */
  request(request: Request): Promise<JsonRpcResponse>
  /**
   * Returns the results that a subscription has delivered so far. The caller may remove them from the array.
   */
  notifications(id: unknown): unknown[]
  close(): void
}

export async function openSocket(url: string): Promise<Socket> {
  const socket = new WebSocket(url.replace(/^http/, 'ws'))
  const results = new Map<unknown, unknown[]>()
  const notifications = (id: unknown): unknown[] =>
    results.get(id) ?? (results.set(id, []).get(id) as unknown[])
  let pending: PromiseWithResolvers<JsonRpcResponse> | undefined
  socket.on('message', (data: Buffer) => {
    const message = JSON.parse(data.toString())
    if (message.params === undefined) pending?.resolve(message)
    else notifications(message.params.subscription).push(message.params.result)
  })
  socket.on('close', (code) => pending?.reject(new Error(`${url} closed the WebSocket with code ${code}`)))
  await once(socket, 'open')
  return {
    notifications,
    request(request) {
      pending = Promise.withResolvers()
      socket.send(requestText(request), (failure) => failure && pending?.reject(failure))
      return pending.promise
    },
    close: () => socket.terminate(),
  }
}
