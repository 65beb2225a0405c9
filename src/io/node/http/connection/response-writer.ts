/** Serializes responses for one connection: the head, and the body framing (Content-Length or chunked). */
import type { ByteStream } from '#lib/byte-stream.ts'
import type { ByteParts } from '#lib/bytes.ts'
import type { HttpResponse, BufferedBody } from '#io/net/http.ts'
import { StreamPump, type StreamSink } from '#io/net/stream-pump.ts'
import type { RequestHead } from '#io/node/http/message/request-head.ts'
import type { Rejection } from '#io/node/http/message/request-reader.ts'
import type { ResponseHeadFields } from '#io/node/http/message/response-head.ts'
import { lengthOf, type ResponseSender } from './response-sender.ts'
import type { ConnectionHost } from './host.ts'

const PLAIN = { 'content-type': 'text/plain' }
export const INTERNAL_ERROR: HttpResponse<BufferedBody> = {
  status: 500,
  headers: PLAIN,
  body: 'internal error',
}
const LAST_CHUNK = '0\r\n\r\n'

interface StreamedResponse extends Pick<StreamSink, 'over' | 'end' | 'broke'> {
  readonly head: string
  readonly isChunked: boolean
  sent(): void
}

type WriterHost = Readonly<Pick<ConnectionHost, 'writeHead' | 'dateSeconds' | 'identityHeaders' | 'cors'>>

export class ResponseWriter {
  /** The `Origin` of the request that the next response answers. */
  origin: string | undefined
  readonly #outbox: ResponseSender
  readonly #host: WriterHost

  constructor(outbox: ResponseSender, host: WriterHost) {
    this.#outbox = outbox
    this.#host = host
  }

  /** Writes a buffered response. An invalid header turns it into a 500. */
  put(response: HttpResponse<BufferedBody>, head: RequestHead, keepAlive: boolean): void {
    const bodyBytes = lengthOf(response.body)
    const connection = keepAlive ? (head.minorVersion === 0 ? 'keep-alive' : undefined) : 'close'
    const text = this.renderHead(response, bodyBytes, connection)
    if (text === undefined) this.put(INTERNAL_ERROR, head, keepAlive)
    else if (bodyBytes === 0 || isBodiless(response.status, head)) {
      this.#outbox.putText(text)
      response.taken?.()
    } else this.#outbox.put(text, response, bodyBytes)
  }

  /** Prepares a streamed response. Sending starts with the first `pull` on the returned pump. */
  stream(stream: ByteStream, { head, isChunked, sent, over, end, broke }: StreamedResponse): StreamPump {
    return new StreamPump(stream, {
      begin: () => this.#outbox.putText(head),
      send: (parts, taken) => {
        // Yield to the event loop, so that a stream that is always ready cannot starve other connections.
        this.#outbox.send(isChunked ? chunkOf(parts) : parts, () => void setImmediate(taken))
        sent()
      },
      end: () => {
        if (isChunked) this.#outbox.putText(LAST_CHUNK)
        end()
      },
      over,
      broke,
    })
  }

  reject({ status, text }: Rejection): void {
    const headers = status === 400 ? { ...PLAIN, ...this.#host.identityHeaders } : PLAIN
    this.#outbox.putText(`${this.renderHead({ status, headers }, text.length, 'close')}${text}`)
  }

  /** Renders the response head. Returns undefined if a header is invalid. */
  renderHead(
    { status, headers }: Pick<HttpResponse, 'status' | 'headers'>,
    bodyBytes: ResponseHeadFields['bodyBytes'],
    connection: ResponseHeadFields['connection'],
  ): string | undefined {
    const { dateSeconds, writeHead, cors } = this.#host
    try {
      return writeHead({
        status,
        headers: status === 101 ? headers : cors(headers, this.origin),
        bodyBytes,
        connection,
        dateSeconds,
      })
    } catch {
      return undefined
    }
  }
}

export function isBodiless(status: number, { method }: Pick<RequestHead, 'method'>): boolean {
  return method === 'HEAD' || status === 204 || status === 304
}

/** Frames parts as one chunk. Empty parts yield nothing, because an empty chunk would end the body. */
function chunkOf(parts: ByteParts): ByteParts {
  const bytes = lengthOf(parts)
  return bytes === 0 ? [] : [`${bytes.toString(16)}\r\n`, ...parts, '\r\n']
}
