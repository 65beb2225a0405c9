/** A JSON-RPC WebSocket client that collects the results of all notifications. */
import { once } from 'node:events'
import { WebSocket } from 'ws'
import type { RpcAnswer } from '#test/support/json-rpc.ts'
import { type Request, requestText } from '#test/differential/requests.ts'

export interface Socket {
  /** Sends a request. Only one may be in flight. */
  ask(request: Request): Promise<RpcAnswer>
  /**
   * Returns the results that a subscription has delivered so far. The caller may remove them from the array.
   */
  told(id: unknown): unknown[]
  close(): void
}

export async function openSocket(url: string): Promise<Socket> {
  const socket = new WebSocket(url.replace(/^http/, 'ws'))
  const results = new Map<unknown, unknown[]>()
  const told = (id: unknown): unknown[] => results.get(id) ?? (results.set(id, []).get(id) as unknown[])
  let asked: PromiseWithResolvers<RpcAnswer> | undefined
  socket.on('message', (data: Buffer) => {
    const message = JSON.parse(data.toString())
    if (message.params === undefined) asked?.resolve(message)
    else told(message.params.subscription).push(message.params.result)
  })
  socket.on('close', (code) => asked?.reject(new Error(`${url} closed the WebSocket with code ${code}`)))
  await once(socket, 'open')
  return {
    told,
    ask(request) {
      asked = Promise.withResolvers()
      socket.send(requestText(request), (failure) => failure && asked?.reject(failure))
      return asked.promise
    },
    close: () => socket.terminate(),
  }
}
