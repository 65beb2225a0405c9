/**
 * Simulated network with TCP semantics. Messages in each direction arrive once and in order, after the path's
 * latency. A lost connection drops all messages in flight. A partitioned path delivers nothing until it is
 * healed, but its connections stay open.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import type { World } from '#sim/world/world.ts'
import { type Impairment, type Packet, reversed, Topology } from './topology.ts'

/**
 * One end of a connection that carries messages of type `M`. Messages are passed by reference, so copy any
 * that you retain.
 */
export interface ConnectionEnd<M> {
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
  readonly topology: Topology
  listen<M>(
    incarnation: Incarnation,
    address: string,
    accept: (end: ConnectionEnd<M>) => void,
  ): { close(): void }
  /**
   * Connects to the process that listens at `address`.
   *
   * @throws Fault net/unreachable
   */
  connect<M>(incarnation: Incarnation, address: string, timeoutMs: number): Promise<ConnectionEnd<M>>
  /** Sets the range, in milliseconds, from which each message's latency is drawn. */
  setLatency(ms: { readonly min: number; readonly max: number }): void
  /** Partitions two processes from each other until `heal` is called. */
  cut(a: string, b: string): void
  heal(a: string, b: string): void
  healAll(): void
  /** Drops packets until the returned function is called. A blocked connection resumes at its next retransmission. */
  impair(impairment: Impairment): () => void
  /**
   * Takes a process's host off the network without a reset. Its open connections never deliver anything again, and
   * new ones time out until `plugIn`.
   */
  unplug(process: string): void
  /** Brings the host back at a new IP address: its name works again, but its earlier connections stay dead. */
  plugIn(process: string): void
  /**
   * Resets the open connection selected by `choice`. Returns its description, or undefined if none is open.
   */
  resetOne(choice: number): string | undefined
  connections(): number
  /** Describes the connections that either end still holds, or only those that can deliver messages. */
  connectionsOf(process: string, which?: 'working'): readonly string[]
  /** Counts the connections whose end a process has not closed. A paused peer may still hold others. */
  heldBy(process: string): number
}

interface Listening {
  readonly incarnation: Incarnation
  readonly accept: (end: ConnectionEnd<unknown>) => void
}

interface Item {
  readonly message: unknown
  readonly bytes: number
  /** Set on the last item in a direction, to signal that the sender closed the connection. */
  readonly closed?: Fault
}

export function createNetwork(world: World): Network {
  const random = world.random.child('network')
  const topology = new Topology(world.random.child('topology'))
  const listeners = new Map<string, Listening>()
  const links = new Set<Link>()
  const cuts = new Set<string>()
  const unplugged = new Set<string>()
  const dead = new WeakSet<Link>()
  /** The process that last listened at each address. */
  const owners = new Map<string, string>()
  let latency = { min: 0.1, max: 1 }

  const isCut = (a: string, b: string): boolean => cuts.size > 0 && cuts.has(pathKey(a, b))
  const latencyMs = (): number => latency.min + random.unit() * (latency.max - latency.min)
  const openLink = (near: Incarnation, far: Incarnation): Link => {
    const isBlocked = (packet: Packet): boolean =>
      dead.has(link) || isCut(packet.from, packet.to) || topology.isBlocked(packet)
    const deps = { world, random, topology, isBlocked, latencyMs }
    const link: Link = new Link(near, far, { ...deps, ended: () => links.delete(link) })
    links.add(link)
    return link
  }
  const deliverOver = (healed: (link: Link) => boolean): void => {
    for (const link of links) if (healed(link)) link.healed()
  }

  return {
    topology,
    listen(incarnation, address, accept) {
      if (listeners.get(address)?.incarnation.isAlive() === true)
        throw new Fault('net/port-in-use', `${address} is already in use`, { address })
      const entry: Listening = { incarnation, accept: accept as Listening['accept'] }
      listeners.set(address, entry)
      owners.set(address, incarnation.name)
      const close = (): void => {
        if (listeners.get(address) === entry) listeners.delete(address)
      }
      incarnation.onEnd(close)
      return { close }
    },
    connect<M>(incarnation: Incarnation, address: string, timeoutMs: number): Promise<ConnectionEnd<M>> {
      const { promise, resolve, reject } = Promise.withResolvers<ConnectionEnd<M>>()
      const fail = (reason: string, code = 'ETIMEDOUT'): void =>
        reject(
          new Fault(
            'net/unreachable',
            `${address} cannot be reached: ${reason}`,
            { address },
            { cause: Object.assign(new Error(reason), { code }) },
          ),
        )
      const target = listeners.get(address)?.incarnation.name ?? ''
      const syn = { from: incarnation.name, to: target, isReply: false }
      const synAck = reversed(syn)
      const synMs = topology.delayMs(syn, 'syn')
      const synAckMs = topology.delayMs(synAck, 'syn')
      if (synMs + synAckMs > timeoutMs || topology.isBlocked(syn) || topology.isBlocked(synAck)) {
        incarnation.after(timeoutMs, () => fail('connection timed out'))
        return promise
      }
      incarnation.after(latencyMs() + synMs, () => {
        const listener = listeners.get(address)
        if (unplugged.has(incarnation.name) || unplugged.has(owners.get(address) ?? ''))
          return void incarnation.after(timeoutMs, () => fail('connection timed out'))
        if (listener === undefined || !listener.incarnation.isAlive())
          return fail('connection refused', 'ECONNREFUSED')
        const peer = listener.incarnation.name
        if (isCut(incarnation.name, peer)) {
          incarnation.after(timeoutMs, () => fail('connection timed out'))
          return
        }
        const link = openLink(incarnation, listener.incarnation)
        // The kernel accepts connections on behalf of a paused process, so the dialer connects without
        // waiting for it.
        listener.incarnation.after(latencyMs() + synAckMs, () => listener.accept(link.far))
        incarnation.after(latencyMs() + synAckMs, () => resolve(link.near as ConnectionEnd<M>))
      })
      return promise
    },
    setLatency(ms) {
      latency = ms
    },
    cut(a, b) {
      cuts.add(pathKey(a, b))
    },
    heal(a, b) {
      cuts.delete(pathKey(a, b))
      deliverOver((link) => link.joins(a, b))
    },
    healAll() {
      cuts.clear()
      deliverOver(() => true)
    },
    impair(impairment) {
      topology.impairments.add(impairment)
      return () => {
        topology.impairments.delete(impairment)
        for (const link of links) link.retransmit()
      }
    },
    unplug(process) {
      unplugged.add(process)
      for (const link of links) if (link.touches(process)) dead.add(link)
    },
    plugIn: (process) => void unplugged.delete(process),
    resetOne(choice) {
      const open = [...links]
      const link = open[choice % Math.max(1, open.length)]
      link?.break()
      return link?.describe()
    },
    connections: () => links.size,
    connectionsOf: (process, which) =>
      [...links]
        .filter((link) => link.touches(process) && !(which === 'working' && dead.has(link)))
        .map((link) => link.describe()),
    heldBy: (process) => [...links].filter((link) => link.isHeldBy(process)).length,
  }
}

function pathKey(a: string, b: string): string {
  return a < b ? `${a} ${b}` : `${b} ${a}`
}

interface LinkDeps {
  readonly world: World
  readonly random: Prng
  readonly topology: Topology
  readonly isBlocked: (packet: Packet) => boolean
  readonly latencyMs: () => number
  readonly ended: () => void
}

class Link {
  readonly near: ConnectionEnd<unknown>
  readonly far: ConnectionEnd<unknown>
  readonly #outbound: Direction
  readonly #inbound: Direction
  readonly #names: readonly [string, string]

  constructor(near: Incarnation, far: Incarnation, deps: LinkDeps) {
    this.#names = [near.name, far.name]
    const endWhenBoth = (): void => {
      if (this.#outbound.isEnded() && this.#inbound.isEnded()) deps.ended()
    }
    this.#outbound = new Direction({ from: near, to: far, isReply: false }, deps, endWhenBoth)
    this.#inbound = new Direction({ from: far, to: near, isReply: true }, deps, endWhenBoth)
    this.near = endOf(near, this.#outbound, this.#inbound, this.#names[1])
    this.far = endOf(far, this.#inbound, this.#outbound, this.#names[0])
    // Data sent before a crash may still arrive, or the crash may reset the connection.
    const died = (own: Direction, other: Direction) => (): void => {
      const cause = new Fault('net/lost', 'the peer process exited')
      if (deps.random.chance(0.5)) own.dropAll()
      own.close(cause)
      other.end()
    }
    near.onEnd(died(this.#outbound, this.#inbound))
    far.onEnd(died(this.#inbound, this.#outbound))
  }

  describe(): string {
    return this.#names.join(' ↔ ')
  }
  touches(process: string): boolean {
    return this.#names.includes(process)
  }
  isHeldBy(process: string): boolean {
    const [near, far] = this.#names
    return (process === near && !this.#inbound.isEnded()) || (process === far && !this.#outbound.isEnded())
  }
  joins(a: string, b: string): boolean {
    return this.touches(a) && this.touches(b)
  }
  healed(): void {
    this.#outbound.healed()
    this.#inbound.healed()
  }
  retransmit(): void {
    this.#outbound.retransmit()
    this.#inbound.retransmit()
  }
  break(): void {
    const cause = new Fault('net/lost', 'the connection was reset')
    for (const direction of [this.#outbound, this.#inbound]) {
      direction.dropAll()
      direction.close(cause)
    }
  }
}

/** One direction of a connection. */
class Direction {
  readonly #from: Incarnation
  readonly #to: Incarnation
  readonly #packet: Packet
  readonly #deps: LinkDeps
  readonly #onEnded: () => void
  #onMessage: ((message: unknown) => void) | undefined
  #onLost: ((cause: unknown) => void) | undefined
  #inbox: unknown[] = []
  #lost: { readonly cause: unknown } | undefined
  readonly #queue: Item[] = []
  /** Number of deliveries blocked by a partition. */
  #blocked = 0
  #blockedSinceMs: number | undefined
  #unacknowledgedSinceMs: number | undefined
  #lastDueMs = 0
  #inFlightBytes = 0
  /** Incremented by `dropAll`, which invalidates the deliveries scheduled before it. */
  #epoch = 0
  #closed = false
  #ended = false
  #awaitingDrain: (() => void)[] = []

  constructor(
    { from, to, isReply }: { from: Incarnation; to: Incarnation; isReply: boolean },
    deps: LinkDeps,
    onEnded: () => void,
  ) {
    this.#packet = { from: from.name, to: to.name, isReply }
    this.#from = from
    this.#to = to
    this.#deps = deps
    this.#onEnded = onEnded
  }

  send(message: unknown, bytes: number): void {
    if (this.#closed || this.#ended || !this.#from.isAlive()) return
    this.#inFlightBytes += bytes
    this.#enqueue({ message, bytes })
  }
  queuedBytes(): number {
    return this.#inFlightBytes
  }
  drained(): Promise<void> {
    return new Promise((resolve) => {
      this.#awaitingDrain.push(resolve)
      this.#notifyDrained()
    })
  }
  close(closed: Fault): void {
    if (this.#closed || this.#ended) return
    this.#closed = true
    this.#enqueue({ message: undefined, bytes: 0, closed })
  }
  /** Drops everything in flight, including the close notification. */
  dropAll(): void {
    this.#epoch++
    this.#inFlightBytes = 0
    this.#notifyDrained()
    this.#queue.length = 0
    this.#blocked = 0
    this.#closed = false
  }
  /** Stops the delivery of messages in this direction. */
  end(): void {
    if (this.#ended) return
    this.#ended = true
    this.#inFlightBytes = 0
    this.#notifyDrained()
    this.#onEnded()
  }
  isEnded(): boolean {
    return this.#ended
  }
  healed(): void {
    this.#drawDueTime()
    for (; this.#blocked > 0; this.#blocked--) this.#arriveAt(this.#lastDueMs)
  }
  retransmit(): void {
    if (this.#blockedSinceMs === undefined || this.#blocked === 0) return
    const { world, topology } = this.#deps
    const nowMs = world.scheduler.nowMs()
    const dueMs = nowMs + topology.untilRetransmissionMs(nowMs - this.#blockedSinceMs)
    this.#lastDueMs = Math.max(this.#lastDueMs, dueMs)
    this.healed()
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
  closeReceiver(cause: Fault): void {
    if (this.#ended) return
    this.#lost = { cause }
    this.end()
    this.#onLost?.(cause)
  }

  #enqueue(item: Item): void {
    this.#queue.push(item)
    this.#drawDueTime()
    this.#arriveAt(this.#lastDueMs)
  }

  /** A message never overtakes an earlier one, so one retransmission delays all that follow. */
  #drawDueTime(): void {
    const { world, topology, latencyMs } = this.#deps
    const delayMs = latencyMs() + topology.delayMs(this.#packet)
    this.#lastDueMs = Math.max(this.#lastDueMs, world.scheduler.nowMs() + delayMs)
  }

  /** Each arrival delivers the oldest item, so delays never change the order. */
  #arriveAt(dueMs: number): void {
    const epoch = this.#epoch
    const { world, topology } = this.#deps
    const arrive = (): void => {
      if (epoch === this.#epoch) this.#arrive()
    }
    this.#to.after(dueMs - world.scheduler.nowMs(), () => {
      const queuedMs = topology.enqueue(this.#to.name, world.scheduler.nowMs())
      if (queuedMs === 0) arrive()
      else this.#to.after(queuedMs, arrive)
    })
  }

  /**
   * Resolves the pending `drained` promises once nothing is in flight. They run in a turn of the sender, and
   * only while it is alive.
   */
  #notifyDrained(): void {
    if (this.#inFlightBytes > 0) return
    for (const drained of this.#awaitingDrain.splice(0)) this.#from.after(0, drained)
  }

  /** A sender whose acknowledgements are dropped goes on for one timeout, and then only retransmits. */
  #lacksAcknowledgements(): boolean {
    const { world, topology } = this.#deps
    const nowMs = world.scheduler.nowMs()
    const isBlocked = topology.impairments.size > 0 && topology.isBlocked(reversed(this.#packet))
    this.#unacknowledgedSinceMs = isBlocked ? (this.#unacknowledgedSinceMs ?? nowMs) : undefined
    return nowMs > (this.#unacknowledgedSinceMs ?? nowMs) + topology.retransmitTimeoutMs()
  }

  #arrive(): void {
    if (this.#ended) return
    if (this.#deps.isBlocked(this.#packet) || this.#lacksAcknowledgements()) {
      this.#blocked++
      this.#blockedSinceMs ??= this.#deps.world.scheduler.nowMs()
      return
    }
    this.#blockedSinceMs = undefined
    const item = this.#queue.shift()
    if (item === undefined) return
    this.#inFlightBytes -= item.bytes
    this.#notifyDrained()
    if (item.closed !== undefined) this.closeReceiver(item.closed)
    else if (this.#onMessage === undefined) this.#inbox.push(item.message)
    else this.#onMessage(item.message)
  }
}

function endOf(
  incarnation: Incarnation,
  out: Direction,
  back: Direction,
  peer: string,
): ConnectionEnd<unknown> {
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
      incarnation.after(0, () => back.closeReceiver(closed))
    },
  }
}
