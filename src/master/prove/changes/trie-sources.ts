/**
 * The change sources that compare a block's tries with its parent's (diff-states.ts). They differ in how they fetch
 * trie nodes: `walk` by path from the node's P2P port, and `hints` as the proofs of keys that the node suggests.
 * Neither needs the chain's rules.
 */
import { type AccountDiff, deltaFromDiffs } from '#ethereum/chain/delta/state-diff.ts'
import { anySignal, orAborted } from '#base/lib/abort.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { ClientPeer, type ClientPeerOptions } from '#master/client/client-peer.ts'
import { type BlockWithParent, type ChangeSource, unavailableFor } from './change-source.ts'
import { createNodeCache, diffStates, incomplete, type NodeSource } from './diff-states.ts'
import { HintedNodes, KnownKeys } from './hinted-nodes.ts'
import { snapNodes } from './snap-nodes.ts'
import { TimeSlices } from './time-slices.ts'

/**
 * The time that one source gets to prove one block. The timer restarts while trie nodes keep arriving,
 * because a large block could otherwise never be proven.
 */
const TIMEOUT_MS = 60_000

export interface TrieSourceDeps {
  readonly clock: Clock
  readonly log: Logger
  /** How to reach the node's P2P port. Without it, only JSON-RPC is used. */
  readonly peer?: ClientPeerOptions | undefined
  /**
   * A P2P connection to the node to use instead of a new one, because a node accepts only one from each peer.
   */
  readonly sharedPeer?: ClientPeer
}

/** What a source has at hand to derive one block's changes. */
interface Attempt {
  readonly block: BlockWithParent
  readonly overSnap: NodeSource
  readonly slices: TimeSlices
  /** Compares the block's tries with its parent's, on trie nodes from `source`. */
  diff(source: NodeSource): Promise<readonly AccountDiff[]>
}

/**
 * Creates the sources `hints` and `walk`, which share a cache of trie nodes and a connection to the node's P2P
 * port. They never report a gap, because snap/1 does not say why it returns nothing.
 *
 * @param lifetime closes that connection
 */
export function createTrieSources(
  client: ExecutionClient,
  deps: TrieSourceDeps,
  lifetime: AbortSignal,
): { readonly hints: ChangeSource; readonly walk: ChangeSource } {
  const { clock } = deps
  const peer = deps.sharedPeer ?? new ClientPeer(client, deps, lifetime)
  const cache = createNodeCache()
  const known = new KnownKeys()

  const sourceOf = (
    name: 'walk' | 'hints',
    derive: (attempt: Attempt) => Promise<readonly AccountDiff[]>,
  ): ChangeSource => ({
    name,
    async fetch(block, cancelled) {
      const ended = new AbortController()
      const signal = anySignal(cancelled, ended.signal)

      const onTimeout = () => ended.abort(incomplete(`the trie nodes did not arrive within ${TIMEOUT_MS} ms`))
      let timer = clock.after(TIMEOUT_MS, onTimeout)
      const onProgress = () => {
        timer.cancel()
        if (!signal.aborted) timer = clock.after(TIMEOUT_MS, onTimeout)
      }

      try {
        const roots = { before: block.parent.stateRoot, after: block.header.stateRoot }
        const slices = new TimeSlices(clock, signal)
        const overSnap = snapNodes((what, fields) => peer.request(block.parent, what, fields), roots, signal)
        const diff = (source: NodeSource) => diffStates(roots, { source, cache, slices, onProgress })
        const accounts = await orAborted(derive({ block, overSnap, slices, diff }), signal)
        if (accounts === undefined) throw signal.reason
        return deltaFromDiffs(accounts)
      } catch (error) {
        if (cancelled.aborted) throw error
        return unavailableFor(error)
      } finally {
        timer.cancel()
        ended.abort()
      }
    },
  })

  return {
    hints: sourceOf('hints', async ({ block, overSnap, slices, diff }) => {
      const hinted = new HintedNodes(block, { client, known, fallback: overSnap, slices })
      return hinted.withPlainKeys(await diff(hinted))
    }),
    walk: sourceOf('walk', ({ overSnap, diff }) => diff(overSnap)),
  }
}
