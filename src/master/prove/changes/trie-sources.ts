/**
 * The change sources that compare a block's tries with its parent's (diff-states.ts). They differ in how they fetch
 * trie nodes: `walk` by path from the node's P2P port, and `hints` as the proofs of keys that the node suggests.
 * Neither needs the chain's rules.
 */
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { deltaFromDiffs } from '#ethereum/chain/delta/state-diff.ts'
import { anySignal, orAborted } from '#base/lib/abort.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { inlineWorkers, type TaskContext, type Workers } from '#base/io/workers.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { ClientPeer, type ClientPeerOptions } from '#master/client/client-peer.ts'
import {
  type BlockWithParent,
  type ChangeSource,
  type ProvenChanges,
  unavailableFor,
} from './change-source.ts'
import { createNodeCache, diffStates, incomplete } from './diff-states.ts'
import { HintedNodes, KnownKeys } from './hinted-nodes.ts'
import { createNodeHost, hostedClients, type NodeHost } from './node-host.ts'
import { createWalkTasks, diffDepsOf, type PeerHost, walkTries } from './walk-tries.ts'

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
  readonly workers?: Workers<ReturnType<typeof createTrieTasks>> | undefined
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
): Readonly<Record<'hints' | 'walk', ChangeSource<never>>> {
  const { clock, workers = inlineWorkers(createTrieTasks(clock)) } = deps
  const peer = deps.sharedPeer ?? new ClientPeer(client, deps, lifetime)
  const nodeHost = createNodeHost({ client }, () => workers.useThreads())

  const sourceOf = (
    name: 'walk' | 'hints',
    derive: (
      block: BlockWithParent,
      attempt: { readonly host: PeerHost; readonly signal: AbortSignal },
    ) => Promise<ProvenChanges>,
  ): ChangeSource<never> => ({
    name,
    async fetch(block, cancelled) {
      const ended = new AbortController()
      const signal = anySignal(cancelled, ended.signal)

      const onTimeout = () => ended.abort(incomplete(`the trie nodes did not arrive within ${TIMEOUT_MS} ms`))
      let timer = clock.after(TIMEOUT_MS, onTimeout)
      const host: PeerHost = {
        snap: async ({ what, fields }) =>
          encodeRlp(await peer.request(block.parent, what, decodeRlp(fields) as readonly RlpItem[])),
        progress() {
          workers.useThreads()
          timer.cancel()
          if (!signal.aborted) timer = clock.after(TIMEOUT_MS, onTimeout)
        },
      }

      try {
        const changes = await orAborted(derive(block, { host, signal }), signal)
        if (changes === undefined) throw signal.reason
        return changes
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
    // Keep `hints` on one worker, which remembers the keys of recent blocks.
    hints: sourceOf('hints', (block, { host, signal }) =>
      workers.run('compareByHints', block, { lane: 0, host: { ...nodeHost, ...host }, signal }),
    ),
    walk: sourceOf('walk', (block, attempt) => walkTries(rootsOf(block), { ...attempt, workers })),
  }
}

/** Creates the tasks of both sources for one worker. @param workers how many share the memory for caches */
export function createTrieTasks(clock: Clock, workers = 1) {
  const cache = createNodeCache(workers)
  const known = new KnownKeys()

  return {
    ...createWalkTasks({ clock, cache }),

    async compareByHints(
      block: BlockWithParent,
      context: TaskContext<PeerHost & NodeHost>,
    ): Promise<ProvenChanges> {
      const roots = rootsOf(block)
      const deps = diffDepsOf(roots, context, clock)
      const { client } = hostedClients(context, { hasEngine: false })

      const source = new HintedNodes(block, { client, known, fallback: deps.source, slices: deps.slices })
      return deltaFromDiffs(await source.withPlainKeys(await diffStates(roots, { ...deps, source, cache })))
    },
  }
}

function rootsOf({ parent, header }: BlockWithParent) {
  return { before: parent.stateRoot, after: header.stateRoot }
}
