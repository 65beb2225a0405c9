/**
 * Discrete-event simulator for a gossip network, running the production HyParView and Plumtree state machines
 * in virtual time. Shared by the studies, the tests and the playground.
 */
import { assert } from '#base/lib/assert.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { PeerSets } from '#cluster/gossip/hyparview/peer-sets.ts'
import { TREE_OPTIONS, type TreeOptions } from '#cluster/gossip/plumtree/messages.ts'
import { Trees } from '#cluster/gossip/plumtree/trees.ts'
import { type NodeEvent, type NodeMessage, type GossipNode, stepNode } from '#cluster/gossip/net/node.ts'
import type { Graph } from './graph.ts'

const RUN_TIME_MAX_MS = 600_000

export type Message = NodeMessage<number, number>
export type Event = NodeEvent<number, number>

export interface WorldOptions {
  readonly trees?: Partial<TreeOptions>
  /** Returns a message's delay in whole milliseconds (at least 1, the default), or undefined to drop it. */
  readonly delayMs?: (message: Message) => number | undefined
  /** Returns a live contact node for an isolated node. If omitted, nodes do not rejoin. */
  readonly contact?: () => number
}

/** Counters since the start of the last broadcast. */
export interface Counts {
  readonly reached: Set<number>
  /** Last delivery hop (LDH): the round of the last delivery. */
  lastHop: number
  readonly sent: Partial<Record<Message['kind'], number>>
}

export class World {
  readonly nodes: GossipNode<number, number>[] = []
  readonly dead = new Set<number>()
  counts: Counts = { reached: new Set(), lastHop: 0, sent: {} }
  nowMs = 0
  readonly #options: WorldOptions
  readonly #treeOptions: TreeOptions
  readonly #prng: Prng
  readonly #due = new Map<number, { readonly node: number; readonly event: Event }[]>()
  #broadcasts = 0

  constructor(nodes: readonly PeerSets<number>[], prng: Prng, options: WorldOptions = {}) {
    this.#options = options
    this.#treeOptions = { ...TREE_OPTIONS, ...options.trees }
    this.#prng = prng
    for (const peers of nodes) this.add(peers)
  }

  /** Adds a node. Its ID must be the next free index. */
  add(peers: PeerSets<number>): void {
    const trees = new Trees<number, number>(this.nodes.length, this.#treeOptions, this.#prng)
    for (const peer of peers.active) trees.step({ kind: 'neighbourUp', peer }, this.nowMs, [])
    this.nodes.push({ peers, trees })
  }

  liveNodes(): number[] {
    return [...this.nodes.keys()].filter((node) => !this.dead.has(node))
  }

  graph(): Graph {
    return this.nodes.map(({ peers }, node) => (this.dead.has(node) ? [] : peers.active))
  }

  /** Kills nodes. With `silently`, a neighbour detects the failure only when it sends to the dead node. */
  kill(nodes: readonly number[], how: 'breakingLinks' | 'silently'): void {
    for (const peer of nodes) {
      this.dead.add(peer)
      if (how === 'silently') continue
      for (const node of this.nodes[peer]?.peers.active ?? []) this.after(1, node, { kind: 'peerLost', peer })
    }
  }

  broadcast(origin: number): this {
    this.counts = { reached: new Set(), lastHop: 0, sent: {} }
    const payload = ++this.#broadcasts
    return this.after(1, origin, { kind: 'broadcast', id: `${origin}/${payload}`, payload })
  }

  triggerAll(kind: 'cycle' | 'probe'): this {
    for (const node of this.liveNodes()) this.after(1, node, { kind })
    return this
  }

  after(delayMs: number, node: number, event: Event): this {
    const due = this.#due.get(this.nowMs + delayMs)
    if (due === undefined) this.#due.set(this.nowMs + delayMs, [{ node, event }])
    else due.push({ node, event })
    return this
  }

  /** Runs until no event is pending, and returns the counters. */
  runUntilIdle(): Counts {
    const untilMs = this.nowMs + RUN_TIME_MAX_MS
    while (this.advance()) assert(this.nowMs < untilMs, 'the gossip network must become idle')
    return this.counts
  }

  /** Advances to the next due time and runs its events. Returns false if no event is pending. */
  advance(): boolean {
    if (this.#due.size === 0) return false
    this.nowMs = Math.min(...this.#due.keys())
    for (const { node, event } of this.#due.get(this.nowMs) ?? []) {
      if (!this.dead.has(node)) this.#step(node, event)
      else if ('from' in event) this.after(1, event.from, { kind: 'peerLost', peer: node })
    }
    return this.#due.delete(this.nowMs)
  }

  #step(node: number, event: Event): void {
    const { contact, delayMs } = this.#options
    const { counts } = this
    for (const effect of stepNode(this.nodes[node] as GossipNode<number, number>, event, this.nowMs)) {
      if ('to' in effect) {
        counts.sent[effect.kind] = (counts.sent[effect.kind] ?? 0) + 1
        const delay = delayMs === undefined ? 1 : delayMs(effect)
        if (delay !== undefined) this.after(delay, effect.to, effect)
      } else if (effect.kind === 'wake') this.after(effect.atMs - this.nowMs, node, { kind: 'woken' })
      else if (effect.kind === 'findContact' && contact)
        this.after(1, node, { kind: 'contactFound', peer: contact() })
      else if (effect.kind === 'deliver' && effect.payload === this.#broadcasts) {
        counts.reached.add(node)
        counts.lastHop = Math.max(counts.lastHop, effect.round)
      }
    }
  }
}
