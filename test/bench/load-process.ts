/**
 * Entry point of the load generator process (see load.ts). It uses raw sockets with one request in flight on
 * each, and checks responses without parsing them.
 */
import { randomBytes } from 'node:crypto'
import { connect, type Socket } from 'node:net'
import { gunzipSync } from 'node:zlib'
import { LARGE_RESPONSE_BYTES, type LoadMessage, type LoadReport, type LoadSpec } from './load.ts'
import { type ResponseListener, ResponseReader } from './response-reader.ts'

/** Maximum number of recorded latencies. A longer run keeps only the first ones. */
const LATENCIES_MAX = 2_000_000
const RESPONSE_BYTES_MAX = 256 * 1024 * 1024
const FAILURE_TEXT_MAX = 300

const START_BYTES = 2_048
const READ_BUFFER = Buffer.allocUnsafeSlow(1024 * 1024)
const ERROR = Buffer.from('"error":')

process.on('message', (spec: LoadSpec) => {
  const send = (message: LoadMessage): void => void process.send?.(message)
  run(spec).then(
    (report) => send({ kind: 'done', report }),
    (error: unknown) => send({ kind: 'failed', message: String(error) }),
  )
})
process.on('disconnect', () => process.exit(0))

/**
 * Requests sent so far, by server and list of bodies, so that a long list resumes where the last run ended.
 */
const sentBefore = new Map<string, number>()

async function run(spec: LoadSpec): Promise<LoadReport> {
  const list = `${spec.port} ${spec.bodies.length}`
  const from = (sentBefore.get(list) ?? 0) % spec.bodies.length
  const bodies = [...spec.bodies.slice(from), ...spec.bodies.slice(0, from)]
  const connections = await Promise.all(Array.from({ length: spec.connections }, () => open(spec)))
  try {
    const report = await exchange({ ...spec, bodies }, connections)
    sentBefore.set(list, from + report.requests)
    return report
  } finally {
    for (const { socket } of connections) socket.destroy()
  }
}

async function exchange(spec: LoadSpec, connections: readonly Connection[]): Promise<LoadReport> {
  const { bodies, until, pauseMs = 0, expected = '"result"', sampled = [] } = spec
  const requests = bodies.map((body) => (spec.webSocket ? frameOf(body) : postOf(spec, body)))
  const latenciesMs: number[] = []
  const startMs = performance.now()
  const endMs = 'seconds' in until ? startMs + until.seconds * 1_000 : Number.POSITIVE_INFINITY
  const requestsMax = 'requests' in until ? until.requests : Number.POSITIVE_INFINITY
  const counts = { requests: 0, failures: 0, responseBytes: 0, largeUncompressed: 0 }
  const kept: { request: string; response: Response }[] = []
  let sent = 0
  let firstFailure: string | undefined

  const count = (response: Response): void => {
    counts.requests++
    counts.responseBytes += response.bytes
    if (!response.isGzip && response.bytes >= LARGE_RESPONSE_BYTES) counts.largeUncompressed++
    if (response.isSuccess(expected)) return
    counts.failures++
    firstFailure ??= response.excerpt()
  }

  const drive = (connection: Connection): Promise<void> => {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    let sentMs = 0
    let response: Response
    const next = (nowMs: number): void => {
      if (nowMs >= endMs || sent >= requestsMax) return resolve()
      const index = sent % bodies.length
      const request = bodies[index] as string
      const isKept = sampled.includes(sent++)
      response = new Response({ isKept, isBatch: request.startsWith('[') })
      if (isKept) kept.push({ request, response })
      sentMs = nowMs
      connection.socket.write(requests[index] as Buffer)
    }

    connection.listener = {
      onHead: (head) => response.addHead(head),
      onBody(piece) {
        response.addBody(piece)
        if (response.bytes > RESPONSE_BYTES_MAX) reject(new Error('a response exceeds 256 MiB'))
      },
      onEnd() {
        count(response)
        const nowMs = performance.now()
        if (latenciesMs.length < LATENCIES_MAX) latenciesMs.push(nowMs - sentMs)
        if (pauseMs === 0) next(nowMs)
        else setTimeout(() => next(performance.now()), pauseMs)
      },
    }
    connection.socket.on('error', reject)
    connection.socket.on('close', () => reject(new Error('the server closed a connection')))
    next(startMs)
    return promise
  }

  await Promise.all(connections.map(drive))
  const seconds = (performance.now() - startMs) / 1_000

  latenciesMs.sort((a, b) => a - b)
  const at = (share: number): number =>
    latenciesMs[Math.min(latenciesMs.length - 1, Math.floor(latenciesMs.length * share))] ?? 0
  return {
    ...counts,
    ...(firstFailure !== undefined && { firstFailure }),
    samples: kept.map(({ request, response }) => ({ request, response: response.text() })),
    seconds,
    p50Ms: at(0.5),
    p99Ms: at(0.99),
    maxMs: at(1),
  }
}

/** What the checks need of a response: its first bytes, or all of them if it is a sample. */
class Response {
  bytes = 0
  isGzip = false
  /** A WebSocket message has none. */
  #head: string | undefined
  #start = ''
  /** The first error in a batch. */
  #error: string | undefined
  readonly #isBatch: boolean
  readonly #pieces: Buffer[] | undefined

  constructor({ isKept, isBatch }: { readonly isKept: boolean; readonly isBatch: boolean }) {
    this.#isBatch = isBatch
    this.#pieces = isKept ? [] : undefined
  }

  addHead(head: string): void {
    this.#head = head
    this.isGzip = /\r\ncontent-encoding: *gzip/i.test(head)
  }

  addBody(piece: Buffer): void {
    if (this.bytes < START_BYTES) this.#start += piece.toString('latin1', 0, START_BYTES - this.bytes)
    this.bytes += piece.length
    this.#pieces?.push(Buffer.from(piece))

    const errorAt = this.#isBatch ? piece.indexOf(ERROR) : -1
    if (errorAt >= 0) this.#error ??= piece.toString('latin1', errorAt, errorAt + FAILURE_TEXT_MAX)
  }

  isSuccess(expected: string): boolean {
    const isOk = this.#head?.startsWith('200', 'HTTP/1.1 '.length) ?? true
    return isOk && this.#error === undefined && (this.isGzip || this.#start.includes(expected))
  }

  excerpt(): string {
    const statusLine = this.#head?.split('\r\n', 1)[0] ?? 'message'
    return `${statusLine} ${this.#error ?? this.#start}`.slice(0, FAILURE_TEXT_MAX)
  }

  text(): string {
    const body = Buffer.concat(this.#pieces ?? [])
    return (this.isGzip ? gunzipSync(body) : body).toString()
  }
}

function postOf(spec: LoadSpec, body: string): Buffer {
  const lines = ['content-type: application/json', `content-length: ${Buffer.byteLength(body)}`]
  return Buffer.from(headOf('POST', spec, lines) + body)
}

function headOf(method: string, spec: LoadSpec, lines: readonly string[]): string {
  const { host, port, path = '/', headerLines = [] } = spec
  return [`${method} ${path} HTTP/1.1`, `host: ${host}:${port}`, ...lines, ...headerLines, '\r\n'].join(
    '\r\n',
  )
}

/** Encodes a masked text frame of less than 64 KiB (RFC 6455, section 5.2). */
function frameOf(body: string): Buffer {
  const payload = Buffer.from(body)
  if (payload.length > 0xffff) throw new Error('a WebSocket request exceeds 64 KiB')
  const length =
    payload.length < 126 ? [0x80 | payload.length] : [0xfe, payload.length >> 8, payload.length & 0xff]
  // Servers skip a mask of zero.
  const mask = 0x55
  return Buffer.concat([
    Buffer.of(0x81, ...length, mask, mask, mask, mask),
    payload.map((byte) => byte ^ mask),
  ])
}

interface Connection {
  readonly socket: Socket
  listener: ResponseListener
}

function open(spec: LoadSpec): Promise<Connection> {
  const { promise, resolve, reject } = Promise.withResolvers<Connection>()
  const reader = new ResponseReader({
    onHead: (head) => connection.listener.onHead(head),
    onBody: (piece) => connection.listener.onBody(piece),
    onEnd: () => connection.listener.onEnd(),
  })
  const callback = (length: number): boolean => {
    reader.push(READ_BUFFER.subarray(0, length))
    return true
  }
  const { host, port } = spec
  const socket = connect({ host, port, noDelay: true, onread: { buffer: READ_BUFFER, callback } })
  const onUpgrade = (head: string): void =>
    head.startsWith('HTTP/1.1 101') ? resolve(connection) : reject(new Error(`no WebSocket: ${head}`))
  const connection: Connection = { socket, listener: { onHead: onUpgrade, onBody() {}, onEnd() {} } }

  socket.once('error', reject)
  socket.once('connect', () => {
    if (!spec.webSocket) return resolve(connection)
    const key = `sec-websocket-key: ${randomBytes(16).toString('base64')}`
    socket.write(
      headOf('GET', spec, ['connection: Upgrade', 'upgrade: websocket', 'sec-websocket-version: 13', key]),
    )
  })
  return promise
}
