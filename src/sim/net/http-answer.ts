/**
 * Server side of a simulated HTTP connection: sends the handler's response as a single message, as a stream,
 * or as a protocol upgrade.
 */
import type { ByteStream } from '#lib/byte-stream.ts'
import { joinParts } from '#lib/bytes.ts'
import {
  type HttpHead,
  type HttpResponse,
  type HttpUpgrade,
  isStream,
  offersUpgrade,
  wholeBody,
} from '#io/net/http.ts'
import { StreamPump } from '#io/net/stream-pump.ts'
import { Upgraded } from '#io/net/upgraded.ts'
import type { Life } from '#sim/world/life.ts'
import { HEAD_BYTES, type Message } from './http-message.ts'
import type { End } from './network.ts'

/** Number of unread bytes on an upgraded connection above which writes signal backpressure. */
const UNREAD_BYTES_MAX = 65_536
const FAILED: HttpResponse = { status: 500, headers: {}, body: 'internal error' }

export interface ServerSide {
  readonly life: Life
  readonly end: End<Message>
  readonly onBroken: (cause: unknown) => void
}

/** A response that takes more than one message: a stream or an upgraded connection. */
export interface Underway {
  /** Handles a message that the client sends after its request. */
  heard(message: Message): void
  draining(): void
  lost(): void
}

export function sendAnswer(
  side: ServerSide,
  request: HttpHead,
  answer: HttpResponse | HttpUpgrade,
): Underway | undefined {
  if ('upgrade' in answer) {
    if (offersUpgrade(request, answer.protocol)) return upgrade(side, answer)
    return sendAnswer(side, request, FAILED)
  }
  if (isStream(answer.body)) return stream(side, request, answer, answer.body)
  const body = wholeBody(answer)
  const { status, headers } = answer
  // Copy a body that came as one array, because its owner may reuse it.
  const copy = body === answer.body ? body.slice() : body
  side.end.send({ kind: 'response', head: { status, headers }, body: copy }, HEAD_BYTES + copy.length)
  answer.taken?.()
  answer.sent?.()
  return undefined
}

function stream(side: ServerSide, request: HttpHead, answer: HttpResponse, body: ByteStream): Underway {
  const { end, onBroken } = side
  const { status, headers, taken } = answer
  let askNext = (): void => {}
  const pump = new StreamPump(body, {
    begin: () => end.send({ kind: 'head', head: { status, headers } }, HEAD_BYTES),
    send(parts, hasTaken) {
      askNext = hasTaken
      const bytes = joinParts(parts)
      end.send({ kind: 'part', bytes }, bytes.length)
    },
    end: () => end.send({ kind: 'end' }, HEAD_BYTES),
    broke(cause, begun) {
      onBroken(cause)
      if (begun) end.close()
      else sendAnswer(side, request, FAILED)
    },
    over: () => taken?.(),
  })
  if (request.method === 'HEAD') {
    sendAnswer(side, request, { status, headers, body: '' })
    pump.cancel()
  } else pump.ask()
  return {
    heard(message) {
      if (message.kind === 'taken') askNext()
    },
    draining() {},
    lost: () => pump.cancel(),
  }
}

function upgrade({ life, end, onBroken }: ServerSide, answer: HttpUpgrade): Underway {
  const waiting: Uint8Array[] = []
  let isPaused = false
  let isOver = false
  let unreadBytes = 0
  const close = (): void => {
    isOver = true
    end.close()
  }
  const deliver = (): void => {
    while (!isPaused && !isOver && waiting.length > 0) upgraded.heard(waiting.shift() as Uint8Array)
  }
  const upgraded = new Upgraded(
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
        life.after(0, deliver)
      },
      end: close,
      cut: close,
    },
    onBroken,
  )
  const headers = { ...answer.headers, upgrade: answer.protocol, connection: 'upgrade' }
  end.send({ kind: 'head', head: { status: 101, headers } }, HEAD_BYTES)
  upgraded.start(answer.upgrade)
  return {
    heard(message) {
      if (message.kind === 'part') {
        waiting.push(message.bytes)
        deliver()
      } else if (message.kind === 'taken') {
        unreadBytes -= message.bytes
        if (unreadBytes === 0) upgraded.drained()
      }
    },
    draining: () => upgraded.draining(),
    lost() {
      isOver = true
      upgraded.closed()
    },
  }
}
