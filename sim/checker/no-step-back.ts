/**
 * Checker for P3 and P5 under power cuts, after which the feed reuses positions. It compares with the chain itself:
 * - no gateway serves a lower head, safe or finalized block than an earlier response had, unless a node's
 *   chain has left that block;
 * - no master deletes its local store.
 */
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { describe } from '#sim/client/consensus.ts'
import { isOnChain } from '#sim/expected/decisions.ts'
import type { Checker, CheckerDeps } from './checker.ts'
import { blockIn } from './one-head.ts'

const TAGS = ['head', 'safe', 'finalized'] as const

export function createNoStepBackChecker({ world, consensus, cluster }: CheckerDeps): Checker {
  const tracks = TAGS.map((tag) => ({
    tag,
    tips: cluster.clients.map((_, node) => consensus.view(node)[tag]),
    left: new Set<BuiltBlock>(),
    /** When each block was first received. */
    served: new Map<BuiltBlock, number>(),
  }))
  consensus.onUpdate((node) => {
    const view = consensus.view(node)
    for (const track of tracks) {
      const last = track.tips[node] as BuiltBlock
      const tip = view[track.tag]
      // A safe block that a reorg removes gives way to the finalized one, until a master has polled the next.
      const isVoid = track.tag === 'safe' && !isOnChain(view.head, last)
      for (
        let block: BuiltBlock | undefined = last;
        block && (isVoid || !isOnChain(tip, block));
        block = block.parent
      )
        track.left.add(block)
      track.tips[node] = tip
    }
  })
  for (const { local, process } of cluster.masters)
    if (local) local.onRemove = () => world.violate('P5', `${process.name} deleted its local store`)
  return {
    onResponse(response) {
      const { user, sentMs, receivedMs } = response.exchange
      for (const { tag, left, served } of tracks) {
        const named =
          tag === 'head'
            ? response.block
            : blockIn(response, (query) => query.kind === 'blockTag' && query.tag === tag)
        const block = named && consensus.block(named.hash)
        if (block === undefined) continue
        for (const [earlier, atMs] of served)
          if (atMs < sentMs && earlier.number > block.number && !left.has(earlier))
            world.violate('P3', `${user} was served ${tag} ${describe(block)} after ${describe(earlier)}`)
        if (!served.has(block)) served.set(block, receivedMs)
      }
    },
  }
}
