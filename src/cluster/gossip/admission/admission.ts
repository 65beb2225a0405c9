/**
 * Admission control for work in which one gossip member may contact many peers. A *scan* checks which of
 * several peers are available, and is cheap. A *sync* fetches data from one of them, and is expensive. A
 * member serves either one only if it has a free *slot*, which the requesting peer then holds for a limited
 * time.
 *
 * If both share the same slots, scans fill them as the network grows. Rejected members then scan again, and
 * syncs stop everywhere (see the plot in sim/gossip/README.md). Scans therefore have their own slots, are
 * limited in rate and fan-out, and their results are reused.
 */
import type { Prng } from '#base/lib/prng.ts'
import { type SlotOptions, Slots } from './slots.ts'

/**
 * Maximum number of peers in cooldown, which are avoided after a recent sync. Further peers get no cooldown.
 */
const COOLING_MAX = 1_024

export interface AdmissionOptions {
  readonly syncs: SlotOptions
  /** `shared` makes scans use the sync slots. It exists only to simulate the congestion collapse. */
  readonly scans: SlotOptions | 'shared'
  /** Minimum interval between this member's scans. Up to 50 % is added as jitter. */
  readonly scanEveryMs: number
  readonly scanPeersMax: number
  /** How long this member avoids a peer after a sync or an attempted sync in either direction. */
  readonly cooldownMs: number
}

/**
 * Limits the scans and syncs that a member serves, and schedules its own. `P` identifies a peer. It does no
 * I/O.
 */
export class Admission<P> {
  readonly #options: AdmissionOptions
  readonly #random: Pick<Prng, 'unit'>

  readonly #syncs: Slots<P>
  readonly #scans: Slots<P>
  /** The peers that are in cooldown. */
  readonly #cooling: Slots<P>

  /** The peers that responded to the last scan. */
  #found: P[] = []
  #nextScanMs = Number.NEGATIVE_INFINITY

  constructor(options: AdmissionOptions, random: Pick<Prng, 'unit'>) {
    this.#options = options
    this.#random = random
    this.#syncs = new Slots(options.syncs)
    this.#scans = options.scans === 'shared' ? this.#syncs : new Slots(options.scans)
    this.#cooling = new Slots({ count: COOLING_MAX, holdMs: options.cooldownMs })
  }

  /**
   * Admits an incoming scan or sync, or returns false if all slots are taken. A repeated request renews the
   * peer's slot.
   */
  admit(work: 'scan' | 'sync', peer: P, nowMs: number): boolean {
    if (work === 'scan') return this.#scans.acquire(peer, nowMs)

    if (!this.#syncs.acquire(peer, nowMs)) return false
    this.#cooling.acquire(peer, nowMs)
    return true
  }

  /** Releases the peer's sync slot. */
  release(peer: P): void {
    this.#syncs.release(peer)
  }

  /**
   * Returns the peers to scan now, or none if no scan is due. Report each peer that responds with `found`.
   */
  scan(known: readonly P[], nowMs: number): P[] {
    if (nowMs < this.#nextScanMs || known.length === 0) return []

    const { scanEveryMs, scanPeersMax } = this.#options
    this.#nextScanMs = nowMs + scanEveryMs * (1 + this.#random.unit() / 2)
    this.#found = []

    // Take consecutive peers from a random index, and wrap around at the end of the list.
    const first = Math.floor(this.#random.unit() * known.length)
    const peers = known.slice(first, first + scanPeersMax)
    return peers.concat(known.slice(0, Math.min(first, scanPeersMax - peers.length)))
  }

  /** Records that a peer has responded to the current scan. */
  found(peer: P): void {
    if (this.#found.length < this.#options.scanPeersMax) this.#found.push(peer)
  }

  /** Returns the next peer to sync from, or undefined if all peers from the last scan are in cooldown. */
  next(nowMs: number): P | undefined {
    const peer = this.#found.find((candidate) => !this.#cooling.has(candidate, nowMs))
    if (peer === undefined) return undefined

    // Start the peer's cooldown and move it to the end of the list, so that the other peers are tried first.
    this.#cooling.acquire(peer, nowMs)
    this.#found.splice(this.#found.indexOf(peer), 1)
    this.#found.push(peer)
    return peer
  }
}
