/**
 * A minimal HTTP/1.1 client on a plain socket. It pipelines requests, so a million of them take only minutes.
 */
import { connect, type Socket } from 'node:net'

export interface RawResponse {
  readonly status: number
  readonly contentType: string
  readonly body: string
}

/**
 * The server announced that it would close the connection after its last response (RFC 9112 §9.6). It did not
 * process later requests, so they can be retried.
 */
export class ClosedByServerError extends Error {}

export interface RawConnection {
  /**
   * Sends a POST. Rejects if the connection closes first, with `ClosedByServerError` if the server announced
   * the close.
   */
  post(body: Uint8Array, contentType: string): Promise<RawResponse>
  close(): void
}

const HEAD_END = Buffer.from('\r\n\r\n')

export async function openRaw(port: number, localAddress = '127.0.0.1'): Promise<RawConnection> {
  const socket = connect({ port, host: '127.0.0.1', localAddress })
  await new Promise<void>((resolve, reject) => {
    socket.once('connect', resolve)
    socket.once('error', reject)
  })
  socket.setNoDelay(true)
  const waiting: PromiseWithResolvers<RawResponse>[] = []
  let isLast = false
  const inbox = createResponseParser((answer, last) => {
    waiting.shift()?.resolve(answer)
    isLast ||= last
    if (isLast) socket.destroy()
  })
  const ending = (): Error => (isLast ? new ClosedByServerError() : new Error('the connection ended'))
  const fail = (): void => {
    for (const one of waiting.splice(0)) one.reject(ending())
  }
  socket.on('error', fail)
  socket.on('close', fail)
  socket.on('data', inbox)
  return {
    post(body, contentType) {
      const one = Promise.withResolvers<RawResponse>()
      if (socket.destroyed) return Promise.reject(ending())
      waiting.push(one)
      writePost(socket, body, contentType)
      return one.promise
    },
    close: () => socket.destroy(),
  }
}

function writePost(socket: Socket, body: Uint8Array, contentType: string): void {
  socket.cork()
  socket.write(
    `POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: ${contentType}\r\nContent-Length: ${body.length}\r\n\r\n`,
  )
  socket.write(body)
  socket.uncork()
}

/**
 * Splits incoming bytes into responses. The chunks of a long response are concatenated only once, because
 * doing so for every chunk would be slower than the server.
 */
function createResponseParser(
  deliver: (answer: RawResponse, last: boolean) => void,
): (bytes: Buffer) => void {
  let parts: Buffer[] = []
  let held = 0
  /**
   * Length of the current response, including its head. While it is unknown (0), any byte may complete the
   * head.
   */
  let wanted = 0
  return (bytes) => {
    parts.push(bytes)
    held += bytes.length
    if (held < wanted) return
    let rest = Buffer.concat(parts, held)
    for (let found = parseResponse(rest); ; found = parseResponse(rest)) {
      if (typeof found === 'number') {
        wanted = found
        break
      }
      rest = rest.subarray(found.end)
      deliver(found.answer, found.last)
    }
    parts = [rest]
    held = rest.length
  }
}

/** Parses the first response. If it is incomplete, returns its length instead, or 0 if that is unknown. */
function parseResponse(bytes: Buffer): { answer: RawResponse; last: boolean; end: number } | number {
  const headEnd = bytes.indexOf(HEAD_END)
  if (headEnd < 0) return 0
  const head = bytes.toString('latin1', 0, headEnd)
  const { parts, end } = bodyAt(bytes, headEnd + HEAD_END.length, head)
  if (bytes.length < end) return end
  return {
    answer: {
      status: Number(head.slice(9, 12)),
      contentType: /\r\ncontent-type: *([^\r]*)/i.exec(head)?.[1] ?? '',
      body: Buffer.concat(parts).toString(),
    },
    last: /\r\nconnection: *close/i.test(head),
    end,
  }
}

/** Locates the body. While the body is incomplete, `end` is past the end of `bytes`. */
function bodyAt(bytes: Buffer, from: number, head: string): { parts: Buffer[]; end: number } {
  if (!/\r\ntransfer-encoding: *chunked/i.test(head)) {
    const end = from + Number(/\r\ncontent-length: *(\d+)/i.exec(head)?.[1] ?? 0)
    return { parts: [bytes.subarray(from, end)], end }
  }
  const parts: Buffer[] = []
  for (let end = from; ;) {
    const start = bytes.indexOf('\n', end) + 1
    if (start === 0) return { parts, end: Math.max(end, bytes.length) + 1 }
    const length = Number.parseInt(bytes.toString('latin1', end, start), 16)
    parts.push(bytes.subarray(start, start + length))
    end = start + length + 2
    if (length === 0) return { parts, end }
  }
}

const HEADS: readonly string[] = [
  'POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 5\r\n\r\n[1,2]',
  'POST / HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n5\r\n[1,2]\r\n0\r\n\r\n',
  'GET /ready HTTP/1.1\r\nHost: localhost\r\nX-Min-Block: 1\r\nConnection: keep-alive\r\n\r\n',
  'OPTIONS * HTTP/1.0\r\nAccept: */*\r\n\r\n',
  `GET /${'a'.repeat(3_000)} HTTP/1.1\r\nHost: localhost\r\nCookie: ${'b'.repeat(70_000)}\r\n\r\n`,
]
const STRANGE_BYTES = [0, 9, 10, 13, 32, 58, 59, 127, 128, 255]
/** Time to wait for a response. A mutated head may be incomplete, and then the server waits for the rest. */
const RESPONSE_TIMEOUT_MS = 30

/**
 * Sends a request head with changed, missing or duplicated bytes. Resolves with the status, or 0 if there is
 * no response.
 */
export async function sendMutatedHead(port: number, random: () => number): Promise<number> {
  const bytes = [...Buffer.from(HEADS[Math.floor(random() * HEADS.length)] as string)]
  for (let i = 1 + Math.floor(random() * 6); i > 0; i--) {
    const at = Math.floor(random() * bytes.length)
    const byte = STRANGE_BYTES[Math.floor(random() * STRANGE_BYTES.length)] as number
    const kind = random()
    bytes.splice(at, kind < 0.7 ? 1 : 0, ...(kind < 0.35 || kind >= 0.7 ? [byte] : []))
  }
  const socket = connect({ port, host: '127.0.0.1' })
  const { promise, resolve } = Promise.withResolvers<number>()
  let received = ''
  const timer = setTimeout(() => resolve(0), RESPONSE_TIMEOUT_MS)
  socket.on('error', () => resolve(0))
  socket.on('close', () => resolve(0))
  socket.on('data', (part: Buffer) => {
    received += part.toString('latin1')
    if (received.length >= 12)
      resolve(/^HTTP\/1\.[01] \d{3}/.test(received) ? Number(received.slice(9, 12)) : -1)
  })
  socket.write(Uint8Array.from(bytes))
  const status = await promise
  clearTimeout(timer)
  socket.destroy()
  return status
}
