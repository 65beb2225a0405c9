/**
 * HyParView membership (Leitão, Pereira and Rodrigues, DSN 2007, section 4). As in the paper, a *node* here
 * is a gossip member, and a *link* is the connection between two neighbours.
 *
 * A node keeps links to a few neighbours (the active set) and the addresses of more peers (the passive set).
 * It joins through a *contact*, any running node, and random walks from there find it further neighbours. In
 * each periodic *cycle* it starts a *shuffle*, which trades some addresses with a random node. A passive peer
 * replaces a lost neighbour.
 *
 * The two sets are disjoint, and neither contains the node itself. Links eventually become symmetric despite
 * lost or reordered messages, because a node responds to a keep-alive from a non-neighbour with `disconnect`.
 */
import type { Prng } from '#base/lib/prng.ts'
import type { PeerEffect, PeerEvent, PeerMessage, PeerOptions, Sample } from './messages.ts'
import { PassiveSet } from './passive-set.ts'

type Effects<P> = Pick<PeerEffect<P>[], 'push'>
type Message<P, K> = PeerMessage<P> & { readonly kind: K }

/**
 * Runs HyParView for one node, as a state machine without I/O. `P` identifies a peer and is compared with
 * `===`.
 */
export class PeerSets<P> {
  readonly #self: P
  readonly #options: PeerOptions
  readonly #random: Pick<Prng, 'unit'>

  readonly #active: P[] = []
  readonly #passive: PassiveSet<P>

  /** The peer with a pending neighbour request, and the candidates to try after it. */
  #pendingPeer: P | undefined
  #candidates: P[] = []
  /** True if keep-alives have been sent in this cycle. */
  #hasProbed = false

  constructor(self: P, options: PeerOptions, random: Pick<Prng, 'unit'>) {
    this.#self = self
    this.#options = options
    this.#random = random
    this.#passive = new PassiveSet(options, random)
  }

  get active(): readonly P[] {
    return this.#active
  }

  get passive(): readonly P[] {
    return this.#passive.peers
  }

  /**
   * Handles one event. It appends to `effects`, so a simulation of many nodes allocates no array per step.
   */
  step(event: PeerEvent<P>, effects: Effects<P>): void {
    switch (event.kind) {
      case 'shuffle':
        return this.#onShuffle(event, effects)
      case 'shuffleReply':
        return this.#integrate(event.sample)
      case 'cycle':
        return this.#onCycle(effects)
      case 'contactFound':
        if (this.#isStranger(event.peer)) this.#send('join', event.peer, effects)
        return
      case 'join':
        return this.#onJoin(event.from, effects)
      case 'forwardJoin':
        return this.#onForwardJoin(event, effects)
      case 'neighbour':
        return this.#onNeighbourRequest(event, effects)
      case 'accept':
        this.#link(event.from, effects)
        return this.#onResponse(event.from, effects)
      case 'reject':
        return this.#onResponse(event.from, effects)
      case 'disconnect':
        return this.#onDisconnect(event.from, effects)
      case 'peerLost':
        return this.#onLost(event.peer, effects)
      case 'probe':
        return this.#probe(effects)
      case 'keepAlive':
        if (this.#isStranger(event.from)) this.#send('disconnect', event.from, effects)
        return
    }
  }

  /** Links to the joiner, and starts a random walk for it from each other neighbour. */
  #onJoin(joiner: P, effects: Effects<P>): void {
    this.#accept(joiner, effects)

    const ttl = this.#options.activeWalk
    for (const to of this.#active)
      if (to !== joiner) effects.push({ kind: 'forwardJoin', from: this.#self, to, joiner, ttl })
  }

  /** Forwards a join along its random walk. The node at which the walk ends links to the joiner. */
  #onForwardJoin({ from, joiner, ttl }: Message<P, 'forwardJoin'>, effects: Effects<P>): void {
    const to = ttl > 0 ? this.#nextHop(from, joiner) : undefined
    if (to === undefined) {
      if (this.#isStranger(joiner)) this.#accept(joiner, effects)
      return
    }

    if (ttl === this.#options.passiveWalk) this.#remember(joiner, 0)
    effects.push({ kind: 'forwardJoin', from: this.#self, to, joiner, ttl: ttl - 1 })
  }

  /** Accepts a neighbour request, unless it has low priority and would evict another neighbour. */
  #onNeighbourRequest({ from, priority }: Message<P, 'neighbour'>, effects: Effects<P>): void {
    if (priority === 'low' && this.#isFull() && this.#isStranger(from)) this.#reject(from, effects)
    else this.#accept(from, effects)
  }

  #onDisconnect(peer: P, effects: Effects<P>): void {
    if (!this.#unlink(peer, effects)) return
    this.#remember(peer, 0)

    // Search all passive peers only if no link is left, and try a single one if few are left. Otherwise wait
    // for the next cycle, as in the paper. A joiner gains about five neighbours, each of which evicts one
    // node. If these five each contacted up to 30 passive peers, a join could cost more than a hundred
    // connections.
    if (this.#isIsolated()) this.#search(effects)
    else if (this.#pendingPeer === undefined && this.#hasFew()) this.#search(effects, 1)
  }

  #onLost(peer: P, effects: Effects<P>): void {
    this.#passive.remove(peer)
    if (this.#unlink(peer, effects)) this.#search(effects)
    this.#onResponse(peer, effects)
  }

  /** Runs the periodic maintenance: refills the active set, and starts a shuffle. */
  #onCycle(effects: Effects<P>): void {
    this.#passive.age()
    this.#hasProbed = false

    // Give up on a neighbour request that is still pending, because its response may have been lost.
    this.#pendingPeer = undefined
    if (!this.#isFull()) this.#search(effects)
    if (this.#isIsolated()) return

    // Not in the paper: also look for a contact while there are few neighbours, because a few nodes that are linked
    // only to each other are partitioned from the rest.
    if (this.#hasFew()) effects.push({ kind: 'findContact' })
    this.#startShuffle(effects)
  }

  /** Sends a random neighbour a sample that consists of this node and some of its active and passive peers. */
  #startShuffle(effects: Effects<P>): void {
    const { shuffleActive, shufflePassive, activeWalk: ttl } = this.#options
    const active = this.#active
    const from = this.#self

    const peers = [from]
    const ages = [0]
    const first = this.#randomIndex(active.length)
    for (let i = 1; i <= shuffleActive && i <= active.length; i++) {
      peers.push(active[(first + i) % active.length] as P)
      ages.push(0)
    }
    this.#passive.sample(shufflePassive, peers, ages)

    effects.push({
      kind: 'shuffle',
      from,
      to: active[first] as P,
      origin: from,
      ttl,
      sample: { peers, ages },
    })
  }

  /** Forwards a shuffle along its random walk. The node at which the walk ends exchanges samples with the origin. */
  #onShuffle({ from, origin, ttl, sample }: Message<P, 'shuffle'>, effects: Effects<P>): void {
    const to = ttl > 1 ? this.#nextHop(from, origin) : undefined
    if (to !== undefined) {
      effects.push({ kind: 'shuffle', from: this.#self, to, origin, ttl: ttl - 1, sample })
      return
    }
    if (origin === this.#self) return

    const peers: P[] = []
    const ages: number[] = []
    this.#passive.sample(sample.peers.length, peers, ages)
    effects.push({ kind: 'shuffleReply', from: this.#self, to: origin, sample: { peers, ages } })
    this.#integrate(sample)
  }

  /** Adds the peers of a received sample to the passive set. */
  #integrate({ peers, ages }: Sample<P>): void {
    for (let i = 0; i < peers.length; i++) this.#remember(peers[i] as P, ages[i] ?? 0)
  }

  /** Searches for new neighbours: samples candidates from the passive set, and sends them requests one at a time. */
  #search(effects: Effects<P>, candidatesMax = this.#options.passiveMax): void {
    this.#candidates = []
    this.#passive.sample(candidatesMax, this.#candidates, [])
    if (this.#pendingPeer === undefined) this.#requestNext(effects)
  }

  /** Continues the search with the next candidate if `peer` is the one whose response was pending. */
  #onResponse(peer: P, effects: Effects<P>): void {
    if (peer === this.#pendingPeer) this.#requestNext(effects)
  }

  /** Sends a neighbour request to the next candidate. An isolated node without candidates looks for a contact. */
  #requestNext(effects: Effects<P>): void {
    const to = this.#isFull() ? undefined : this.#candidates.pop()
    this.#pendingPeer = to

    if (to !== undefined) {
      effects.push({ kind: 'neighbour', from: this.#self, to, priority: this.#isIsolated() ? 'high' : 'low' })
    } else if (this.#isIsolated()) {
      effects.push({ kind: 'findContact' })
    }
  }

  /**
   * Rejects a neighbour request. Unlike in the paper, the node also sends its neighbours keep-alives, at most
   * once per cycle, because the active set may be full of dead nodes.
   */
  #reject(peer: P, effects: Effects<P>): void {
    this.#send('reject', peer, effects)
    if (!this.#hasProbed) this.#probe(effects)
  }

  #probe(effects: Effects<P>): void {
    this.#hasProbed = true
    for (const peer of this.#active) this.#send('keepAlive', peer, effects)
  }

  /**
   * Accepts a peer as a neighbour. It emits `accept` before `neighbourUp`, so that the peer learns of the
   * link before any other message arrives on it.
   */
  #accept(peer: P, effects: Effects<P>): void {
    this.#send('accept', peer, effects)
    this.#link(peer, effects)
  }

  /** Adds a peer to the active set. If the set is full, a random neighbour is evicted to the passive set. */
  #link(peer: P, effects: Effects<P>): void {
    if (!this.#isStranger(peer)) return
    this.#passive.remove(peer)

    if (this.#isFull()) {
      const evicted = this.#active[this.#randomIndex(this.#active.length)] as P
      this.#send('disconnect', evicted, effects)
      this.#unlink(evicted, effects)
      this.#remember(evicted, 0)
    }

    this.#active.push(peer)
    effects.push({ kind: 'neighbourUp', peer })
  }

  /** Removes a peer from the active set. Returns false if it was not a neighbour. */
  #unlink(peer: P, effects: Effects<P>): boolean {
    const at = this.#active.indexOf(peer)
    if (at < 0) return false

    this.#active[at] = this.#active.at(-1) as P
    this.#active.pop()
    effects.push({ kind: 'neighbourDown', peer })
    return true
  }

  /** Adds a peer to the passive set, unless it is this node or a neighbour. */
  #remember(peer: P, age: number): void {
    if (this.#isStranger(peer)) this.#passive.add(peer, age)
  }

  /** Picks a random neighbour other than `sender` and `origin`, or returns undefined if there is none. */
  #nextHop(sender: P, origin: P): P | undefined {
    const active = this.#active
    if (active.length <= 2) return active.find((peer) => peer !== sender && peer !== origin)

    for (;;) {
      const peer = active[this.#randomIndex(active.length)]
      if (peer !== sender && peer !== origin) return peer
    }
  }

  #send(kind: 'join' | 'accept' | 'reject' | 'disconnect' | 'keepAlive', to: P, effects: Effects<P>): void {
    effects.push({ kind, from: this.#self, to })
  }

  /** Returns true if the peer is neither this node nor one of its neighbours. */
  #isStranger(peer: P): boolean {
    return peer !== this.#self && !this.#active.includes(peer)
  }

  #isFull(): boolean {
    return this.#active.length >= this.#options.activeMax
  }

  /** Returns true if the active set is less than half full. */
  #hasFew(): boolean {
    return 2 * this.#active.length < this.#options.activeMax
  }

  #isIsolated(): boolean {
    return this.#active.length === 0
  }

  #randomIndex(count: number): number {
    return (this.#random.unit() * count) | 0
  }
}
