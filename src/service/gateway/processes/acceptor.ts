/**
 * Accepts a gateway's connections in the primary, and passes each to the worker that has the fewest. The ports are bound
 * exclusively, so no other process can share them, and they stay open while a worker is replaced.
 *
 * A worker receives one connection at a time, and the primary keeps its copy until the worker confirms it. A stalled
 * worker therefore holds up at most one new connection, which another worker gets if the first one dies.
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

interface Accepted {
  readonly socket: Socket
  readonly port: PortKind
  readonly caller: CallerKey
}

export class Acceptor {
  readonly #servers: Server[] = []
  readonly #waiting = new FairQueue<Accepted>(
    Math.min(processLimits.waitingConnectionsMax.value, openFilesMax() / 2),
  )
  readonly #passing = new Map<Worker, Accepted>()
  readonly #workers: () => readonly Worker[]
  #turn = 0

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
   * Returns a function to call once the worker has replied to a later message. A connection that it has not confirmed by
   * then was lost on the way, because the worker had no free file descriptor.
   */
  expectConfirmation(worker: Worker): () => void {
    const accepted = this.#passing.get(worker)
    return () => void (accepted !== undefined && this.#release(worker, accepted) && accepted.socket.destroy())
  }

  /** Stops listening, and closes the connections that no worker takes in time. */
  async close(clock: Clock): Promise<void> {
    for (const server of this.#servers.splice(0)) server.close()
    const untilMs = clock.nowMs() + FLUSH_MS
    while (this.#waiting.size > 0 && clock.nowMs() < untilMs) await clock.sleep(FLUSH_POLL_MS)
    while (this.#waiting.size > 0) this.#waiting.take()?.socket.destroy()
  }

  #enqueue(accepted: Accepted): void {
    if (this.#servers.length > 0 && this.#waiting.add(accepted.caller, accepted)) this.dispatch()
    else accepted.socket.destroy()
  }

  #choose(): Worker | undefined {
    const serving = this.#workers().filter((worker) => worker.phase === 'serving' && worker.isResponsive)
    const ready = serving.filter(({ report }) => report?.isReady)
    const free = (ready.length > 0 ? ready : serving).filter((worker) => !this.#passing.has(worker))
    const fewest = Math.min(...free.map(({ connections }) => connections))
    const best = free.filter(({ connections }) => connections === fewest)
    return best.length === 0 ? undefined : best[this.#turn++ % best.length]
  }

  async #pass(worker: Worker, accepted: Accepted): Promise<void> {
    this.#passing.set(worker, accepted)
    worker.connections++
    await worker.channel.request('accept', accepted.port, accepted.socket).then(
      () => this.#release(worker, accepted) && accepted.socket.destroy(),
      () => this.#release(worker, accepted) && this.#enqueue(accepted), // the worker has exited
    )
    this.dispatch()
  }

  #release(worker: Worker, accepted: Accepted): boolean {
    return this.#passing.get(worker) === accepted && this.#passing.delete(worker)
  }
}
