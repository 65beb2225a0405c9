/** The provers that take a block's state changes from the node, one for each change source. */
import type { Source as FrameSource } from '#ethereum/chain/block/frame.ts'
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
import type { ProvenBlock } from '#master/execute/messages.ts'
import type { ChangeSource } from './changes/change-source.ts'
import { type ClaimSourceDeps, createClaimSources } from './changes/claim-sources.ts'
import { createTrieSources, type TrieSourceDeps } from './changes/trie-sources.ts'
import { attemptOf, droppedBlock, type Prover, PRUNED, unavailable } from './prover.ts'

export interface ChangeSourceDeps extends ClaimSourceDeps, TrieSourceDeps {
  readonly profile: Pick<ProfileTracker, 'now'>
}

/**
 * Creates the provers in the order of preference. The first two need no P2P connection. The walk comes
 * before the hints because the node executes nothing for it, and because it misses no key.
 * docs/reference/benchmarks.md has the cost of each.
 *
 * @param signal closes the connection to the node's P2P port
 */
export function changeProvers(
  client: ExecutionClient,
  deps: ChangeSourceDeps,
  signal: AbortSignal,
): readonly Prover[] {
  const probing = withProofProbe(client, deps)
  const { bal, outcome } = createClaimSources(probing, deps)
  const { walk, hints } = createTrieSources(probing, deps, signal)
  return [bal, outcome, walk, hints].map((source) => proverOf(source, signal))
}

function proverOf(source: ChangeSource, signal: AbortSignal): Prover {
  return {
    source: source.name,
    basis: 'changes',
    async fetch(_, contents) {
      assert(contents !== undefined, 'changes are fetched for a block whose contents are proven')
      const { frame, parent } = contents
      const { block } = frame
      try {
        const found = await source.fetch({ header: block.header, parent, body: block }, signal)
        if (found === 'gap') return PRUNED
        if ('unavailable' in found) return unavailable(found.unavailable)
        // Replicas would reject the frame, and no master could replace it.
        const { length } = encodeDelta(found.delta)
        if (length <= SECTION_BYTES_MAX) return { block, proven: { ...frame, ...found, source: source.name } }
        return unavailable(
          `the block's changes have ${length} bytes, but a frame holds ${SECTION_BYTES_MAX}: continue after it with a new feed`,
        )
      } catch (error) {
        // A lost connection says nothing about a source.
        if (signal.aborted || faultCode(error) === 'master/client-lost') throw error
        return unavailable(faultCode(error) === 'master/client-busy' ? (error as Fault) : messageOf(error))
      }
    },
    prove: async ({ proven }, executor) => attemptOf(await executor.request('accept', proven as ProvenBlock)),
  }
}

/** Where the profile has no proofs, makes concurrent calls of `eth_getProof` wait for the first, and share its error. */
function withProofProbe(client: ExecutionClient, { profile }: ChangeSourceDeps): ExecutionClient {
  let first: Promise<unknown> | undefined
  return {
    ...client,
    call(method, params) {
      const send = () => client.call(method, params)
      if (method !== 'eth_getProof' || profile.now().stateproofs.kind !== 'refused') return send()
      if (first !== undefined) return first.then(send)
      first = send()
      first.catch(() => (first = undefined))
      return first
    },
  }
}

export interface ProbedSources {
  readonly proving: readonly FrameSource[]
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
  const [proving, failures]: [FrameSource[], ProofFailure[]] = [[], []]
  const done = new AbortController()
  let isStateUnchanged = false
  try {
    const opaque = await fetchBlockWithoutRules(client, head.hash, { ...deps, profile: deps.profile.now() })
    const parent = opaque && (await fetchHeader(client, opaque.frame.block.header.parentHash))
    if (opaque === undefined || parent === undefined) throw droppedBlock(head.number)
    isStateUnchanged = equalBytes(opaque.frame.block.header.stateRoot, parent.stateRoot)
    for (const { source, fetch } of changeProvers(client, deps, done.signal)) {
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
