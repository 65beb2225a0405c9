/**
 * Plumtree broadcast (Leitão, Pereira and Rodrigues, SRDS 2007, section 3). As in the paper, a *node* here is
 * a gossip member, and a *link* is its connection to a neighbour.
 *
 * Payloads are pushed over *eager* links. Over *lazy* links they are only announced, by a *notice* with their
 * id. A node that receives a duplicate *prunes* that link, which makes it lazy, so the first broadcast leaves
 * a spanning tree. If an announced payload does not follow, the node *grafts* the announcing link, which
 * makes it eager again and repairs the tree.
 *
 * Unlike in the paper, a node keeps many trees over the same links, by default one for each origin. A prune
 * applies in one direction only, and is never sent to the parent, because two reordered payloads could
 * otherwise disconnect a node. A payload is delivered at most once while its id is retained.
 */
import type { Prng } from '#base/lib/prng.ts'
import {
  type Notice,
  ROUND_MAX,
  type TreeEffect,
  type TreeEvent,
  type TreeMessage,
  type TreeOptions,
} from './messages.ts'

type Effects<P, T> = Pick<TreeEffect<P, T>[], 'push'>
type Message<P, T, K> = TreeMessage<P, T> & { readonly kind: K }

interface Tree<P> {
  /** The neighbours that have pruned this node, and so get only ids. All other neighbours are eager. */
  lazy: readonly P[]
  /** The neighbour that delivered the last new payload. */
  parent: P | undefined
}

/** A payload that has been announced but has not arrived. */
interface Missing<P> {
  /** When to graft the next announcer. */
  dueMs: number
  /** Neighbours that have announced the payload and have not been grafted yet. */
  readonly announcers: Map<P, Notice>
}

/**
 * Runs Plumtree for one node, as a state machine without I/O. `P` identifies a peer, and `T` is the payload
 * type.
 */
export class Trees<P, T> {
  readonly #self: P
  readonly #options: TreeOptions
  readonly #random: Pick<Prng, 'unit'>

  /** The queued notices for each neighbour. */
  readonly #neighbours = new Map<P, Notice[]>()
  /** The trees by name, ordered from least to most recently used. */
  readonly #trees = new Map<string, Tree<P>>()
  /** The ids of the payloads that have been delivered, oldest first. */
  readonly #ids = new Set<string>()
  /** Recent payloads by id, which neighbours may request with a graft. */
  readonly #payloads = new Map<string, { notice: Notice; payload: T; atMs: number }>()
  readonly #missing = new Map<string, Missing<P>>()

  /** The time of the next `woken` event. */
  #wakeMs = Number.POSITIVE_INFINITY
  /** The time of the event that is being handled. */
  #nowMs = 0

  constructor(self: P, options: TreeOptions, random: Pick<Prng, 'unit'>) {
    this.#self = self
    this.#options = options
    this.#random = random
  }

  /** Returns the neighbours that are lazy in a tree. */
  lazyIn(tree: string): readonly P[] {
    return this.#trees.get(tree)?.lazy ?? []
  }

  /** Returns the size of each bounded table. */
  sizes(): Readonly<Record<'trees' | 'ids' | 'payloads' | 'missing', number>> {
    return {
      trees: this.#trees.size,
      ids: this.#ids.size,
      payloads: this.#payloads.size,
      missing: this.#missing.size,
    }
  }

  /** Handles one event and appends to `effects`. The origin of a broadcast also gets a `deliver` effect. */
  step(event: TreeEvent<P, T>, nowMs: number, effects: Effects<P, T>): void {
    this.#nowMs = nowMs
    switch (event.kind) {
      case 'broadcast': {
        const notice = { id: event.id, tree: this.#options.rule(String(this.#self), undefined), round: 1 }
        return this.#spread({ notice, payload: event.payload, from: this.#self }, effects)
      }
      case 'gossip':
        return this.#onGossip(event, effects)
      case 'ihave':
        return event.notices.forEach((notice) => this.#onNotice(event.from, notice, effects))
      case 'graft':
        return this.#onGraft(event, effects)
      case 'prune':
        return this.#mark(event.tree, event.from, 'lazy')
      case 'neighbourUp':
        return this.#onUp(event.peer, effects)
      case 'neighbourDown':
        return this.#onDown(event.peer, effects)
      case 'woken':
        this.#wakeMs = Number.POSITIVE_INFINITY
        for (const peer of this.#neighbours.keys()) this.#flush(peer, effects)
        return this.#graftDue(effects)
    }
  }

  #onGossip({ from, notice, payload }: Message<P, T, 'gossip'>, effects: Effects<P, T>): void {
    const { id, tree, round } = notice

    // Prune the link on which a duplicate arrived, unless it is the link to the parent.
    if (this.#ids.has(id)) {
      if (this.#trees.get(tree)?.parent !== from) this.#prune(tree, from, effects)
      return
    }

    const announcers = this.#missing.get(id)?.announcers ?? []
    this.#missing.delete(id)
    this.#mark(tree, from, 'eager')

    // Make the sender the parent, and forward the payload. `rule` chooses the tree on which it travels on,
    // and `round` counts its hops.
    const next = {
      id,
      tree: this.#options.rule(String(this.#self), tree),
      round: Math.min(round + 1, ROUND_MAX),
    }
    this.#use(next.tree).parent = from
    this.#spread({ notice: next, payload, from }, effects)

    // Optimize the tree: if a lazy link announced the payload over a much shorter path, make it the parent.
    for (const [to, announced] of announcers) {
      if (to === from || round - announced.round < this.#options.shorterByRounds) continue
      this.#use(next.tree).parent = to
      effects.push({ kind: 'graft', from: this.#self, to, trees: [announced.tree], ids: [] })
      return this.#prune(tree, from, effects)
    }
  }

  /** Stores and delivers a new payload, pushes it to the eager neighbours, and announces it to the lazy ones. */
  #spread({ notice, payload, from }: { notice: Notice; payload: T; from: P }, effects: Effects<P, T>): void {
    this.#ids.add(notice.id)
    dropOldest(this.#ids, this.#options.idsMax)
    this.#payloads.set(notice.id, { notice, payload, atMs: this.#nowMs })
    dropOldest(this.#payloads, this.#options.payloadsMax)

    const { lazy } = this.#use(notice.tree)
    for (const to of this.#neighbours.keys()) {
      if (to === from) continue
      if (lazy.includes(to)) this.#announce(to, notice, effects)
      else effects.push({ kind: 'gossip', from: this.#self, to, notice, payload })
    }
    effects.push({ kind: 'deliver', payload, round: notice.round - 1 })
  }

  /** Handles the announcement of a payload, and schedules a graft in case the payload does not arrive. */
  #onNotice(from: P, notice: Notice, effects: Effects<P, T>): void {
    if (this.#ids.has(notice.id) || !this.#neighbours.has(from)) return

    const known = this.#missing.get(notice.id)
    if (known !== undefined) {
      known.announcers.set(from, notice)
      return
    }
    if (this.#missing.size >= this.#options.missingMax) {
      effects.push({ kind: 'repair' })
      return
    }

    const dueMs = this.#nowMs + this.#options.graftAfterMs
    const jitterMs = Math.floor((this.#random.unit() * this.#options.graftAfterMs) / 2)
    this.#missing.set(notice.id, { dueMs, announcers: new Map([[from, notice]]) })
    this.#wakeAt(dueMs + jitterMs, effects)
  }

  /** Sends each neighbour one graft for all ids that are due. */
  #graftDue(effects: Effects<P, T>): void {
    const wanted = new Map<P, Notice[]>()
    for (const [id, missing] of this.#missing) {
      if (missing.dueMs <= this.#nowMs) {
        // Request the payload from its next announcer. If all have been tried, emit `repair`, so that the
        // member gets the content by comparing its data with its neighbours' (anti-entropy).
        const [first] = missing.announcers
        if (first === undefined) {
          this.#missing.delete(id)
          effects.push({ kind: 'repair' })
          continue
        }

        const [peer, notice] = first
        const notices = wanted.get(peer) ?? []
        wanted.set(peer, notices)
        notices.push(notice)
        missing.announcers.delete(peer)
        missing.dueMs = this.#nowMs + this.#options.graftAgainMs
      }
      this.#wakeAt(missing.dueMs, effects)
    }

    for (const [to, notices] of wanted) {
      const trees = [...new Set(notices.map(({ tree }) => tree))]
      effects.push({ kind: 'graft', from: this.#self, to, trees, ids: notices.map(({ id }) => id) })
    }
  }

  /** Makes the link to the sender eager in the given trees, and sends it the requested payloads that are still kept. */
  #onGraft({ from: to, trees, ids }: Message<P, T, 'graft'>, effects: Effects<P, T>): void {
    for (const tree of trees) this.#mark(tree, to, 'eager')
    for (const id of ids) {
      const kept = this.#payloads.get(id)
      if (kept)
        effects.push({ kind: 'gossip', from: this.#self, to, notice: kept.notice, payload: kept.payload })
    }
  }

  /**
   * Adds a neighbour. Unlike in the paper, the node also announces recent payloads to it, because the peer
   * may have been disconnected while they were broadcast.
   */
  #onUp(peer: P, effects: Effects<P, T>): void {
    this.#neighbours.set(peer, [])
    for (const { notice, atMs } of this.#payloads.values())
      if (this.#nowMs - atMs < this.#options.recentMs) this.#announce(peer, notice, effects)
  }

  /**
   * Removes a neighbour. Unlike in the paper, the node immediately grafts all other neighbours in the trees
   * in which it has lost its parent. The next payload then arrives several times, instead of late after a
   * graft timer.
   */
  #onDown(peer: P, effects: Effects<P, T>): void {
    const trees: string[] = []
    for (const [name, tree] of this.#trees) {
      tree.lazy = tree.lazy.filter((other) => other !== peer)
      if (tree.parent === peer) trees.push(name)
    }
    for (const { announcers } of this.#missing.values()) announcers.delete(peer)
    this.#neighbours.delete(peer)

    if (trees.length === 0) return
    for (const to of this.#neighbours.keys())
      effects.push({ kind: 'graft', from: this.#self, to, trees, ids: [] })
  }

  /** Queues a notice for a neighbour. The batch is sent when it is full, or after `batchMs`. */
  #announce(peer: P, notice: Notice, effects: Effects<P, T>): void {
    const batch = this.#neighbours.get(peer)
    batch?.push(notice)
    if (batch?.length === this.#options.batchMax) this.#flush(peer, effects)
    else this.#wakeAt(this.#nowMs + this.#options.batchMs, effects)
  }

  #flush(to: P, effects: Effects<P, T>): void {
    const notices = this.#neighbours.get(to) ?? []
    if (notices.length > 0) effects.push({ kind: 'ihave', from: this.#self, to, notices: notices.splice(0) })
  }

  #prune(tree: string, to: P, effects: Effects<P, T>): void {
    effects.push({ kind: 'prune', from: this.#self, to, tree })
  }

  /** Makes the link to a neighbour eager or lazy in one tree. */
  #mark(tree: string, peer: P, as: 'eager' | 'lazy'): void {
    const lazy = this.lazyIn(tree)
    const current = lazy.includes(peer) ? 'lazy' : 'eager'
    if (current === as || !this.#neighbours.has(peer)) return

    this.#use(tree).lazy = as === 'lazy' ? lazy.concat([peer]) : lazy.filter((other) => other !== peer)
  }

  /** Returns a tree, which it creates if necessary, and marks it as the most recently used. */
  #use(name: string): Tree<P> {
    const tree = this.#trees.get(name) ?? { lazy: [], parent: undefined }
    this.#trees.delete(name)
    this.#trees.set(name, tree)
    dropOldest(this.#trees, this.#options.treesMax)
    return tree
  }

  /** Requests a `woken` event at `atMs`, unless an earlier one is already scheduled. */
  #wakeAt(atMs: number, effects: Effects<P, T>): void {
    if (atMs >= this.#wakeMs) return
    this.#wakeMs = atMs
    effects.push({ kind: 'wake', atMs })
  }
}

function dropOldest(table: Set<string> | Map<string, unknown>, sizeMax: number): void {
  if (table.size > sizeMax) table.delete(table.keys().next().value as string)
}
