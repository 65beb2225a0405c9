/** Raw HTTP over a socket, for tests that send malformed requests and check the exact response. */
import { connect, type Socket } from 'node:net'
import { scaled } from '#test/support/wait.ts'

export interface RawResponse {
  readonly status: number
  readonly headers: Readonly<Record<string, string>>
  readonly body: string
}

export interface RawConnection {
  readonly socket: Socket
  send(bytes: string | Uint8Array): void
  /**
   * Resolves when `count` complete responses have arrived; 100 Continue counts as one.
   * @throws if the connection ends first
   */
  responses(count: number): Promise<readonly RawResponse[]>
  /** Resolves with all responses when the server ends the connection. */
  ended(): Promise<readonly RawResponse[]>
  /** Resolves with all received text when the server ends the connection. */
  text(): Promise<string>
  close(): void
}

const WAIT_MS = scaled(60_000)

/**
 * Opens a raw connection to a local port.
 *
 * @param bodiless the responses have no body, as for HEAD requests
 * @param from the client's local address
 */
export function connectRaw(port: number, { bodiless = false, from = '127.0.0.1' } = {}): RawConnection {
  const socket = connect({ port, host: '127.0.0.1', localAddress: from })
  socket.setNoDelay(true)

  let received = ''
  let isEnded = false
  let check = (): void => {}

  socket.on('data', (bytes: Buffer) => {
    received += bytes.toString('latin1')
    check()
  })
  socket.on('error', () => {}) // a reset also ends the connection
  const end = (): void => {
    isEnded = true
    check()
  }
  socket.on('end', end)
  socket.on('close', end)

  /** Waits until `done` accepts the responses so far. Rejects if the connection ends first, or after a timeout. */
  const until = (done: (responses: readonly RawResponse[]) => boolean): Promise<readonly RawResponse[]> => {
    const { promise, resolve, reject } = Promise.withResolvers<readonly RawResponse[]>()
    const late = setTimeout(
      () => reject(new Error(`timed out waiting for responses; received: ${received}`)),
      WAIT_MS,
    )
    check = () => {
      const responses = parseResponses(received, bodiless)
      if (done(responses)) resolve(responses)
      else if (isEnded) reject(new Error(`the connection ended; received: ${received}`))
    }
    check()
    return promise.finally(() => clearTimeout(late))
  }

  return {
    socket,
    send: (bytes) => void socket.write(typeof bytes === 'string' ? Buffer.from(bytes, 'latin1') : bytes),
    responses: (count) => until((responses) => responses.length >= count),
    ended: () => until(() => isEnded),
    text: () => until(() => isEnded).then(() => received),
    close: () => void socket.destroy(),
  }
}

/** Parses the responses that are complete. */
export function parseResponses(text: string, bodiless = false): readonly RawResponse[] {
  const responses: RawResponse[] = []
  for (let at = 0; ;) {
    const end = text.indexOf('\r\n\r\n', at)
    if (end < 0) return responses

    const [line = '', ...fields] = text.slice(at, end).split('\r\n')
    const headers = Object.fromEntries(
      fields.map((field) => [
        field.slice(0, field.indexOf(':')).toLowerCase(),
        field.slice(field.indexOf(':') + 1).trim(),
      ]),
    )

    const length = bodiless ? 0 : Number(headers['content-length'] ?? 0)
    const body = text.slice(end + 4, end + 4 + length)
    if (body.length < length) return responses
    responses.push({ status: Number(line.split(' ')[1]), headers, body })
    at = end + 4 + length
  }
}
