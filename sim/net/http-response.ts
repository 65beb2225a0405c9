/**
 * Server side of a simulated HTTP connection: sends the handler's response as a single message, as a stream,
 * or as a protocol upgrade.
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { joinParts } from '#base/lib/bytes.ts'
import {
  type HttpHead,
  type HttpResponse,
  type HttpUpgrade,
  isStream,
  offersUpgrade,
  bodyToBytes,
} from '#base/io/net/http.ts'
import { StreamPump } from '#base/io/net/stream-pump.ts'
import { UpgradedConnection } from '#base/io/net/upgraded-connection.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { HEAD_BYTES, type Message } from './http-message.ts'
import type { ConnectionEnd } from './network.ts'

/** Number of unread bytes on an upgraded connection above which writes signal backpressure. */
const UNREAD_BYTES_MAX = 65_536
const FAILED: HttpResponse = { status: 500, headers: {}, body: 'internal error' }

export interface ServerSide {
  readonly incarnation: Incarnation
  readonly end: ConnectionEnd<Message>
  readonly onBroken: (cause: unknown) => void
}

/** A response that takes more than one message: a stream or an upgraded connection. */
export interface ActiveResponse {
  /** Handles a message that the client sends after its request. */
  onMessage(message: Message): void
  onDraining(): void
  onLost(): void
}

export function sendResponse(
  side: ServerSide,
  request: HttpHead,
  response: HttpResponse | HttpUpgrade,
): ActiveResponse | undefined {
  if ('upgrade' in response) {
    if (offersUpgrade(request, response.protocol)) return upgrade(side, response)
    return sendResponse(side, request, FAILED)
  }
  if (isStream(response.body)) return stream(side, request, response, response.body)
  const body = bodyToBytes(response)
  const { status, headers } = response
  // Copy a body that came as one array, because its owner may reuse it.
  const copy = body === response.body ? body.slice() : body
  side.end.send({ kind: 'response', head: { status, headers }, body: copy }, HEAD_BYTES + copy.length)
  response.taken?.()
  response.sent?.()
  return undefined
}

function stream(
  side: ServerSide,
  request: HttpHead,
  response: HttpResponse,
  body: ByteStream,
): ActiveResponse {
  const { end, onBroken } = side
  const { status, headers, taken } = response
  let requestNext = (): void => {}
  const pump = new StreamPump(body, {
    begin: () => end.send({ kind: 'head', head: { status, headers } }, HEAD_BYTES),
    send(parts, hasTaken) {
      requestNext = hasTaken
      const bytes = joinParts(parts)
      end.send({ kind: 'part', bytes }, bytes.length)
    },
    end: () => end.send({ kind: 'end' }, HEAD_BYTES),
    broke(cause, begun) {
      onBroken(cause)
      if (begun) end.close()
      else sendResponse(side, request, FAILED)
    },
    over: () => taken?.(),
  })
  if (request.method === 'HEAD') {
    sendResponse(side, request, { status, headers, body: '' })
    pump.cancel()
  } else pump.pull()
  return {
    onMessage(message) {
      if (message.kind === 'consumed') requestNext()
    },
    onDraining() {},
    onLost: () => pump.cancel(),
  }
}

function upgrade({ incarnation, end, onBroken }: ServerSide, response: HttpUpgrade): ActiveResponse {
  const queued: Uint8Array[] = []
  let isPaused = false
  let isOver = false
  let unreadBytes = 0
  const close = (): void => {
    isOver = true
    end.close()
  }
  const deliver = (): void => {
    while (!isPaused && !isOver && queued.length > 0) upgraded.receive(queued.shift() as Uint8Array)
  }
  const upgraded = new UpgradedConnection(
    {
      remote: end.peer,
      write(parts) {
        if (isOver) return true
        const bytes = joinParts(parts)
        unreadBytes += bytes.length
        end.send({ kind: 'part', bytes }, bytes.length)
        return unreadBytes <= UNREAD_BYTES_MAX
      },
      unreadBytes: () => unreadBytes,
      pause() {
        isPaused = true
      },
      resume() {
        isPaused = false
        incarnation.after(0, deliver)
      },
      end: close,
      cut: close,
    },
    onBroken,
  )
  const headers = { ...response.headers, upgrade: response.protocol, connection: 'upgrade' }
  end.send({ kind: 'head', head: { status: 101, headers } }, HEAD_BYTES)
  upgraded.start(response.upgrade)
  return {
    onMessage(message) {
      if (message.kind === 'part') {
        queued.push(message.bytes)
        deliver()
      } else if (message.kind === 'consumed') {
        unreadBytes -= message.bytes
        if (unreadBytes === 0) upgraded.drained()
      }
    },
    onDraining: () => upgraded.draining(),
    onLost() {
      isOver = true
      upgraded.closed()
    },
  }
}
