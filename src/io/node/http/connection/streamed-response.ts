/**
 * Sends a response as it is produced. HTTP/1.1 uses chunked encoding; with HTTP/1.0, closing the connection
 * ends the body.
 */
import type { Socket } from 'node:net'
import type { ByteStream } from '#lib/byte-stream.ts'
import type { RequestHead } from '#io/node/http/message/request-head.ts'
import { type HttpResponse, isStream } from '#io/net/http.ts'
import type { StreamPump } from '#io/net/stream-pump.ts'
import { type ResponseWriter, isBodiless } from './response-writer.ts'
import type { ConnectionHost, HttpResult } from './host.ts'
import type { ResponseSender } from './response-sender.ts'

interface StreamingConnection {
  readonly socket: Socket
  readonly host: ConnectionHost
  readonly writer: ResponseWriter
  readonly outbox: ResponseSender
  /** Returns true if the connection can serve another request after this one. */
  stays(): boolean
  /** Receives the pump, which the connection cancels if the client disconnects. */
  begun(pump: StreamPump): void
  sent(): void
  ended(stays: boolean): void
  /** Called on a failure before any part of the response was sent. */
  failed(): void
}

export function sendStreamed(
  response: HttpResponse<ByteStream>,
  head: RequestHead,
  connection: StreamingConnection,
): void {
  const { socket, writer } = connection
  const isChunked = head.minorVersion === 1
  const stays = isChunked && connection.stays()
  const text = writer.renderHead(response, isChunked ? 'chunked' : undefined, stays ? undefined : 'close')
  if (text === undefined || isBodiless(response.status, head)) {
    discardResponse(response)
    if (text === undefined) return connection.failed()
    connection.outbox.putText(text)
    return connection.ended(stays)
  }
  const pump = writer.stream(response.body, {
    head: text,
    isChunked,
    sent: connection.sent,
    over: () => response.taken?.(),
    end: () => connection.ended(stays && connection.stays()),
    broke(cause, begun) {
      connection.host.onBroken(cause)
      if (!begun) connection.failed()
      else if (isChunked || 'encrypted' in socket) socket.destroy()
      else socket.resetAndDestroy() // after a clean close, the truncated body would look complete
    },
  })
  connection.begun(pump)
  pump.pull()
}

/** Releases the body of a response that will not be sent. */
export function discardResponse(response: HttpResult): void {
  if ('upgrade' in response) return
  if (isStream(response.body)) response.body.cancel()
  response.taken?.()
}
