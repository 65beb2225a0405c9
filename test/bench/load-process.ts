/**
 * Entry point of the load generator process (see load.ts). It uses raw sockets with one request in flight on
 * each, and checks responses without parsing them. It bypasses Node's streams, which would make it slower
 * than the servers that it measures.
 */
import { connect, type Socket } from 'node:net'
import { DirectWriter } from '#base/io/node/net/direct/direct-write.ts'
import type { LoadMessage, LoadSpec, LoadReport } from './load.ts'

/** Maximum number of recorded latencies. A longer run keeps only the first ones. */
const LATENCIES_MAX = 2_000_000
const RESPONSE_BYTES_MAX = 256 * 1024 * 1024
const FAILURE_TEXT_MAX = 300

const START_BYTES = 2_048
const READ_BUFFER = Buffer.allocUnsafeSlow(256 * 1024)
const CHUNKS_END = '0\r\n\r\n'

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
  const requests = [...spec.bodies.slice(from), ...spec.bodies.slice(0, from)].map((body) =>
    render(spec, body),
  )
  const connections = await Promise.all(
    Array.from({ length: spec.connections }, () => open(spec.host, spec.port)),
  )
  try {
    const report = await exchange(spec, requests, connections)
    sentBefore.set(list, from + report.requests)
    return report
  } finally {
    for (const { socket } of connections) socket.destroy()
  }
}

function exchange(
  { until, pauseMs = 0, expected = '"result"' }: LoadSpec,
  requests: readonly Buffer[],
  connections: readonly Connection[],
): Promise<LoadReport> {
  const { promise, resolve, reject } = Promise.withResolvers<LoadReport>()
  const latenciesMs: number[] = []
  const startMs = performance.now()
  const endMs = 'seconds' in until ? startMs + until.seconds * 1_000 : Number.POSITIVE_INFINITY
  const requestsMax = 'requests' in until ? until.requests : Number.POSITIVE_INFINITY
  let sent = 0
  let completed = 0
  let responseBytes = 0
  let failures = 0
  let firstFailure: string | undefined

  const finish = (): void => {
    latenciesMs.sort((a, b) => a - b)
    const at = (share: number): number =>
      latenciesMs[Math.min(latenciesMs.length - 1, Math.floor(latenciesMs.length * share))] ?? 0
    const seconds = (performance.now() - startMs) / 1_000
    const counted = { requests: completed, failures, ...(firstFailure !== undefined && { firstFailure }) }
    resolve({ ...counted, seconds, responseBytes, p50Ms: at(0.5), p99Ms: at(0.99), maxMs: at(1) })
  }

  const drive = (connection: Connection): void => {
    const { socket } = connection
    const direct = new DirectWriter(socket)
    let sentMs = 0
    let response = new ResponseReader()
    const next = (nowMs: number): void => {
      if (nowMs >= endMs || sent >= requestsMax) {
        if (completed === sent) finish()
        return
      }
      sentMs = nowMs
      const request = requests[sent++ % requests.length] as Buffer
      const written = direct.write(request)
      if (written < request.length) socket.write(request.subarray(written))
    }
    connection.onRead = (length) => {
      const isComplete = response.add(length)
      if (response.bytes > RESPONSE_BYTES_MAX) return reject(new Error('a response exceeds 256 MiB'))
      if (!isComplete) return
      completed++
      responseBytes += response.bytes
      if (!response.start.startsWith('200', 9) || !response.start.includes(expected)) {
        failures++
        firstFailure ??= response.start.slice(0, FAILURE_TEXT_MAX)
      }
      response = new ResponseReader()
      const nowMs = performance.now()
      if (latenciesMs.length < LATENCIES_MAX) latenciesMs.push(nowMs - sentMs)
      if (pauseMs === 0) next(nowMs)
      else setTimeout(() => next(performance.now()), pauseMs)
    }
    socket.on('error', reject)
    socket.on('close', () => reject(new Error('the server closed a connection')))
    next(startMs)
  }
  for (const connection of connections) drive(connection)
  return promise
}

/** Detects the end of an HTTP response while keeping only its first and last bytes. */
class ResponseReader {
  start = ''
  bytes = 0
  #end = ''

  /** Consumes the first `length` bytes of READ_BUFFER. Returns true once the response is complete. */
  add(length: number): boolean {
    this.bytes += length
    this.start += READ_BUFFER.toString('latin1', 0, Math.min(length, START_BYTES - this.start.length))
    const headEnd = this.start.indexOf('\r\n\r\n')
    if (headEnd < 0) return false
    const declared = /\r\ncontent-length: *(\d+)/i.exec(this.start)?.[1]
    if (declared !== undefined) return this.bytes >= headEnd + 4 + Number(declared)
    this.#end = (this.#end + READ_BUFFER.toString('latin1', length - CHUNKS_END.length, length)).slice(
      -CHUNKS_END.length,
    )
    return this.bytes > headEnd + 4 && this.#end === CHUNKS_END
  }
}

function render({ host, port, path = '/', headerLines = [] }: LoadSpec, body: string): Buffer {
  const bytes = Buffer.from(body)
  const lines = [
    `POST ${path} HTTP/1.1`,
    `host: ${host}:${port}`,
    'content-type: application/json',
    `content-length: ${bytes.length}`,
    ...headerLines,
  ]
  return Buffer.concat([Buffer.from(`${lines.join('\r\n')}\r\n\r\n`), bytes])
}

interface Connection {
  readonly socket: Socket
  onRead: (length: number) => void
}

function open(host: string, port: number): Promise<Connection> {
  const { promise, resolve, reject } = Promise.withResolvers<Connection>()
  const callback = (length: number): boolean => {
    connection.onRead(length)
    return true
  }
  const socket = connect({ host, port, noDelay: true, onread: { buffer: READ_BUFFER, callback } })
  const connection: Connection = { socket, onRead: () => {} }
  socket.once('error', reject)
  socket.once('connect', () => {
    socket.off('error', reject)
    resolve(connection)
  })
  return promise
}
