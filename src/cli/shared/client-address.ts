/** The address of an execution client, as `--client` gives it. */
import { hostname } from 'node:os'
import { resolve } from 'node:path'
import { createIpcClient } from '#io/node/net/ipc-client.ts'
import { createWebSocketClient } from '#io/node/web-socket/client.ts'
import type { WebSocketClient } from '#io/net/web-socket.ts'

/** `ipc:PATH` is a Unix socket, any other address a WebSocket. */
export function socketsByAddress(): WebSocketClient {
  const [webSocket, textSocket] = [createWebSocketClient(), createIpcClient()]
  return {
    connect: (url, options) => (url.startsWith('ipc:') ? textSocket : webSocket).connect(url, options),
  }
}

/** A client with a Unix socket is on this machine. */
export function hostOf(clientUrl: string): string {
  return clientUrl.startsWith('ipc:') ? '127.0.0.1' : new URL(clientUrl).hostname
}

/** Assumes that all masters of one client run on one machine, or use the same address for it. */
export function clientIdIn({
  clientId,
  clientUrl,
}: {
  readonly clientId?: string | undefined
  readonly clientUrl: string
}) {
  if (clientId !== undefined) return clientId
  if (clientUrl.startsWith('ipc:')) return `${hostname()}:${resolve(clientUrl.slice('ipc:'.length))}`
  const { hostname: host, port } = new URL(clientUrl)
  const isHere = host === 'localhost' || host === '[::1]' || host.startsWith('127.')
  return `${isHere ? hostname() : host}:${port}`
}
