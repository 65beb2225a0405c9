/**
 * Shares a role's HTTP ports among the RPC threads. One thread listens, and transfers each connection to the RPC thread
 * that has the fewest. The ports are bound exclusively, and stay open while a thread is replaced, so new connections
 * then wait.
 *
 * A connection is lost with the thread to which it has been transferred. So a thread gets connections only in
 * response to a message of its own: it is first *offered* some, with an empty batch, and its reply to each batch asks
 * for the next. A thread that hangs therefore holds up no new connection.
 */
import { createServer, type Server, type Socket } from 'node:net'
import { type Channel, unlessClosed } from '#base/io/channel.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { PortKind } from '#base/io/net/ports.ts'
import { listenAt } from '#base/io/node/http/listening.ts'
import type { ConnectionSource } from '#base/io/node/http/server.ts'
import { openFilesMax } from '#base/io/node/process/usage.ts'
import { callerAddress } from '#base/lib/fairness/caller-address.ts'
import { toCallerKey } from '#base/lib/fairness/caller-key.ts'
import { FairQueue } from '#base/lib/fairness/fair-queue.ts'
import { externalAddressOf, type OwnNameSettings } from '#service/runtime/ports/own-name.ts'
import { threadLimits } from './limits.ts'

/** How long a connection waits for the thread to which it was offered, before it is offered to the next. */
const OFFER_MS = 10
/**
 * How long connections wait for the first thread. A load balancer may not have noticed a restart before then, and cannot
 * retry a request whose connection was accepted and closed.
 */
const START_MS = 5_000
/** The most connections in one batch. */
const BATCH_MAX = 64
/** Time for the waiting connections to reach a thread when the ports close. */
const FLUSH_MS = 200
const FLUSH_POLL_MS = 5

interface Accepted {
  readonly socket: Socket
  readonly kind: PortKind
}

/** What an RPC thread serves to the thread that listens. */
export interface ConnectionMethods {
  accept(batch: readonly Accepted[]): void
}

/** The number of a thread's open connections, in shared memory. The listener counts up, and the RPC thread down. */
export type ConnectionCount = Int32Array<SharedArrayBuffer>

export interface Receiver {
  readonly channel: Pick<Channel<Record<never, never>, ConnectionMethods>, 'request'>
  readonly connections: ConnectionCount
  /** Returns false while the thread's `/ready` fails. It then gets connections only if that fails for all. */
  readonly isReady?: () => boolean
}

export function createConnectionCount(): ConnectionCount {
  return new Int32Array(new SharedArrayBuffer(4))
}

export class SharedPorts {
  readonly #clock: Clock
  readonly #servers: Server[] = []
  /** The threads that take connections, the one that has waited longest for one first. */
  readonly #receivers = new Set<Receiver>()
  /** The threads that have not replied to their last batch yet. */
  readonly #busy = new Set<Receiver>()
  /** The connections that wait for a thread. They may use at most half of the file descriptors. */
  readonly #waiting = new FairQueue<Accepted>(
    Math.min(threadLimits.waitingConnectionsMax.value, openFilesMax() / 2),
  )
  #nextOffer: Timer | undefined
  #hasServed = false
  /** Set while connections may wait for the first thread. */
  #starting: Timer | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Starts listening, and returns the bound port. Connections wait briefly for the first thread. If that takes
   * longer, as during the conversion of a store, they are closed at once until it is added.
   *
   * @throws Fault net/port-in-use, net/listen-failed
   */
  async listen(
    address: { readonly kind: PortKind; readonly host: string; readonly port: number },
    settings: OwnNameSettings,
  ): Promise<number> {
    const external = await externalAddressOf(address.host, settings)
    const port = await listenAt(this.#createServer(address.kind), address)
    this.#starting ??= this.#clock.after(START_MS, () => {
      this.#starting = undefined
      if (!this.#hasServed) this.#closeWaiting()
    })

    if (external !== undefined)
      await listenAt(this.#createServer(address.kind), { kind: address.kind, host: external, port })
    return port
  }

  /** Passes connections to a thread, until `closed` resolves. */
  add(receiver: Receiver, closed: Promise<void>): void {
    this.#hasServed = true
    this.#receivers.add(receiver)
    void closed.then(() => this.#receivers.delete(receiver))
    this.#offer()
  }

  /** Stops listening, and closes the connections that no thread takes in time. */
  async close(): Promise<void> {
    for (const server of this.#servers.splice(0)) server.close()
    this.#starting?.cancel()

    const untilMs = this.#clock.nowMs() + FLUSH_MS
    while (this.#waiting.size > 0 && this.#clock.nowMs() < untilMs) await this.#clock.sleep(FLUSH_POLL_MS)
    this.#closeWaiting()
    this.#nextOffer?.cancel()
  }

  #closeWaiting(): void {
    while (this.#waiting.size > 0) this.#waiting.take()?.socket.destroy()
  }

  #createServer(kind: PortKind): Server {
    const server = createServer({ noDelay: true, pauseOnConnect: true }, (socket) => {
      const caller = toCallerKey(callerAddress(socket.remoteAddress ?? ''))
      const mayWait = this.#hasServed || this.#starting !== undefined
      if (mayWait && this.#waiting.add(caller, { socket, kind })) this.#offer()
      else socket.destroy()
    })
    this.#servers.push(server)
    return server
  }

  /** Offers the waiting connections to the best thread, and later to the next if some still wait. */
  #offer(): void {
    if (this.#waiting.size === 0) return

    const receiver = this.#choose()
    if (receiver !== undefined) void this.#feed(receiver)

    this.#nextOffer ??= this.#clock.after(OFFER_MS, () => {
      this.#nextOffer = undefined
      this.#offer()
    })
  }

  /** Returns the thread with the fewest connections, among those that have replied to their last batch. */
  #choose(): Receiver | undefined {
    const all = [...this.#receivers]
    const ready = all.filter(({ isReady }) => isReady?.() !== false)

    let best: Receiver | undefined
    for (const receiver of ready.length > 0 ? ready : all)
      if (!this.#busy.has(receiver) && (best === undefined || countOf(receiver) < countOf(best)))
        best = receiver
    return best
  }

  /** Sends a thread an empty batch, and after each reply its share of the connections that wait. */
  async #feed(receiver: Receiver): Promise<void> {
    this.#busy.add(receiver)

    let batch: Accepted[] = []
    do {
      const sockets = batch.map(({ socket }) => socket)
      const replied = receiver.channel.request('accept', batch, sockets).then(() => true)
      if ((await unlessClosed(replied)) === undefined) break
      batch = this.#takeBatch(receiver)
    } while (batch.length > 0)

    this.#busy.delete(receiver)
  }

  #takeBatch(receiver: Receiver): Accepted[] {
    const size = Math.min(BATCH_MAX, Math.ceil(this.#waiting.size / this.#receivers.size))
    if (size === 0 || !this.#receivers.delete(receiver)) return []

    this.#receivers.add(receiver)
    Atomics.add(receiver.connections, 0, size)
    return Array.from({ length: size }, () => this.#waiting.take() as Accepted)
  }
}

export function countOf({ connections }: Pick<Receiver, 'connections'>): number {
  return Atomics.load(connections, 0)
}

/** Receives connections in an RPC thread. Returns the source from which its HTTP server takes them. */
export function receiveConnections(
  owner: Pick<Channel<ConnectionMethods>, 'serve'>,
  connections: ConnectionCount,
): ConnectionSource {
  const listeners = new Map<PortKind | undefined, (socket: Socket) => void>()
  const onClose = (): void => void Atomics.sub(connections, 0, 1)

  owner.serve({
    accept(batch) {
      for (const { socket, kind } of batch) listeners.get(kind)?.(socket.on('close', onClose))
    },
  })

  return ({ kind, port }, take) => {
    listeners.set(kind, take)
    return port
  }
}
