/**
 * The passive set of the HyParView gossip protocol: the backup peers with which a member replaces a lost
 * neighbour. Members trade random *samples* of these sets once per *cycle*, the protocol's period. Entries
 * expire with age, because in a small network no new peer would ever displace a dead one.
 */
import type { Prng } from '#base/lib/prng.ts'
import type { PeerOptions } from './messages.ts'

export class PassiveSet<P> {
  readonly peers: P[] = []
  /** For each peer, the local cycle in which it was last seen alive. */
  readonly #seen: number[] = []

  readonly #options: PeerOptions
  readonly #random: Pick<Prng, 'unit'>

  #cycle = 0
  /** The number of leading entries that were sent in the last sample. They are evicted first. */
  #sent = 0

  constructor(options: PeerOptions, random: Pick<Prng, 'unit'>) {
    this.#options = options
    this.#random = random
  }

  /** Advances the local cycle, which makes every entry one cycle older. */
  age(): void {
    this.#cycle++
  }

  /** Adds a peer that was last seen alive `age` cycles ago, unless the set has a more recent entry for it. */
  add(peer: P, age: number): void {
    const { peers } = this
    const seen = this.#cycle - age
    let at = peers.indexOf(peer)
    if (at >= 0 && (this.#seen[at] as number) >= seen) return

    if (at < 0) at = this.#insertionIndex()
    peers[at] = peer
    this.#seen[at] = seen
  }

  remove(peer: P): void {
    const at = this.peers.indexOf(peer)
    if (at < 0) return

    this.#swap(at, this.peers.length - 1)
    this.peers.pop()
    this.#seen.pop()
  }

  /**
   * Appends up to `count` random entries to `peers` and `ages`, and drops the expired entries that it
   * encounters.
   */
  sample(count: number, peers: P[], ages: number[]): void {
    let taken = 0
    while (taken < count && taken < this.peers.length) {
      // Move a random remaining entry to index `taken`, as in a Fisher-Yates shuffle.
      this.#swap(taken, taken + ((this.#random.unit() * (this.peers.length - taken)) | 0))
      const peer = this.peers[taken] as P
      const age = this.#cycle - (this.#seen[taken] as number)
      if (age > this.#options.ageCyclesMax) {
        this.remove(peer)
        continue
      }

      peers.push(peer)
      ages.push(age)
      taken++
    }
    this.#sent = taken
  }

  /** Returns the index for a new entry. In a full set, it replaces an entry of the last sample, or else a random one. */
  #insertionIndex(): number {
    const { length } = this.peers
    if (length < this.#options.passiveMax) return length
    if (this.#sent === 0) return (this.#random.unit() * length) | 0

    this.#sent--
    return this.#sent
  }

  #swap(a: number, b: number): void {
    const peer = this.peers[a] as P
    const seen = this.#seen[a] as number
    this.peers[a] = this.peers[b] as P
    this.#seen[a] = this.#seen[b] as number
    this.peers[b] = peer
    this.#seen[b] = seen
  }
}
