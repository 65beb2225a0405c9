/** An answer that is sent while it is made. HTTP/1.0 knows no chunks: there the connection ends with the body. */
import type { Socket } from 'node:net'
import type { ByteStream } from '#lib/byte-stream.ts'
import type { RequestHead } from '#io/node/http/message/request-head.ts'
import { type HttpResponse, isStream } from '#io/net/http.ts'
import type { StreamPump } from '#io/net/stream-pump.ts'
import { type AnswerWriter, isBodiless } from './answer-writer.ts'
import type { ConnectionHost, HttpAnswer } from './host.ts'
import type { ResponseSender } from './response-sender.ts'

interface Streaming {
  readonly socket: Socket
  readonly host: ConnectionHost
  readonly writer: AnswerWriter
  readonly outbox: ResponseSender
  /** Whether the connection could take another request after this one. */
  stays(): boolean
  /** The pump that the connection cancels when its client leaves. */
  begun(pump: StreamPump): void
  sent(): void
  ended(stays: boolean): void
  /** Nothing of the answer has been sent. */
  failed(): void
}

export function sendStreamed(
  response: HttpResponse<ByteStream>,
  head: RequestHead,
  connection: Streaming,
): void {
  const { socket, writer } = connection
  const isChunked = head.minorVersion === 1
  const stays = isChunked && connection.stays()
  const text = writer.headOf(response, isChunked ? 'chunked' : undefined, stays ? undefined : 'close')
  if (text === undefined || isBodiless(response.status, head)) {
    giveUp(response)
    if (text === undefined) return connection.failed()
    connection.outbox.putText(text)
    return connection.ended(stays)
  }
  const pump = writer.stream(response.body, {
    ...{ head: text, isChunked, sent: connection.sent, over: () => response.taken?.() },
    end: () => connection.ended(stays && connection.stays()),
    broke(cause, begun) {
      connection.host.onBroken(cause)
      if (!begun) connection.failed()
      else if (isChunked || 'encrypted' in socket) socket.destroy()
      else socket.resetAndDestroy() // after an orderly end, the part would pass for the whole
    },
  })
  connection.begun(pump)
  pump.ask()
}

/** Releases the body of an answer that will not be sent. */
export function giveUp(answer: HttpAnswer): void {
  if ('upgrade' in answer) return
  if (isStream(answer.body)) answer.body.cancel()
  answer.taken?.()
}
