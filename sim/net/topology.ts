/**
 * Physical layout of the simulated network: processes run on hosts, and hosts are in zones. It gives each
 * message the delay of its path, on top of the network's own jitter. A process that was never placed is next
 * to all others, which suits observers.
 *
 * TCP hides packet loss, so a lost packet is a late one here. The model is pessimistic: every loss costs a
 * retransmission timeout, although fast retransmit is often quicker on a busy connection.
 */
import type { Prng } from '#base/lib/prng.ts'

export interface Host {
  readonly name: string
  readonly zone: string
}

export interface Packet {
  readonly from: string
  readonly to: string
  /** True if it travels towards the process that dialled the connection. */
  readonly isReply: boolean
}

export function reversed({ from, to, isReply }: Packet): Packet {
  return { from: to, to: from, isReply: !isReply }
}

/** A fault that silently drops some packets, with this probability. */
export interface Impairment {
  readonly matches: (packet: Packet) => boolean
  readonly loss: number
}

/** Linux retransmits a segment this long after its acknowledgement was due, and doubles the timeout each time. */
const RETRANSMIT_MS = 200
/** A handshake has no round trip to go by (RFC 6298 §2.1). */
const SYN_RETRANSMIT_MS = 1_000

export class Topology {
  /** Round trip between any two zones. */
  roundTripMs = 0
  /** Probability that a packet between two hosts is lost. */
  loss = 0
  readonly impairments = new Set<Impairment>()
  readonly #random: Prng
  readonly #hosts = new Map<string, Host>()
  readonly #servers = new Map<string, { readonly serviceMs: number; busyUntilMs: number }>()

  constructor(random: Prng) {
    this.#random = random
  }

  place(process: string, host: Host): void {
    this.#hosts.set(process, host)
  }

  hostOf(process: string): Host | undefined {
    return this.#hosts.get(process)
  }

  /** Lets a process handle only so many messages per second. The others queue, in order of arrival. */
  limitCapacity(process: string, messagesPerSecond: number): void {
    this.#servers.set(process, { serviceMs: 1_000 / messagesPerSecond, busyUntilMs: 0 })
  }

  /** Returns true while no such packet gets through. */
  isBlocked(packet: Packet): boolean {
    for (const { matches, loss } of this.impairments) if (loss === 1 && matches(packet)) return true
    return false
  }

  retransmitTimeoutMs(): number {
    return this.roundTripMs + RETRANSMIT_MS
  }

  /** Returns the time until the next retransmission of a segment that was first sent this long ago. */
  untilRetransmissionMs(ageMs: number): number {
    let dueMs = 0
    for (let timeoutMs = this.retransmitTimeoutMs(); dueMs <= ageMs; timeoutMs *= 2) dueMs += timeoutMs
    return dueMs - ageMs
  }

  /** Draws the one-way delay of a packet, including its retransmissions. */
  delayMs(packet: Packet, kind: 'data' | 'syn' = 'data'): number {
    const source = this.#hosts.get(packet.from)
    const target = this.#hosts.get(packet.to)
    if (source === undefined || target === undefined || source.name === target.name) return 0
    const roundTripMs = source.zone === target.zone ? 0 : this.roundTripMs
    let delayMs = roundTripMs / 2
    let timeoutMs = kind === 'syn' ? SYN_RETRANSMIT_MS : roundTripMs + RETRANSMIT_MS
    let { loss } = this
    for (const each of this.impairments)
      if (each.loss < 1 && each.matches(packet)) loss = Math.max(loss, each.loss)
    for (; this.#random.chance(loss); timeoutMs *= 2) delayMs += timeoutMs
    return delayMs
  }

  /** Queues a message that has reached a process, and returns how long the process takes to get through it. */
  enqueue(process: string, nowMs: number): number {
    const server = this.#servers.get(process)
    if (server === undefined) return 0
    server.busyUntilMs = Math.max(server.busyUntilMs, nowMs) + server.serviceMs
    return server.busyUntilMs - nowMs
  }
}
