/**
 * Runs node:http on a stream instead of a socket, so that the connection decides when bytes are parsed, and counts the
 * bytes that are written.
 */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { Duplex } from 'node:stream'
import type { HttpLimits } from '#base/io/node/http/limits.ts'

/** A request whose head is complete. */
export interface Parsed {
  readonly request: IncomingMessage
  readonly response: ServerResponse
}

/** Creates the server of all parsers of a listener. It never listens, and has no timeouts of its own. */
export function createParserServer({ headBytesMax, headersMax }: HttpLimits): Server {
  const server = createServer({
    insecureHTTPParser: false, // whatever NODE_OPTIONS says
    maxHeaderSize: headBytesMax,
    requireHostHeader: false, // `checkHead` checks the host header
    keepAliveTimeout: 0,
  })
  server.maxHeadersCount = headersMax + 1 // one more, so that `checkHead` sees an excess

  // Route each event to the Parser that caused it, which node:http takes for the socket.
  for (const event of ['request', 'checkContinue', 'checkExpectation'])
    server.on(event, (request: IncomingMessage, response: ServerResponse) =>
      (request.socket as Duplex as Parser).report({ request, response }),
    )
  server.on('connect', (_request, stream) => (stream as Parser).report(501))
  server.on('clientError', ({ code }: NodeJS.ErrnoException, stream) =>
    (stream as Parser).report(code === 'HPE_HEADER_OVERFLOW' ? 431 : 400),
  )

  return server
}

/** The stream that node:http treats as the socket of one connection. */
export class Parser extends Duplex {
  #result: Parsed | number | undefined

  /** @param write sends the bytes of responses, and calls `done` once the OS has accepted them */
  constructor(server: Server, write: (pieces: Buffer[], done: () => void) => void) {
    super({
      highWaterMark: Number.MAX_SAFE_INTEGER, // the connection applies backpressure
      read() {},
      write: (chunk: Buffer, _encoding, done) => write([chunk], done),
      writev: (chunks, done) =>
        write(
          chunks.map(({ chunk }) => chunk as Buffer),
          done,
        ),
    })
    server.emit('connection', this)
  }

  /**
   * Parses bytes that belong to one request. The bytes of a body can then be read from the request's
   * IncomingMessage.
   *
   * @returns the request if the bytes complete its head, the HTTP status with which to reject them, or else
   * undefined
   */
  parse(bytes: Buffer): Parsed | number | undefined {
    this.emit('data', bytes)
    const result = this.#result
    this.#result = undefined
    return this.destroyed ? 400 : result
  }

  /** Records the result of the current `parse`. A second result becomes a 400, because the bytes must hold only one request. */
  report(result: Parsed | number): void {
    this.#result = this.#result === undefined ? result : 400
  }
}
