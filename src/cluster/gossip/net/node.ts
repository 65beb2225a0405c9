/**
 * Combines two gossip protocols into the state machine of one member. HyParView chooses the member's
 * neighbours, and Plumtree broadcasts over the connections to them. In this file, as in both protocols,
 * "node" means that member.
 */
import type { PeerEffect, PeerEvent, PeerMessage } from '#cluster/gossip/hyparview/messages.ts'
import type { PeerSets } from '#cluster/gossip/hyparview/peer-sets.ts'
import type { TreeEffect, TreeEvent, TreeMessage } from '#cluster/gossip/plumtree/messages.ts'
import type { Trees } from '#cluster/gossip/plumtree/trees.ts'

export interface GossipNode<P, T> {
  readonly peers: PeerSets<P>
  readonly trees: Trees<P, T>
}

export type NodeMessage<P, T> = PeerMessage<P> | TreeMessage<P, T>
export type NodeEvent<P, T> = PeerEvent<P> | Exclude<TreeEvent<P, T>, { readonly peer: P }>
export type NodeEffect<P, T> = PeerEffect<P> | TreeEffect<P, T>

/**
 * Passes an event to the protocol that handles it, forwards neighbour changes to Plumtree, and returns the
 * effects.
 */
export function stepNode<P, T>(
  { peers, trees }: GossipNode<P, T>,
  event: NodeEvent<P, T>,
  nowMs: number,
): NodeEffect<P, T>[] {
  const effects: NodeEffect<P, T>[] = []

  switch (event.kind) {
    case 'broadcast':
    case 'gossip':
    case 'ihave':
    case 'graft':
    case 'prune':
    case 'woken':
      trees.step(event, nowMs, effects)
      return effects
    default:
      peers.step(event, effects)
      for (const effect of effects)
        if (effect.kind === 'neighbourUp' || effect.kind === 'neighbourDown')
          trees.step(effect, nowMs, effects)
      return effects
  }
}
