/**
 * Mass failure study: kills many nodes at once, and measures how many survivors a broadcast reaches, both
 * immediately and after repair cycles.
 */
import type { Prng } from '#base/lib/prng.ts'
import type { PeerSets } from '#cluster/gossip/hyparview/peer-sets.ts'
import { nodeWith } from './grow.ts'
import { World } from './world.ts'

/**
 * How a node detects a failed peer: the connection breaks at once, a send fails, or either a send or a
 * keep-alive fails.
 */
export const DETECTORS = ['break', 'send', 'keep-alive'] as const

export interface Crash {
  readonly share: number
  readonly detector: (typeof DETECTORS)[number]
  /** If true, an isolated node rejoins through a live contact node. */
  readonly rejoins: boolean
}

const KEEP_ALIVE_MS = 200

/**
 * Returns the fraction of survivors reached by three broadcasts: one at the moment of the crash, over the
 * tree built before it, and one after each of two repair cycles. Does not modify `grown`.
 */
export function crash(
  grown: readonly PeerSets<number>[],
  { share, detector, rejoins }: Crash,
  prng: Prng,
): number[] {
  const order = grown.map((_, node) => ({ node, rank: prng.unit() })).sort((a, b) => a.rank - b.rank)
  const survivors = order.map(({ node }) => node)
  const victims = survivors.splice(0, Math.round(share * grown.length))
  const origin = prng.pick(survivors)
  const contact = prng.pick(survivors)
  const copies = grown.map((node, self) => nodeWith(self, node, prng))
  const world = new World(copies, prng, rejoins ? { contact: () => contact } : {})
  world.broadcast(origin).runUntilIdle()
  world.kill(victims, detector === 'break' ? 'breakingLinks' : 'silently')
  if (detector === 'keep-alive')
    for (const node of survivors) world.after(prng.between(1, KEEP_ALIVE_MS), node, { kind: 'probe' })
  return [0, 1, 2].map((cycle) => {
    if (cycle > 0) world.triggerAll('cycle').runUntilIdle()
    return world.broadcast(origin).runUntilIdle().reached.size / survivors.length
  })
}
