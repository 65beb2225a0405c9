/** Helpers for the address of a node (`--client`): its transport, its host and its identity. */
import { hostname } from 'node:os'
import { resolve } from 'node:path'
import { createIpcClient } from '#base/io/node/net/ipc-client.ts'
import { createWebSocketClient } from '#base/io/node/web-socket/client.ts'
import type { WebSocketClient } from '#base/io/net/web-socket.ts'

/** Creates a socket client that dials `ipc:PATH` as a Unix socket, and any other address as a WebSocket. */
export function createSocketClient(): WebSocketClient {
  const webSocket = createWebSocketClient()
  const textSocket = createIpcClient()
  return {
    connect: (url, options) => (url.startsWith('ipc:') ? textSocket : webSocket).connect(url, options),
  }
}

/** Returns the host of a node. For an IPC socket, that is the loopback address. */
export function clientHostOf(clientUrl: string): string {
  return clientUrl.startsWith('ipc:') ? '127.0.0.1' : new URL(clientUrl).hostname
}

/**
 * Returns the configured ID of a node, or derives one from its address. A derived ID assumes
 * that all masters of one node run on the same machine or use the same address for it.
 */
export function resolveClientId({
  clientId,
  clientUrl,
}: {
  readonly clientId?: string | undefined
  readonly clientUrl: string
}) {
  if (clientId !== undefined) return clientId
  if (clientUrl.startsWith('ipc:')) return `${hostname()}:${resolve(clientUrl.slice('ipc:'.length))}`

  const { hostname: host, port } = new URL(clientUrl)
  const isLocal = host === 'localhost' || host === '[::1]' || host.startsWith('127.')
  return `${isLocal ? hostname() : host}:${port}`
}
