/** Plays a visit over each transport, and collects the responses that arrive before its connection ends. */
import { once } from 'node:events'
import { connect } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { WebSocket } from 'ws'
import type { JsonRpcResponse } from '#test/support/json-rpc.ts'
import type { Transport, Visit } from './draw.ts'
import { Http2Caller } from './http2.ts'

export interface Endpoint {
  readonly http: string
  readonly webSocket: string
}

/** Resolves with the bodies of the responses. `signal` cuts the connection. */
type Play = (endpoint: Endpoint, visit: Visit, signal: AbortSignal) => Promise<string[]>

/** Plays a visit, and returns the responses by id. It returns none for an abandoned visit. */
export async function play(
  endpoint: Endpoint,
  { transport, visit }: { readonly transport: Transport; readonly visit: Visit },
  signal: AbortSignal,
): Promise<Map<unknown, JsonRpcResponse>> {
  const bodies = await PLAYERS[transport](endpoint, visit, signal)
  if (visit.isAbandoned) return new Map()

  const responses = bodies
    .filter((body) => /^[[{]/.test(body))
    .flatMap((body): JsonRpcResponse => JSON.parse(body))
  return new Map(responses.map((response) => [response.id, response]))
}

const overHttp1: Play = async ({ http }, { requests, pauseMs, isAbandoned }, signal) => {
  const { socket, closed } = connectTo(http, signal)
  for (const [i, { body }] of requests.entries()) {
    const json = JSON.stringify(body)
    const last = i === requests.length - 1 ? 'Connection: close\r\n' : ''
    socket.write(
      `POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: ${json.length}\r\n${last}\r\n${json}`,
    )
  }

  await sleep(pauseMs)
  const chunks: Buffer[] = []
  socket.on('data', (chunk: Buffer) => (isAbandoned ? socket.destroy() : chunks.push(chunk)))
  await closed
  return bodiesIn(Buffer.concat(chunks).toString('latin1'))
}

/** Returns the bodies of the complete responses in a stream of HTTP/1.1, chunked or not. */
function bodiesIn(stream: string): string[] {
  const bodies: string[] = []
  let at = 0
  const take = (length: number): string => stream.slice(at, (at += length))
  const takeThrough = (end: string): string => {
    const index = stream.indexOf(end, at)
    return take((index < 0 ? stream.length : index) + end.length - at)
  }

  while (at < stream.length) {
    const length = /^content-length: (\d+)/im.exec(takeThrough('\r\n\r\n'))?.[1]
    let body = take(Number(length ?? 0))
    for (let size = length === undefined ? 1 : 0; size > 0; take(2)) {
      size = Number.parseInt(takeThrough('\r\n'), 16) || 0
      body += take(size)
    }
    if (at <= stream.length) bodies.push(body)
  }
  return bodies
}

const overHttp2: Play = async ({ http }, { requests, pauseMs, isAbandoned }, signal) => {
  const { socket, closed } = connectTo(http, signal)
  const caller = new Http2Caller(socket, requests)
  socket.on('data', (bytes: Buffer) => {
    const hadStarted = caller.hasStarted
    caller.onBytes(bytes)
    if (isAbandoned && caller.bodies.length > 0) socket.destroy()
    if (hadStarted || !caller.hasStarted) return

    socket.pause()
    setTimeout(() => socket.resume(), pauseMs)
  })

  await closed
  return caller.bodies
}

function connectTo(url: string, signal: AbortSignal) {
  const { hostname, port } = new URL(url)
  const socket = connect({ host: hostname, port: Number(port), noDelay: true, signal }).on('error', () => {})
  return { socket, closed: new Promise((resolve) => socket.once('close', resolve)) }
}

const overWebSocket: Play = async ({ webSocket }, { requests, pauseMs, isAbandoned }, signal) => {
  const socket = new WebSocket(webSocket).on('error', () => {})
  signal.addEventListener('abort', () => socket.terminate())
  await once(socket, 'open')
  const closed = new Promise((resolve) => socket.once('close', resolve))
  const bodies: string[] = []
  socket.on('message', (data: Buffer) => {
    if (bodies.push(data.toString()) === requests.length || isAbandoned) socket.terminate()
  })

  // Write everything before reading anything, as a synchronous client does.
  socket.pause()
  await Promise.all(
    requests.map(({ body }) => new Promise((sent) => socket.send(JSON.stringify(body), sent))),
  )
  await sleep(pauseMs)
  socket.resume()

  await closed
  return bodies
}

const PLAYERS: Record<Transport, Play> = {
  'HTTP/1.1': overHttp1,
  'HTTP/2': overHttp2,
  WebSocket: overWebSocket,
}
