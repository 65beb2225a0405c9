/**
 * Simulated network with TCP semantics. Messages in each direction arrive once and in order, after the path's
 * latency. A lost connection drops all messages in flight. A partitioned path delivers nothing until it is
 * healed, but its connections stay open.
 */
import { Fault } from '#lib/fault.ts'
import type { Prng } from '#lib/prng.ts'
import type { Life } from '#sim/world/life.ts'
import type { World } from '#sim/world/world.ts'

/**
 * One end of a connection that carries messages of type `M`. Messages are passed by reference, so copy any
 * that you retain.
 */
export interface End<M> {
  /** Name of the process at the other end. */
  readonly peer: string
  send(message: M, bytes: number): void
  /** Returns the number of bytes sent but not yet delivered. */
  queuedBytes(): number
  /** Resolves when nothing is queued, or the connection is lost. */
  drained(): Promise<void>
  onMessage(handler: (message: M) => void): void
  onLost(handler: (cause: unknown) => void): void
  close(): void
}

export interface Network {
  listen<M>(life: Life, address: string, accept: (end: End<M>) => void): { close(): void }
  /**
   * Connects to the process that listens at `address`.
   *
   * @throws Fault net/unreachable
   */
  connect<M>(life: Life, address: string, timeoutMs: number): Promise<End<M>>
  /** Sets the range, in milliseconds, from which each message's latency is drawn. */
  setLatency(ms: { readonly min: number; readonly max: number }): void
  /** Partitions two processes from each other until `heal` is called. */
  cut(a: string, b: string): void
  heal(a: string, b: string): void
  healAll(): void
  /**
   * Resets the open connection selected by `choice`. Returns its description, or undefined if none is open.
   */
  breakOne(choice: number): string | undefined
  connections(): number
  connectionsOf(process: string): readonly string[]
}

interface Listening {
  readonly life: Life
  readonly accept: (end: End<unknown>) => void
}

interface Item {
  readonly message: unknown
  readonly bytes: number
  /** Set on the last item in a direction, to signal that the sender closed the connection. */
  readonly closed?: Fault
}

export function createNetwork(world: World): Network {
  const random = world.random.child('network')
  const listeners = new Map<string, Listening>()
  const links = new Set<Link>()
  const cuts = new Set<string>()
  let latency = { min: 0.1, max: 1 }

  const isCut = (a: string, b: string): boolean => cuts.size > 0 && cuts.has(way(a, b))
  const latencyMs = (): number => latency.min + random.unit() * (latency.max - latency.min)
  const openLink = (near: Life, far: Life): Link => {
    const link = new Link(near, far, { world, random, isCut, latencyMs, ended: () => links.delete(link) })
    links.add(link)
    return link
  }
  const deliverOver = (healed: (link: Link) => boolean): void => {
    for (const link of links) if (healed(link)) link.healed()
  }

  return {
    listen(life, address, accept) {
      if (listeners.get(address)?.life.isAlive() === true)
        throw new Fault('net/port-in-use', `${address} is already in use`, { address })
      const entry: Listening = { life, accept: accept as Listening['accept'] }
      listeners.set(address, entry)
      const close = (): void => {
        if (listeners.get(address) === entry) listeners.delete(address)
      }
      life.onEnd(close)
      return { close }
    },
    connect<M>(life: Life, address: string, timeoutMs: number): Promise<End<M>> {
      const { promise, resolve, reject } = Promise.withResolvers<End<M>>()
      const refuse = (why: string): void =>
        reject(new Fault('net/unreachable', `${address} cannot be reached: ${why}`, { address }))
      life.after(latencyMs(), () => {
        const there = listeners.get(address)
        if (there === undefined || !there.life.isAlive()) return refuse('connection refused')
        const peer = there.life.name
        if (isCut(life.name, peer)) {
          life.after(timeoutMs, () => refuse('connection timed out'))
          return
        }
        const link = openLink(life, there.life)
        // The kernel accepts connections on behalf of a paused process, so the dialer connects without
        // waiting for it.
        there.life.after(latencyMs(), () => there.accept(link.far))
        life.after(latencyMs(), () => resolve(link.near as End<M>))
      })
      return promise
    },
    setLatency(ms) {
      latency = ms
    },
    cut(a, b) {
      cuts.add(way(a, b))
    },
    heal(a, b) {
      cuts.delete(way(a, b))
      deliverOver((link) => link.joins(a, b))
    },
    healAll() {
      cuts.clear()
      deliverOver(() => true)
    },
    breakOne(choice) {
      const open = [...links]
      const link = open[choice % Math.max(1, open.length)]
      link?.break()
      return link?.describe()
    },
    connections: () => links.size,
    connectionsOf: (process) =>
      [...links].filter((link) => link.touches(process)).map((link) => link.describe()),
  }
}

function way(a: string, b: string): string {
  return a < b ? `${a} ${b}` : `${b} ${a}`
}

interface LinkParts {
  readonly world: World
  readonly random: Prng
  readonly isCut: (a: string, b: string) => boolean
  readonly latencyMs: () => number
  readonly ended: () => void
}

class Link {
  readonly near: End<unknown>
  readonly far: End<unknown>
  readonly #there: Direction
  readonly #back: Direction
  readonly #names: readonly [string, string]

  constructor(near: Life, far: Life, parts: LinkParts) {
    this.#names = [near.name, far.name]
    const endWhenBoth = (): void => {
      if (this.#there.isEnded() && this.#back.isEnded()) parts.ended()
    }
    this.#there = new Direction(near, far, parts, endWhenBoth)
    this.#back = new Direction(far, near, parts, endWhenBoth)
    this.near = endOf(near, this.#there, this.#back, this.#names[1])
    this.far = endOf(far, this.#back, this.#there, this.#names[0])
    // Data sent before a crash may still arrive, or the crash may reset the connection.
    const died = (own: Direction, other: Direction) => (): void => {
      const gone = new Fault('net/lost', 'the peer process exited')
      if (parts.random.chance(0.5)) own.dropAll()
      own.close(gone)
      other.end()
    }
    near.onEnd(died(this.#there, this.#back))
    far.onEnd(died(this.#back, this.#there))
  }

  describe(): string {
    return this.#names.join(' ↔ ')
  }
  touches(process: string): boolean {
    return this.#names.includes(process)
  }
  joins(a: string, b: string): boolean {
    return this.touches(a) && this.touches(b)
  }
  healed(): void {
    this.#there.healed()
    this.#back.healed()
  }
  break(): void {
    const cause = new Fault('net/lost', 'the connection was reset')
    for (const direction of [this.#there, this.#back]) {
      direction.dropAll()
      direction.close(cause)
    }
  }
}

/** One direction of a connection. */
class Direction {
  readonly #from: Life
  readonly #to: Life
  readonly #parts: LinkParts
  readonly #onEnded: () => void
  #onMessage: ((message: unknown) => void) | undefined
  #onLost: ((cause: unknown) => void) | undefined
  #inbox: unknown[] = []
  #lost: { readonly cause: unknown } | undefined
  readonly #queue: Item[] = []
  /** Number of deliveries blocked by a partition. */
  #heldUp = 0
  #lastDueMs = 0
  #onTheWay = 0
  /** Incremented by `dropAll`, which invalidates the deliveries scheduled before it. */
  #age = 0
  #closed = false
  #ended = false
  #awaitingDrain: (() => void)[] = []

  constructor(from: Life, to: Life, parts: LinkParts, onEnded: () => void) {
    this.#from = from
    this.#to = to
    this.#parts = parts
    this.#onEnded = onEnded
  }

  send(message: unknown, bytes: number): void {
    if (this.#closed || this.#ended || !this.#from.isAlive()) return
    this.#onTheWay += bytes
    this.#travel({ message, bytes })
  }
  queuedBytes(): number {
    return this.#onTheWay
  }
  drained(): Promise<void> {
    return new Promise((resolve) => {
      this.#awaitingDrain.push(resolve)
      this.#tellDrained()
    })
  }
  close(closed: Fault): void {
    if (this.#closed || this.#ended) return
    this.#closed = true
    this.#travel({ message: undefined, bytes: 0, closed })
  }
  /** Drops everything in flight, including the close notification. */
  dropAll(): void {
    this.#age++
    this.#onTheWay = 0
    this.#tellDrained()
    this.#queue.length = 0
    this.#heldUp = 0
    this.#closed = false
  }
  /** Stops the delivery of messages in this direction. */
  end(): void {
    if (this.#ended) return
    this.#ended = true
    this.#onTheWay = 0
    this.#tellDrained()
    this.#onEnded()
  }
  isEnded(): boolean {
    return this.#ended
  }
  healed(): void {
    const { world, latencyMs } = this.#parts
    this.#lastDueMs = Math.max(this.#lastDueMs, world.scheduler.nowMs() + latencyMs())
    for (; this.#heldUp > 0; this.#heldUp--) this.#arriveAt(this.#lastDueMs)
  }
  listen(handler: (message: unknown) => void): void {
    this.#onMessage = handler
    for (const message of this.#inbox.splice(0)) handler(message)
  }
  whenLost(handler: (cause: unknown) => void): void {
    this.#onLost = handler
    if (this.#lost !== undefined) handler(this.#lost.cause)
  }

  /** Ends this direction at the receiving side, and calls the receiver's `onLost` handler. */
  loseHere(cause: Fault): void {
    if (this.#ended) return
    this.#lost = { cause }
    this.end()
    this.#onLost?.(cause)
  }

  #travel(item: Item): void {
    const { world, latencyMs } = this.#parts
    this.#queue.push(item)
    this.#lastDueMs = Math.max(this.#lastDueMs, world.scheduler.nowMs() + latencyMs())
    this.#arriveAt(this.#lastDueMs)
  }

  /** Each arrival delivers the oldest item, so delays never change the order. */
  #arriveAt(dueMs: number): void {
    const age = this.#age
    this.#to.after(dueMs - this.#parts.world.scheduler.nowMs(), () => {
      if (age === this.#age) this.#arrive()
    })
  }

  /**
   * Resolves the pending `drained` promises once nothing is in flight. They run in a turn of the sender, and
   * only while it is alive.
   */
  #tellDrained(): void {
    if (this.#onTheWay > 0) return
    for (const drained of this.#awaitingDrain.splice(0)) this.#from.after(0, drained)
  }

  #arrive(): void {
    if (this.#ended) return
    if (this.#parts.isCut(this.#from.name, this.#to.name)) {
      this.#heldUp++
      return
    }
    const item = this.#queue.shift()
    if (item === undefined) return
    this.#onTheWay -= item.bytes
    this.#tellDrained()
    if (item.closed !== undefined) this.loseHere(item.closed)
    else if (this.#onMessage === undefined) this.#inbox.push(item.message)
    else this.#onMessage(item.message)
  }
}

function endOf(life: Life, out: Direction, back: Direction, peer: string): End<unknown> {
  return {
    peer,
    send: (message, bytes) => out.send(message, bytes),
    queuedBytes: () => out.queuedBytes(),
    drained: () => out.drained(),
    onMessage: (handler) => back.listen(handler),
    onLost: (handler) => back.whenLost(handler),
    close() {
      const closed = new Fault('net/lost', 'the other side closed the connection')
      out.close(closed)
      if (back.isEnded()) return
      // Like a socket's own close event, this fires asynchronously and only once.
      life.after(0, () => back.loseHere(closed))
    },
  }
}
