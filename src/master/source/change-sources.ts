/**
 * Tries the change sources of a client in order, until one proves a block's changes. A source that keeps failing is
 * tried last, so that the one that works is not delayed, and regains its place when it is due for another attempt.
 */
import type { SenderlessBlock } from '#chain/block/block-rlp.ts'
import type { Source as FrameSource } from '#chain/block/frame.ts'
import { encodeDelta } from '#feed/codec/delta-section.ts'
import { SECTION_BYTES_MAX } from '#feed/codec/section.ts'
import { equalBytes } from '#lib/bytes.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHeader, fetchRef } from '#master/client/fetch.ts'
import { fetchBlockWithoutRules } from '#master/client/fetch-without-rules.ts'
import type { ProofFailure } from '#master/profile/remedies.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import { BlockBackoff } from './block-backoff.ts'
import type { BlockWithParent, ChangeSource, ProvenChanges } from './changes/change-source.ts'
import { type ClaimSourceDeps, createClaimSources } from './changes/claim-sources.ts'
import { createTrieSources, type TrieSourceDeps } from './changes/trie-sources.ts'
import { droppedBlock } from './raw-or-json.ts'

/** An attempt may cost a connection timeout, as with a peer port behind a firewall. */
const SKIPPED_BLOCKS_MAX = 1_024

export interface ChangeSourceDeps extends ClaimSourceDeps, TrieSourceDeps {
  readonly profile: Pick<ProfileTracker, 'now'>
}

export interface FoundChanges {
  /** Undefined if no source proves the block. */
  readonly changes?: ProvenChanges & { readonly source: FrameSource }
  /** The sources that were tried in vain. */
  readonly failures: readonly ProofFailure[]
}

/**
 * Creates a client's change sources in the order of preference. The first two need no P2P connection. The walk comes
 * before the hints because the client executes nothing for it, and because it misses no key. docs/reference/benchmarks.md has
 * the cost of each.
 *
 * @param signal closes the connection to the client's P2P port
 */
export function createChangeSources(
  client: ExecutionClient,
  deps: ChangeSourceDeps,
  signal: AbortSignal,
): readonly ChangeSource[] {
  const probing = withProofProbe(client, deps)
  const { bal, outcome } = createClaimSources(probing, deps)
  const { walk, hints } = createTrieSources(probing, deps, signal)
  return [bal, outcome, walk, hints]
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
  /** True if the block has its parent's state root. A source can then prove it without asking the client. */
  readonly isStateUnchanged: boolean
}

/**
 * Tries each change source on the client's latest block. Returns undefined at block 0, which changes nothing.
 *
 * @throws the errors of ExecutionClient.request that mean that the client is unreachable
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
    if (opaque === undefined) throw droppedBlock(head.number)
    const block = await withParent(client, opaque.frame.block)
    isStateUnchanged = equalBytes(block.header.stateRoot, block.parent.stateRoot)
    for (const source of createChangeSources(client, deps, done.signal)) {
      const found = await attempt(source, block, done.signal)
      if ('reason' in found) failures.push({ source: source.name, reason: found.reason })
      else proving.push(source.name)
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

export class ChangeSources {
  readonly #client: ExecutionClient
  readonly #sources: readonly { readonly source: ChangeSource; readonly backoff: BlockBackoff }[]

  /** @param sources in the order of preference */
  constructor(client: ExecutionClient, sources: readonly ChangeSource[]) {
    this.#client = client
    this.#sources = sources.map((source) => ({ source, backoff: new BlockBackoff(SKIPPED_BLOCKS_MAX) }))
  }

  /**
   * Fetches the proven changes of a block. Several blocks may be fetched at once.
   *
   * @throws the errors of `fetchHeader`, Fault master/client-lost, and master/client-busy unless another source works
   */
  async fetch(body: SenderlessBlock, signal: AbortSignal): Promise<FoundChanges> {
    const { header } = body
    const block = await withParent(this.#client, body)
    // No root covers this, and execution is not there to check it.
    if (header.number !== block.parent.number + 1)
      return { failures: [{ source: 'block', reason: `its parent has the number ${block.parent.number}` }] }
    const isDue = ({ backoff }: { readonly backoff: BlockBackoff }) => Number(backoff.isDue(header.number))
    const failures: ProofFailure[] = []
    let overload: unknown
    for (const { source, backoff } of this.#sources.toSorted((a, b) => isDue(b) - isDue(a))) {
      const found = await attempt(source, block, signal)
      if (!('reason' in found)) {
        backoff.succeeded()
        return { changes: { ...found, source: source.name }, failures }
      }
      backoff.failed(header.number)
      failures.push({ source: source.name, reason: found.reason })
      if (faultCode(found.error) === 'master/client-busy') overload = found.error
    }
    if (overload !== undefined) throw overload
    return { failures }
  }
}

async function withParent(client: ExecutionClient, body: SenderlessBlock): Promise<BlockWithParent> {
  const { header } = body
  const parent = await fetchHeader(client, header.parentHash)
  if (parent === undefined) throw droppedBlock(header.number - 1)
  return { header, parent, body }
}

/** Returns the changes, or the reason why this source has none. */
async function attempt(
  source: ChangeSource,
  block: BlockWithParent,
  signal: AbortSignal,
): Promise<ProvenChanges | { readonly reason: string; readonly error?: unknown }> {
  try {
    const found = await source.fetch(block, signal)
    if (found === 'gap') return { reason: 'the client has pruned the state' }
    if ('unavailable' in found) return { reason: found.unavailable }
    // Replicas would reject the frame, and no master could replace it.
    const { length } = encodeDelta(found.delta)
    if (length <= SECTION_BYTES_MAX) return found
    return {
      reason: `the block's changes have ${length} bytes, but a frame holds ${SECTION_BYTES_MAX}: continue after it with a new feed`,
    }
  } catch (error) {
    // A lost connection says nothing about a source.
    if (signal.aborted || faultCode(error) === 'master/client-lost') throw error
    return { reason: messageOf(error), error }
  }
}
