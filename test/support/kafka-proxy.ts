/**
 * A proxy on loopback in front of a Kafka broker. It replaces responses with successful but empty ones, as a broker
 * sends them to a reader that is over its quota. The broker must advertise the proxy's address on that listener.
 */
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'

const API_KEYS = { Fetch: 1, ListOffsets: 2 }
/** What follows the throttle time in a response without topics, in the flexible versions of each request. */
const EMPTY_BODIES = {
  Fetch: Buffer.of(0, 0, 0, 0, 0, 0, 1, 0), // no error, no session, no topics, no tagged fields
  ListOffsets: Buffer.of(1, 0),
}
const SIZE_BYTES = 4

/** Which of the next responses are emptied. */
interface Emptying {
  readonly api: keyof typeof API_KEYS
  /** Is called for each request of that kind. */
  readonly when: () => boolean
  /** The throttle time in each emptied response. The proxy holds that connection's requests for as long. */
  readonly throttleMs?: number
}

export type KafkaProxy = Awaited<ReturnType<typeof startKafkaProxy>>

/** Starts a proxy at `port` for the listener at `brokerPort`. It changes nothing until `empty` is called. */
export async function startKafkaProxy(port: number, brokerPort: number) {
  const sockets = new Set<Socket>()
  let emptying: Emptying | undefined

  const server = createServer({ noDelay: true }, (caller) => {
    const broker = connect({ port: brokerPort, host: '127.0.0.1', noDelay: true })
    for (const [socket, other] of [
      [caller, broker],
      [broker, caller],
    ] as const) {
      sockets.add(socket)
      socket.on('error', () => {})
      socket.on('close', () => sockets.delete(socket) && other.destroy())
    }

    /** The requests whose responses are to be emptied, by correlation ID. */
    const marked = new Map<number, Emptying>()
    onMessages(caller, (request) => {
      const apiKey = request.readInt16BE(SIZE_BYTES)
      if (emptying && apiKey === API_KEYS[emptying.api] && emptying.when())
        marked.set(request.readInt32BE(SIZE_BYTES + 4), emptying)
      broker.write(request)
    })

    onMessages(broker, (response) => {
      const correlationId = response.readInt32BE(SIZE_BYTES)
      const mark = marked.get(correlationId)
      marked.delete(correlationId)
      caller.write(mark ? emptyResponse(correlationId, mark) : response)
      if (!mark?.throttleMs) return

      caller.pause()
      setTimeout(() => caller.resume(), mark.throttleMs).unref()
    })
  }).listen(port, '127.0.0.1')
  await once(server, 'listening')

  return {
    address: `127.0.0.1:${port}`,
    /** Sets which responses are emptied from now on, or none. */
    empty(next: Emptying | undefined): void {
      emptying = next
    },
    [Symbol.dispose](): void {
      server.close()
      for (const socket of sockets) socket.destroy()
    },
  }
}

/** Returns a function that returns true the first `count` times. */
export function firstTimes(count: number): () => boolean {
  return () => count-- > 0
}

/** Calls `listener` with each whole message of a stream, including its size prefix. */
function onMessages(socket: Socket, listener: (message: Buffer) => void): void {
  let buffered = Buffer.alloc(0)
  socket.on('data', (bytes: Buffer) => {
    buffered = Buffer.concat([buffered, bytes])
    while (buffered.length >= SIZE_BYTES && buffered.length >= SIZE_BYTES + buffered.readInt32BE()) {
      const length = SIZE_BYTES + buffered.readInt32BE()
      listener(buffered.subarray(0, length))
      buffered = buffered.subarray(length)
    }
  })
}

function emptyResponse(correlationId: number, { api, throttleMs = 0 }: Emptying): Buffer {
  // The size, the correlation ID, a zero for no tagged fields, and the throttle time.
  const head = Buffer.alloc(13)
  head.writeInt32BE(head.length - SIZE_BYTES + EMPTY_BODIES[api].length)
  head.writeInt32BE(correlationId, 4)
  head.writeInt32BE(throttleMs, 9)
  return Buffer.concat([head, EMPTY_BODIES[api]])
}
