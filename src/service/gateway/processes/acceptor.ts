/**
 * Distributes the connections of a gateway with `--processes`. Its main process, the *primary*, accepts them,
 * and passes each to the *worker* process that has the fewest. The ports are bound exclusively, so no other
 * process can share them, and they stay open while a worker is replaced.
 *
 * A worker receives one connection at a time, and the primary keeps its copy of the socket until the worker
 * confirms it. A stalled worker therefore holds up at most one new connection, which another worker gets if
 * the first one dies.
 */
import { createServer, type Server, type Socket } from 'node:net'
import type { Clock } from '#base/io/clock.ts'
import type { PortKind } from '#base/io/net/ports.ts'
import { listenAt } from '#base/io/node/http/listening.ts'
import { openFilesMax } from '#base/io/node/process/usage.ts'
import { callerAddress } from '#base/lib/fairness/caller-address.ts'
import { type CallerKey, toCallerKey } from '#base/lib/fairness/caller-key.ts'
import { FairQueue } from '#base/lib/fairness/fair-queue.ts'
import { processLimits } from './limits.ts'
import type { Worker } from './supervisor.ts'

/** Time for the waiting connections to reach a worker when the ports close. */
const FLUSH_MS = 200
const FLUSH_POLL_MS = 5

/** A connection that the primary has accepted, and that no worker has confirmed yet. */
interface Accepted {
  readonly socket: Socket
  readonly port: PortKind
  readonly caller: CallerKey
}

export class Acceptor {
  readonly #servers: Server[] = []
  readonly #workers: () => readonly Worker[]

  /** The connections that wait for a worker. They may use at most half of the file descriptors. */
  readonly #waiting = new FairQueue<Accepted>(
    Math.min(processLimits.waitingConnectionsMax.value, openFilesMax() / 2),
  )
  /** The connection that has been sent to each worker, until the worker confirms it. */
  readonly #passing = new Map<Worker, Accepted>()
  /** Rotates among the workers that have equally few connections. */
  #roundRobin = 0

  constructor(workers: () => readonly Worker[]) {
    this.#workers = workers
  }

  /**
   * Starts listening, and returns the bound port.
   *
   * @throws Fault net/port-in-use, net/listen-failed
   */
  listen(kind: PortKind, host: string, port: number): Promise<number> {
    const server = createServer({ noDelay: true, pauseOnConnect: true }, (socket) => {
      const caller = toCallerKey(callerAddress(socket.remoteAddress ?? ''))
      this.#enqueue({ socket, port: kind, caller })
    })
    this.#servers.push(server)
    return listenAt(server, { host, port, kind })
  }

  /** Passes on the waiting connections. Call it when a worker may have become able to take them. */
  dispatch(): void {
    while (this.#waiting.size > 0) {
      const worker = this.#choose()
      if (worker === undefined) return
      void this.#pass(worker, this.#waiting.take() as Accepted)
    }
  }

  /**
   * Detects a connection that was lost on its way to a worker, as happens if the worker has no free file
   * descriptor.
   *
   * Call this before sending the worker a request, and call the returned function when the reply arrives.
   * Messages are ordered, so a connection that was sent earlier and is still unconfirmed by then is lost, and
   * is closed.
   */
  expectConfirmation(worker: Worker): () => void {
    const accepted = this.#passing.get(worker)
    return () => {
      if (accepted !== undefined && this.#release(worker, accepted)) accepted.socket.destroy()
    }
  }

  /** Stops listening, and closes the connections that no worker takes in time. */
  async close(clock: Clock): Promise<void> {
    for (const server of this.#servers.splice(0)) server.close()

    const untilMs = clock.nowMs() + FLUSH_MS
    while (this.#waiting.size > 0 && clock.nowMs() < untilMs) await clock.sleep(FLUSH_POLL_MS)
    while (this.#waiting.size > 0) this.#waiting.take()?.socket.destroy()
  }

  /** Queues a connection for a worker, or closes it if the ports have closed or the queue is full. */
  #enqueue(accepted: Accepted): void {
    if (this.#servers.length > 0 && this.#waiting.add(accepted.caller, accepted)) this.dispatch()
    else accepted.socket.destroy()
  }

  /**
   * Returns the worker for the next connection: the one with the fewest connections, among those that have
   * confirmed their last one. Workers whose `/ready` fails are considered only if it fails for all. Returns
   * undefined if none can take a connection now.
   */
  #choose(): Worker | undefined {
    const serving = this.#workers().filter((worker) => worker.phase === 'serving' && worker.isResponsive)
    const ready = serving.filter(({ report }) => report?.isReady)
    const free = (ready.length > 0 ? ready : serving).filter((worker) => !this.#passing.has(worker))

    const fewest = Math.min(...free.map(({ connections }) => connections))
    const best = free.filter(({ connections }) => connections === fewest)
    return best.length === 0 ? undefined : best[this.#roundRobin++ % best.length]
  }

  /** Sends a connection to a worker, and waits for its confirmation. */
  async #pass(worker: Worker, accepted: Accepted): Promise<void> {
    this.#passing.set(worker, accepted)
    worker.connections++

    await worker.channel.request('accept', accepted.port, accepted.socket).then(
      () => {
        // The worker has its own copy of the socket now, so close the primary's.
        if (this.#release(worker, accepted)) accepted.socket.destroy()
      },
      () => {
        // The worker has exited, so queue the connection for another.
        if (this.#release(worker, accepted)) this.#enqueue(accepted)
      },
    )

    this.dispatch()
  }

  /** Marks the worker as free for the next connection. Returns false if `accepted` has been released already. */
  #release(worker: Worker, accepted: Accepted): boolean {
    return this.#passing.get(worker) === accepted && this.#passing.delete(worker)
  }
}
