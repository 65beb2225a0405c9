/**
 * Builds an overlay as the HyParView paper does: nodes join one at a time through the first node, and then
 * run membership cycles.
 */
import type { Prng } from '#base/lib/prng.ts'
import {
  PEER_OPTIONS,
  type PeerEffect,
  type PeerEvent,
  type PeerOptions,
} from '#cluster/gossip/hyparview/messages.ts'
import { PeerSets } from '#cluster/gossip/hyparview/peer-sets.ts'

/** Number of nodes that run their cycle in one batch, which lets the CPU overlap their cache misses. */
const BATCH_SIZE = 32
const CYCLE = { kind: 'cycle' } as const
const CONTACT = { kind: 'contactFound', peer: 0 } as const

/**
 * Builds an overlay of `count` nodes, each identified by its index. Messages are delivered instantly and
 * never lost.
 */
export function grow(count: number, prng: Prng, cycles = 50): PeerSets<number>[] {
  const nodes = Array.from({ length: count }, (_, self) => new PeerSets(self, PEER_OPTIONS, prng))
  const settle = (some: readonly PeerSets<number>[], event: PeerEvent<number>): void => {
    const effects: PeerEffect<number>[] = []
    for (const node of some) node.step(event, effects)
    for (let i = 0; i < effects.length; i++) {
      const effect = effects[i] as PeerEffect<number>
      if ('to' in effect) nodes[effect.to]?.step(effect, effects)
    }
  }
  for (const node of nodes) settle([node], CONTACT)
  for (let cycle = 0; cycle < cycles; cycle++)
    for (let i = 0; i < count; i += BATCH_SIZE) settle(nodes.slice(i, i + BATCH_SIZE), CYCLE)
  return nodes
}

/** Creates a node with the given active and passive views. */
export function nodeWith(
  self: number,
  {
    active,
    passive = [],
    options = PEER_OPTIONS,
  }: {
    readonly active: readonly number[]
    readonly passive?: readonly number[]
    readonly options?: PeerOptions
  },
  prng: Prng,
): PeerSets<number> {
  const node = new PeerSets(self, options, prng)
  for (const from of active) node.step({ kind: 'accept', from, to: self }, [])
  node.step(
    { kind: 'shuffleReply', from: self, to: self, sample: { peers: passive, ages: passive.map(() => 0) } },
    [],
  )
  return node
}
