/**
 * The provers that take a block's state changes from the node, one for each change source. A *prover* is one
 * way of turning a block into a verified frame.
 *
 * Some sources return *claims*: changes that the node lists, and that must still be proven against the state
 * root. That happens on the *local trie*, which is that of the master's local store, or else on trie nodes
 * from the node.
 */
import { envelopeType } from '#ethereum/chain/block/envelope.ts'
import type { FlatBlock } from '#ethereum/chain/block/flat-block.ts'
import { systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'
import { itemsOf } from '#base/lib/byte-list.ts'
import { encodeDelta } from '#cluster/feed/codec/delta-section.ts'
import { SECTION_BYTES_MAX } from '#cluster/feed/codec/section.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import { type Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHeader, fetchRef } from '#master/client/fetch.ts'
import { fetchBlockWithoutRules } from '#master/client/fetch-without-rules.ts'
import type { ProofFailure } from '#master/profile/remedies.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import { assert } from '#base/lib/assert.ts'
import type { ClaimedBlock, ProvenBlock } from '#master/execute/messages.ts'
import type { BlockWorkers } from './block-tasks.ts'
import {
  type BlockWithParent,
  type ChangeSource,
  FRAME_SOURCES,
  type ProvenChanges,
  type Unavailable,
} from './changes/change-source.ts'
import type { ClaimSourceDeps } from './changes/claim-sources.ts'
import { claimSourcesOnWorkers } from './changes/claim-tasks.ts'
import { createTrieSources, type TrieSourceDeps } from './changes/trie-sources.ts'
import type { LocalStore } from './local-store.ts'
import {
  attemptOf,
  droppedBlock,
  type Failure,
  type Prover,
  type ProverName,
  PRUNED,
  unavailable,
} from './prover.ts'

export interface ChangeSourceDeps extends ClaimSourceDeps, TrieSourceDeps {
  readonly profile: Pick<ProfileTracker, 'now'>
  readonly store?: Pick<LocalStore, 'phase' | 'reportObstacle'> | undefined
  /** Without them, all work is done on this thread. */
  readonly workers?: BlockWorkers | undefined
}

/**
 * Creates the provers in the order of preference. The first four need no P2P connection, and each costs the
 * node more than the one before. The last two compare the block's trie with its parent's. `walk` reads the
 * trie nodes over P2P, and comes first, because the node executes nothing for it and it cannot miss a key.
 * `hints` reads them as proofs of the keys in a trace. docs/reference/benchmarks.md has the cost of each.
 *
 * @param signal closes the connection to the node's P2P port
 */
export function changeProvers(
  client: ExecutionClient,
  deps: ChangeSourceDeps,
  signal: AbortSignal,
): readonly Prover[] {
  const probing = withProofProbe(client, deps)
  const hasTrie = (): boolean => deps.store?.phase() === 'ready'
  const listing = claimSourcesOnWorkers(probing, { ...deps, hasTrie })
  const { walk, hints } = createTrieSources(probing, deps, signal)
  return [...listing, walk, hints].map((source) => proverOf(source, deps, signal))
}

/** Adapts a change source to the interface of a prover. */
function proverOf(
  source: ChangeSource<Uint8Array>,
  { store }: ChangeSourceDeps,
  signal: AbortSignal,
): Prover {
  /**
   * Converts an error into a failure. A lost connection is rethrown, because it is not the fault of this
   * source.
   */
  const toFailure = (error: unknown): Failure => {
    if (signal.aborted || faultCode(error) === 'master/client-lost') throw error
    return unavailable(faultCode(error) === 'master/client-busy' ? (error as Fault) : messageOf(error))
  }

  return {
    source: source.name,
    basis: 'changes',
    isFree: source.isFree,
    isOffered: () => source.isOffered?.() !== false,

    async fetch(_, contents) {
      assert(contents !== undefined, 'changes are fetched for a block whose contents are proven')
      const { block, parent } = contents
      const frame = { block, source: FRAME_SOURCES[source.name] }

      const fetching = source.fetch({ header: block.header, parent, body: bodyOf(block) }, signal)
      const found = await fetching.catch(toFailure)
      if (found === 'gap') return PRUNED
      if ('kind' in found) return found

      // Pass claims on unproven. `prove` checks them on the local trie once the block's parent has been
      // proven.
      if ('claims' in found) {
        const proveAtNode = () =>
          found.proveAtNode().then((changes) => withChanges(frame, changes), toFailure)
        return { block, claimed: { block: { ...frame, claims: found.claims }, proveAtNode } }
      }

      const proven = withChanges(frame, found)
      return 'kind' in proven ? proven : { block, proven }
    },

    async prove({ proven, claimed }, executor) {
      if (claimed === undefined) return attemptOf(await executor.request('accept', proven as ProvenBlock))

      // Try the local trie. The result is a `frame`, a `rejection` of the claims, or an `obstacle` that keeps
      // the local store from being used.
      const local = await executor.request('proveClaims', claimed.block)
      if ('frame' in local) return attemptOf(local)
      if ('obstacle' in local) store?.reportObstacle(local)

      // Prove the claims on the node's trie instead. If that succeeds where the local trie rejected them, the
      // local trie is wrong.
      const atNode = await claimed.proveAtNode()
      if ('kind' in atNode) return atNode

      const reason = `the proven changes of block ${atNode.block.header.number} fail on its trie`
      if ('rejection' in local) store?.reportObstacle({ obstacle: 'damaged', reason })
      return attemptOf(await executor.request('accept', atNode))
    },
  }
}

/** Returns what sources read of a body. */
function bodyOf({ ommers, withdrawals, transactions }: FlatBlock): BlockWithParent['body'] {
  const wanted = itemsOf(transactions).filter(
    (raw, i) => i === 0 || systemTypeOf(envelopeType(raw)) !== undefined,
  )
  // Copy them, because sending a view to a worker would send all transactions.
  const copies = wanted.map((raw) => ({ type: envelopeType(raw), raw: raw.slice() }))
  return { ommers, ...(withdrawals && { withdrawals }), transactions: copies }
}

/**
 * Adds the changes to a block. Returns a failure if they are too large for a frame, because replicas would
 * reject that frame and no other could replace it.
 */
function withChanges(
  frame: Omit<ClaimedBlock, 'claims'>,
  changes: ProvenChanges | Unavailable,
): ProvenBlock | Failure {
  if ('unavailable' in changes) {
    const { unavailable: reason, ...timeout } = changes
    return { ...unavailable(reason), ...timeout }
  }

  const { length } = encodeDelta(changes.delta)
  if (length <= SECTION_BYTES_MAX) return { ...frame, ...changes }
  return unavailable(
    `the block's changes have ${length} bytes, but a frame holds ${SECTION_BYTES_MAX}: continue after it with a new feed`,
  )
}

/**
 * Wraps a connection so that concurrent calls of `eth_getProof` wait for the first one, and share its error.
 * This applies only while the node's profile says that it refuses that method, and avoids a flood of calls
 * that would all be refused.
 */
function withProofProbe(client: ExecutionClient, { profile }: ChangeSourceDeps): ExecutionClient {
  let first: Promise<unknown> | undefined
  return {
    ...client,
    call(method, params, form) {
      const send = () => client.call(method, params, form)
      if (method !== 'eth_getProof' || profile.now().stateproofs.kind !== 'refused') return send()
      if (first !== undefined) return first.then(send)

      first = send()
      first.catch(() => (first = undefined))
      return first
    },
  }
}

/** The result of trying each change source on one block. */
export interface ProbedSources {
  /** The sources that have proven the block. */
  readonly proving: readonly ProverName[]
  readonly failures: readonly ProofFailure[]
  /** True if the block has its parent's state root. A source can then prove it without asking the node. */
  readonly isStateUnchanged: boolean
}

/**
 * Tries each change source on the node's latest block. Returns undefined at block 0, which changes nothing.
 *
 * @throws the errors of ExecutionClient.request that mean that the node is unreachable
 */
export async function probeChangeSources(
  client: ExecutionClient,
  deps: ChangeSourceDeps,
): Promise<ProbedSources | undefined> {
  const head = await fetchRef(client, 'latest')
  if (head === undefined || head.number === 0) return undefined

  const proving: ProverName[] = []
  const failures: ProofFailure[] = []
  const done = new AbortController()
  let isStateUnchanged = false

  try {
    const opaque = await fetchBlockWithoutRules(client, head.hash, { ...deps, profile: deps.profile.now() })
    const parent = opaque && (await fetchHeader(client, opaque.block.header.parentHash))
    if (opaque === undefined || parent === undefined) throw droppedBlock(head.number)
    isStateUnchanged = equalBytes(opaque.block.header.stateRoot, parent.stateRoot)

    // Leave out the source `notification`, because the node pushes a block's changes only once. Leave out the
    // local trie too, because only the node is being probed.
    const atNode = { ...deps, notifications: undefined, store: undefined }
    for (const { source, fetch, isOffered } of changeProvers(client, atNode, done.signal)) {
      if (isOffered?.() === false) continue
      const found = await fetch(head.hash, { ...opaque, parent })
      if (found && 'reason' in found) failures.push({ source, reason: found.reason })
      else proving.push(source)
    }
  } catch (error) {
    if (faultCode(error) !== 'master/client-error' && faultCode(error) !== 'master/client-bad-response')
      throw error
    failures.push({ source: 'block', reason: messageOf(error) })
  } finally {
    done.abort()
  }

  return { proving, failures, isStateUnchanged }
}
