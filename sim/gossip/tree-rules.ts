/**
 * Compares strategies for sharing broadcast trees between origins, measured on the same overlay
 * (README.md).
 */
import type { Prng } from '#base/lib/prng.ts'
import type { PeerSets } from '#cluster/gossip/hyparview/peer-sets.ts'
import type { TreeOptions } from '#cluster/gossip/plumtree/messages.ts'
import { mean } from './graph.ts'
import { World } from './world.ts'

/** Number of warm-up broadcasts from each origin before the measured round. */
const WARM_UP_ROUNDS = 3

export const TREE_RULES = {
  flood: { treesMax: 0 },
  'one shared tree': { rule: () => '' },
  'hashed into 8 trees': { rule: (self, came) => came ?? String(Number(self) % 8) },
  // The key is the last three nodes through which the payload arrived, followed by the sender.
  'last three nodes': { rule: (self, came) => [...(came?.split(' ').slice(-3) ?? []), self].join(' ') },
  'per origin': {},
  'per origin, 16 kept': { treesMax: 16 },
} satisfies Record<string, Partial<TreeOptions>>

/**
 * Measures one strategy, and returns means per broadcast. `redundancy` (RMR) is the number of payloads per
 * receiver minus one. `trees` is the number of trees per node.
 */
export function measureRule(
  grown: readonly PeerSets<number>[],
  { rule, origins }: { readonly rule: Partial<TreeOptions>; readonly origins: readonly number[] },
  prng: Prng,
): Record<'lastHop' | 'redundancy' | 'grafts' | 'trees', number> {
  const world = new World(grown, prng, { trees: { payloadsMax: 1, idsMax: 2, ...rule } })
  const round = () => origins.map((origin) => world.broadcast(origin).runUntilIdle())
  for (let i = 0; i < WARM_UP_ROUNDS; i++) round()
  const all = round()
  return {
    lastHop: mean(all.map(({ lastHop }) => lastHop)),
    redundancy: mean(all.map(({ sent, reached }) => (sent.gossip ?? 0) / (reached.size - 1) - 1)),
    grafts: mean(all.map(({ sent }) => sent.graft ?? 0)),
    trees: mean(world.nodes.map(({ trees }) => trees.sizes().trees)),
  }
}
