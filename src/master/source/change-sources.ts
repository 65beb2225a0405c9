/**
 * Tries the change sources of a client in order, until one proves a block's changes. A source that keeps failing is
 * tried last, so that the one that works is not delayed, and regains its place when it is due for another attempt.
 */
import type { SenderlessBlock } from '#chain/block/block-rlp.ts'
import type { Source as FrameSource } from '#chain/block/frame.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHeader } from '#master/client/fetch.ts'
import type { ProofFailure } from '#master/profile/remedies.ts'
import { BlockBackoff } from './block-backoff.ts'
import type { BlockWithParent, ChangeSource, ProvenChanges } from './changes/change-source.ts'
import { createClaimSources } from './changes/claim-sources.ts'
import { createTrieSources } from './changes/trie-sources.ts'
import { droppedBlock } from './raw-or-json.ts'

/** An attempt may cost a connection timeout, as with a peer port behind a firewall. */
const SKIPPED_BLOCKS_MAX = 1_024

export interface FoundChanges {
  /** Undefined if no source proves the block. */
  readonly changes?: ProvenChanges & { readonly source: FrameSource }
  /** The sources that were tried in vain. */
  readonly failures: readonly ProofFailure[]
}

/**
 * Creates a client's change sources in the order of preference, which is that of their cost. The walk comes before
 * the hints because the client executes nothing for it, and because it misses no key.
 *
 * @param signal closes the connection to the client's P2P port
 */
export function createChangeSources(
  client: ExecutionClient,
  deps: Parameters<typeof createClaimSources>[1] & Parameters<typeof createTrieSources>[1],
  signal: AbortSignal,
): readonly ChangeSource[] {
  const { bal, outcome } = createClaimSources(client, deps)
  const { walk, hints } = createTrieSources(client, deps, signal)
  return [bal, outcome, walk, hints]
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
   * @throws the errors of `fetchHeader`, and Fault master/client-lost
   */
  async fetch(body: SenderlessBlock, signal: AbortSignal): Promise<FoundChanges> {
    const { header } = body
    const parent = await fetchHeader(this.#client, header.parentHash)
    if (parent === undefined) throw droppedBlock(header.number - 1)
    const isDue = ({ backoff }: { readonly backoff: BlockBackoff }) => Number(backoff.isDue(header.number))
    const failures: ProofFailure[] = []
    for (const { source, backoff } of this.#sources.toSorted((a, b) => isDue(b) - isDue(a))) {
      const found = await attempt(source, { header, parent, body }, signal)
      if (typeof found !== 'string') {
        backoff.succeeded()
        return { changes: { ...found, source: source.name }, failures }
      }
      backoff.failed(header.number)
      failures.push({ source: source.name, reason: found })
    }
    return { failures }
  }
}

/** Returns the changes, or the reason why this source has none. */
async function attempt(
  source: ChangeSource,
  block: BlockWithParent,
  signal: AbortSignal,
): Promise<ProvenChanges | string> {
  try {
    const found = await source.fetch(block, signal)
    if (found === 'gap') return 'the client has pruned the state'
    return 'unavailable' in found ? found.unavailable : found
  } catch (error) {
    // A lost connection says nothing about a source.
    if (signal.aborted || faultCode(error) === 'master/client-lost') throw error
    return messageOf(error)
  }
}
