/** A JSON-RPC server for tests that stand in for a node, over IPC, WebSocket or HTTP. */
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer as createHttpServer } from 'node:http'
import { createServer, type Server, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text as readText } from 'node:stream/consumers'
import { WebSocketServer } from 'ws'
import { freePort } from './free-port.ts'
import type { JsonRpcResponse } from './json-rpc.ts'

/** `http+ws` accepts WebSocket upgrades on the HTTP port, and is addressed by its http:// URL. */
export type Transport = 'ipc' | 'ws' | 'http' | 'http+ws'

/** Like a provider, it rejects large batches. A proxy would take seconds for the master's probe of that limit. */
const BATCH_MAX = 1_000

export interface Call {
  readonly method: string
  readonly params: readonly unknown[]
}
export type Reply = Pick<JsonRpcResponse, 'result' | 'error'>

/** An IPC or WebSocket connection. */
export interface Connection {
  /** Sends a notification. Does nothing once the connection has closed. */
  send(message: object): void
  close(): void
  readonly closed: Promise<void>
}

/**
 * Responds to one call. If it rejects, the caller's connection is closed, as if the node had stopped.
 *
 * @param connection undefined over HTTP
 */
export type Handler = (call: Call, connection: Connection | undefined) => Promise<Reply> | Reply

export interface RpcServer {
  /** The address in the form that `--client` takes. */
  readonly url: string
  stop(): void
}

export async function startRpcServer(transport: Transport, handle: Handler): Promise<RpcServer> {
  const dir = transport === 'ipc' ? mkdtempSync(join(tmpdir(), 'drover-ipc-')) : undefined
  const server = transport === 'ipc' ? createIpcServer(handle) : createPortServer(transport, handle)
  const sockets = new Set<Socket>()
  server.on('connection', (socket: Socket) => {
    sockets.add(socket)
    socket.on('error', () => socket.destroy()).on('close', () => sockets.delete(socket))
  })
  const address = dir ? { path: join(dir, 'client.ipc') } : { host: '127.0.0.1', port: await freePort() }
  await once(server.listen(address), 'listening')
  return {
    url: dir ? `ipc:${address.path}` : `${transport === 'ws' ? 'ws' : 'http'}://127.0.0.1:${address.port}`,
    stop() {
      server.close()
      for (const socket of sockets) socket.destroy()
      if (dir) rmSync(dir, { recursive: true, force: true })
    },
  }
}

function createIpcServer(handle: Handler): Server {
  return createServer((socket) => {
    const receive = serveConnection(handle, {
      write: (text) => socket.writable && socket.write(`${text}\n`),
      close: () => socket.destroy(),
      closed: new Promise((resolve) => socket.once('close', () => resolve())),
    })
    let pending = ''
    socket.setEncoding('utf8').on('data', (text: string) => {
      pending += text
      for (let end = endOfValue(pending); end > 0; end = endOfValue(pending)) {
        receive(pending.slice(0, end))
        pending = pending.slice(end)
      }
    })
  })
}

/** Returns the length of the first object or array in `text`, or 0 if it is incomplete. IPC has no framing. */
function endOfValue(text: string): number {
  let depth = 0
  let isInString = false
  for (let at = 0; at < text.length; at++) {
    const character = text[at]
    if (character === '"') isInString = !isInString
    else if (isInString) at += character === '\\' ? 1 : 0
    else if (character === '{' || character === '[') depth++
    else if ((character === '}' || character === ']') && --depth === 0) return at + 1
  }
  return 0
}

function createPortServer(transport: Transport, handle: Handler): Server {
  const server = createHttpServer({ keepAliveTimeout: 0 }, (request, response) => {
    if (transport === 'ws' || request.method !== 'POST') return void response.writeHead(405).end()
    readText(request)
      .then((text) => respond(text, handle, undefined))
      .then(
        (text) => response.setHeader('content-type', 'application/json').end(text),
        () => response.destroy(),
      )
  })
  if (transport === 'http') return server
  new WebSocketServer({ server }).on('connection', (socket) => {
    const receive = serveConnection(handle, {
      write: (text) => socket.send(text, () => {}), // the only error is that the socket has closed
      close: () => socket.terminate(),
      closed: new Promise((resolve) => socket.once('close', () => resolve())),
    })
    socket.on('error', () => socket.terminate()).on('message', (data: Buffer) => receive(data.toString()))
  })
  return server
}

/** Returns the function that takes each message of a connection. */
function serveConnection(
  handle: Handler,
  { write, close, closed }: Omit<Connection, 'send'> & { write(text: string): unknown },
): (text: string) => void {
  const connection: Connection = { send: (message) => void write(JSON.stringify(message)), close, closed }
  return (text) => void respond(text, handle, connection).then(write, close)
}

async function respond(text: string, handle: Handler, connection: Connection | undefined): Promise<string> {
  type Request = { readonly id: unknown; readonly method: string; readonly params?: unknown[] }
  const respondTo = async ({ id, method, params = [] }: Request): Promise<object> => {
    const { result, error } = await handle({ method, params }, connection)
    return { jsonrpc: '2.0', id, ...(error === undefined ? { result } : { error }) }
  }
  const body = JSON.parse(text) as Request | Request[]
  if (!Array.isArray(body)) return JSON.stringify(await respondTo(body))
  if (body.length > BATCH_MAX) {
    const error = { code: -32_600, message: `a batch may have at most ${BATCH_MAX} calls` }
    return JSON.stringify([{ jsonrpc: '2.0', id: body[0]?.id, error }])
  }
  // Like geth, it runs the calls of a batch one after the other.
  const responses: object[] = []
  for (const request of body) responses.push(await respondTo(request))
  return JSON.stringify(responses)
}
