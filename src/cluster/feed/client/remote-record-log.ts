/**
 * Feed host client: a `RecordLog` that accesses the log on a feed host's disk over a connection to that host.
 *
 * A lost connection closes the log, and the caller opens a new one. An append whose response was lost may
 * have been written: it fails with `feed/append-unknown`, and the caller reads the feed back to find out.
 */
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { decodeFromHost, encodeToHost, type FromHost, type ToHost } from './feed-host-protocol.ts'
import type { LogBounds, LogRecord, LogSegment, TrimmableLog } from '#base/io/record-log/record-log.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { decodePeerText } from '#cluster/net/handshake-codec.ts'
import { FEED_HOST_VERSIONS } from '#cluster/net/versions.ts'
import { dial, type DialDeps } from '#cluster/net/dial.ts'
import { afterNoProgress } from '#cluster/net/heartbeat.ts'
import type { ServiceRequest } from '#cluster/net/handshake-machine.ts'
import { batchesOf } from '#base/io/record-log/batches.ts'
import { MESSAGE_BYTES_MAX } from '#base/io/net/transport.ts'

/**
 * How long a request waits for a host that is paused or whose disk hangs, before it fails with `feed/lost`.
 */
export const FEED_HOST_TIMEOUT_MS = 30_000

/**
 * What a caller presents in the handshake, including the service that it asks for. The `feed` service allows
 * appends and reads. The `trim` service also allows `trim`, which deletes the oldest records.
 */
export type FeedCredentials = Omit<ServiceRequest, 'versions'>

/**
 * Connects to a feed host and performs the handshake. Callers retry after any of the Faults below, because a
 * mismatched secret or release can be fixed at either end.
 *
 * @throws Fault net/unreachable, feed/rejected, feed/lost
 */
export async function openRemoteRecordLog(
  address: string,
  call: FeedCredentials,
  deps: DialDeps,
): Promise<TrimmableLog> {
  try {
    return await dial(
      { ...call, address, versions: FEED_HOST_VERSIONS, peerRole: 'feed' },
      {
        ...deps,
        take: (connection, { about }) =>
          new RemoteRecordLog(address, decodePeerText(about), { ...deps, connection }),
      },
    )
  } catch (cause) {
    const code = faultCode(cause)
    if (code === undefined || code === 'net/unreachable') throw cause

    const isRejected = code.startsWith('handshake/')
    throw new Fault(
      isRejected ? 'feed/rejected' : 'feed/lost',
      `cannot open feed at ${address}: ${messageOf(cause)}`,
      { code },
      { cause },
    )
  }
}

/** A request that has not received its response yet. */
interface Pending {
  readonly kind: ToHost['kind']
  settle(response: FromHost): void
  fail(error: unknown): void
}

/** The client's side of a running `tail` call, for which the host pushes records as they are appended. */
interface Tail {
  /** Batches that have arrived, and that the caller has not consumed yet. */
  readonly queue: (readonly LogRecord[])[]
  /** Resumes the generator if it is waiting for a batch. */
  wake: () => void
  /** The error to throw once the queue is empty. */
  failure: unknown
}

class RemoteRecordLog implements TrimmableLog {
  readonly #address: string
  readonly #identity: string
  readonly #connection: Connection
  readonly #clock: Clock

  readonly #pending = new Map<number, Pending>()
  readonly #tails = new Map<number, Tail>()
  #lastId = 0

  #timeout: Timer | undefined
  /** The error with which every call fails once the connection is lost or closed. */
  #lost: Fault | undefined

  constructor(
    address: string,
    identity: string,
    { connection, clock }: { readonly connection: Connection; readonly clock: Clock },
  ) {
    this.#clock = clock
    this.#address = address
    this.#identity = identity
    this.#connection = connection
    connection.onLost((cause) => this.#onLost(cause))
    connection.onMessage((bytes) => this.#onMessage(decodeFromHost(bytes)))
  }

  async append(records: readonly Uint8Array[]): Promise<readonly number[]> {
    let positions: readonly number[] = []
    // Send the records in batches, because the parts of a very large frame do not fit in one message.
    for (const batch of batchesOf(records, MESSAGE_BYTES_MAX / 2)) {
      const appended = await this.#request({ kind: 'append', records: batch })
      positions = positions.concat((appended as FromHost & { kind: 'appended' }).positions)
    }
    return positions
  }

  async read(from: number, { maxBytes }: { readonly maxBytes: number }): Promise<readonly LogRecord[]> {
    return ((await this.#request({ kind: 'read', from, maxBytes })) as FromHost & { kind: 'records' }).records
  }

  async bounds(): Promise<LogBounds> {
    const { first, next } = (await this.#request({ kind: 'bounds' })) as FromHost & { kind: 'bounds' }
    return { first, next }
  }

  async trim(before: number): Promise<LogBounds> {
    const { first, next } = (await this.#request({ kind: 'trim', before })) as FromHost & { kind: 'bounds' }
    return { first, next }
  }

  async segments(): Promise<readonly LogSegment[]> {
    return ((await this.#request({ kind: 'segments' })) as FromHost & { kind: 'segments' }).segments
  }

  async identity(): Promise<string> {
    return this.#identity
  }

  async close(): Promise<void> {
    this.#connection.close()
    this.#onLost('closed')
  }

  async *tail(from: number, signal: AbortSignal): AsyncGenerator<readonly LogRecord[]> {
    const id = ++this.#lastId
    const tail: Tail = { queue: [], wake: () => {}, failure: this.#lost }
    this.#tails.set(id, tail)
    this.#send({ kind: 'tail', id, from })

    const onAbort = (): void => tail.wake()
    signal.addEventListener('abort', onAbort)

    try {
      while (!signal.aborted) {
        const batch = tail.queue.shift()
        if (batch !== undefined) {
          yield batch
          this.#send({ kind: 'acknowledge', id, bytes: bytesOf(batch) })
        } else if (tail.failure !== undefined) {
          throw tail.failure
        } else {
          await new Promise<void>((resolve) => (tail.wake = resolve))
        }
      }
    } finally {
      signal.removeEventListener('abort', onAbort)
      this.#tails.delete(id)
      if (this.#lost === undefined) this.#send({ kind: 'stopTail', id })
    }
  }

  #request(message: HostRequest): Promise<FromHost> {
    if (this.#lost !== undefined) return Promise.reject(this.#lost)

    const { promise, resolve, reject } = Promise.withResolvers<FromHost>()
    const id = ++this.#lastId
    this.#pending.set(id, { kind: message.kind, settle: resolve, fail: reject })
    this.#send({ ...message, id } as ToHost)
    this.#armTimeout()
    return promise
  }

  /** Starts the response timeout if a request is pending, unless the timeout is running already. */
  #armTimeout(): void {
    // Do not time out a trim, because deleting thousands of the log's segment files takes minutes.
    if ([...this.#pending.values()].every(({ kind }) => kind === 'trim')) return

    const timeout = { clock: this.#clock, delayMs: FEED_HOST_TIMEOUT_MS }
    this.#timeout ??= afterNoProgress(this.#connection, timeout, () => {
      this.#onLost(`no response within ${FEED_HOST_TIMEOUT_MS} ms`)
      this.#connection.close('dropQueued')
    })
  }

  #send(message: ToHost): void {
    this.#connection.send(encodeToHost(message))
  }

  #onMessage(message: FromHost): void {
    this.#timeout?.cancel()
    this.#timeout = undefined

    this.#deliver(message)
    this.#armTimeout()
  }

  /** Passes a message to the tail or the pending request with its id. */
  #deliver(message: FromHost): void {
    const tail = this.#tails.get(message.id)
    if (tail !== undefined) {
      if (message.kind === 'records') tail.queue.push(message.records)
      if (message.kind === 'failed') tail.failure = new Fault(message.code, message.message)
      tail.wake()
      return
    }

    const pending = this.#pending.get(message.id)
    this.#pending.delete(message.id)
    if (message.kind === 'failed') pending?.fail(new Fault(message.code, message.message))
    else pending?.settle(message)
  }

  /** Fails all pending requests and tails, and makes later calls fail too. */
  #onLost(cause: unknown): void {
    if (this.#lost !== undefined) return
    this.#timeout?.cancel()

    const reason = cause === undefined ? 'the host closed it' : messageOf(cause)
    this.#lost = new Fault(
      'feed/lost',
      `lost connection to feed host at ${this.#address}: ${reason}`,
      {},
      { cause },
    )

    for (const { kind, fail } of this.#pending.values()) {
      fail(kind === 'append' ? appendUnknown(cause) : this.#lost)
    }

    this.#pending.clear()
    for (const tail of this.#tails.values()) {
      tail.failure = this.#lost
      tail.wake()
    }
  }
}

/** Returns the error for an append that the host may or may not have written. */
function appendUnknown(cause: unknown): Fault {
  return new Fault(
    'feed/append-unknown',
    'connection lost during an append: read the feed back to check whether it was written',
    {},
    { cause },
  )
}

/** Any `ToHost` message, before it is given an id. */
type HostRequest = ToHost extends infer M ? (M extends ToHost ? Omit<M, 'id'> : never) : never

/** Returns the total size of records, which is what a tail's flow control counts. */
export function bytesOf(records: readonly LogRecord[]): number {
  return records.reduce((sum, { bytes }) => sum + bytes.length, 0)
}
