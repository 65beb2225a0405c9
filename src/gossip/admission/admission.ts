/**
 * Admission control for work in which one node may ask many. A *scan* asks several peers whether they are
 * there, and is cheap. A *sync* takes data from one of them, and is expensive.
 *
 * If both share slots, scans fill them as the network grows. Refused nodes then scan again, and syncs stop
 * for all (docs/gossip.md has the plot). So scans have slots of their own, are rare and narrow, and their
 * results are reused.
 */
import type { Prng } from '#lib/prng.ts'
import { type SlotOptions, Slots } from './slots.ts'

/** Peers that cool down at once. A further one is not held back. */
const COOLING_MAX = 1_024

export interface AdmissionOptions {
  readonly syncs: SlotOptions
  /** `shared` is for the simulation of the collapse. */
  readonly scans: SlotOptions | 'shared'
  /** The least time between two scans of this node. Up to half as much is added as jitter. */
  readonly scanEveryMs: number
  readonly scanPeersMax: number
  /** After a sync in either direction, or an attempt, this node does not ask that peer for so long. */
  readonly cooldownMs: number
}

export class Admission<P> {
  readonly #options: AdmissionOptions
  readonly #random: Pick<Prng, 'unit'>
  readonly #syncs: Slots<P>
  readonly #scans: Slots<P>
  readonly #cooling: Slots<P>
  /** The peers that answered the last scan. */
  #found: P[] = []
  #nextScanMs = Number.NEGATIVE_INFINITY

  constructor(options: AdmissionOptions, random: Pick<Prng, 'unit'>) {
    this.#options = options
    this.#random = random
    this.#syncs = new Slots(options.syncs)
    this.#scans = options.scans === 'shared' ? this.#syncs : new Slots(options.scans)
    this.#cooling = new Slots({ count: COOLING_MAX, holdMs: options.cooldownMs })
  }

  /** The host's side. False means busy. A peer that asks again renews its slot. */
  admit(work: 'scan' | 'sync', peer: P, nowMs: number): boolean {
    if (work === 'scan') return this.#scans.take(peer, nowMs)
    if (!this.#syncs.take(peer, nowMs)) return false
    this.#cooling.take(peer, nowMs)
    return true
  }

  /** The peer's sync is over. */
  release(peer: P): void {
    this.#syncs.release(peer)
  }

  /** The peers to scan now; none if the next scan is not due yet. Report those that answer with `found`. */
  scan(known: readonly P[], nowMs: number): P[] {
    if (nowMs < this.#nextScanMs || known.length === 0) return []
    const { scanEveryMs, scanPeersMax } = this.#options
    this.#nextScanMs = nowMs + scanEveryMs * (1 + this.#random.unit() / 2)
    this.#found = []
    const first = Math.floor(this.#random.unit() * known.length)
    const peers = known.slice(first, first + scanPeersMax)
    return peers.concat(known.slice(0, Math.min(first, scanPeersMax - peers.length)))
  }

  found(peer: P): void {
    if (this.#found.length < this.#options.scanPeersMax) this.#found.push(peer)
  }

  /** The next peer to ask for a sync; undefined if all found peers are cooling down. */
  next(nowMs: number): P | undefined {
    const peer = this.#found.find((one) => !this.#cooling.has(one, nowMs))
    if (peer === undefined) return undefined
    this.#cooling.take(peer, nowMs)
    this.#found.push(...this.#found.splice(this.#found.indexOf(peer), 1))
    return peer
  }
}
