/**
 * The change sources for which the node lists a block's changes under their plain keys: `bal`, the block access
 * list, and `outcome`, reth's execution outcome. The list is only a claim, which is proven on the parent's trie
 * (prove-claims.ts).
 *
 * The trie nodes come from the block's witness or from `eth_getProof`, and each completes the other. A witness is
 * preferred, because it is one call and reth serves proofs only at its head by default.
 */
import type { Source } from '#ethereum/chain/block/frame.ts'
import type { AccountClaim } from '#ethereum/chain/proof/claims.ts'
import { nodesBeforeCollapse } from '#ethereum/chain/proof/collapsed-nodes.ts'
import { Preimages } from '#ethereum/chain/proof/preimages.ts'
import { proveClaims, type UnprovenClaims } from '#ethereum/chain/proof/prove-claims.ts'
import { orAborted } from '#base/lib/abort.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { EngineClient } from '#master/client/engine-client.ts'
import { fetchAccessList, isWritten } from '#master/client/fetch-access-list.ts'
import { fetchOutcome } from '#master/client/fetch-outcome.ts'
import { fetchProofs } from '#master/client/fetch-proofs.ts'
import { fetchWitnessNodes } from '#master/client/fetch-witness.ts'
import type { ClientProfile } from '#master/profile/profile.ts'
import {
  type BlockWithParent,
  type ChangeSource,
  type ProvenChanges,
  reasonOf,
  type Unavailable,
} from './change-source.ts'
import { TimeSlices } from './time-slices.ts'

export interface ClaimSourceDeps {
  readonly clock: Clock
  readonly profile: { now(): Pick<ClientProfile, 'witness'> }
  /** A dedicated connection for large responses, so that small calls do not queue behind megabytes. */
  readonly heavy?: ExecutionClient | undefined
  /** The node's Engine API, on which geth serves access lists. */
  readonly engine?: EngineClient | undefined
}

type FetchClaims = (block: BlockWithParent) => Promise<readonly AccountClaim[] | Unavailable>

/** Returns more of the parent's trie nodes, or undefined if it has none that would change the verdict. */
type NodeFetcher = (verdict: UnprovenClaims) => Promise<readonly Uint8Array[]> | undefined

/** Creates the sources `bal` and `outcome`. They never report a gap, because a refusal may have other causes. */
export function createClaimSources(
  client: ExecutionClient,
  deps: ClaimSourceDeps,
): { readonly bal: ChangeSource; readonly outcome: ChangeSource } {
  const { heavy = client, engine } = deps
  const sourceOf = (name: Source, fetchClaims: FetchClaims): ChangeSource => ({
    name,
    async fetch(block, signal) {
      const slices = new TimeSlices(deps.clock, signal)
      const attempt = async (): Promise<ProvenChanges | Unavailable> => {
        const claims = await fetchClaims(block)
        if ('unavailable' in claims) return claims
        return prove(claims, block, { fetchers: nodeFetchers(client, block, deps), slices })
      }
      const outcome = await orAborted(
        attempt().catch((error) => ({ unavailable: reasonOf(error) })),
        signal,
      )
      if (outcome === undefined || signal.aborted) throw signal.reason
      return outcome
    },
  })
  return {
    bal: sourceOf('bal', async ({ header }) => {
      const list = await fetchAccessList({ client: heavy, engine }, header.hash)
      return 'refusal' in list ? { unavailable: list.refusal } : list.accounts.filter(isWritten)
    }),
    outcome: sourceOf('outcome', ({ header }) => fetchOutcome(heavy, header.hash)),
  }
}

/** Proves claims, and adds trie nodes for as long as some are missing. Each fetcher is used at most once. */
async function prove(
  claims: readonly AccountClaim[],
  { header, parent }: BlockWithParent,
  { fetchers, slices }: { readonly fetchers: readonly NodeFetcher[]; readonly slices: TimeSlices },
): Promise<ProvenChanges | Unavailable> {
  const nodes = new Preimages()
  const unused = new Set(fetchers)
  const refusals: string[] = []
  for (;;) {
    const steps = proveClaims(claims, { before: parent.stateRoot, after: header.stateRoot }, nodes)
    let step = steps.next()
    for (; !step.done; step = steps.next()) if (slices.isOver()) await slices.pause()
    const verdict = step.value
    if (verdict.kind === 'proven') return { delta: verdict.delta, before: verdict.before }
    const fetching = verdict.kind === 'wrong' ? undefined : takeFirst(unused, verdict)
    if (fetching === undefined) return { unavailable: [verdict.reason, ...refusals].join('; ') }
    try {
      for (const node of await fetching) {
        nodes.add(node)
        if (slices.isOver()) await slices.pause()
      }
    } catch (error) {
      refusals.push(reasonOf(error))
    }
  }
}

function takeFirst(unused: Set<NodeFetcher>, verdict: UnprovenClaims): ReturnType<NodeFetcher> {
  for (const fetcher of unused) {
    const fetching = fetcher(verdict)
    if (fetching === undefined) continue
    unused.delete(fetcher)
    return fetching
  }
  return undefined
}

function nodeFetchers(
  client: ExecutionClient,
  { header, parent }: BlockWithParent,
  { heavy = client, profile }: ClaimSourceDeps,
): readonly NodeFetcher[] {
  const { witness: support } = profile.now()
  const witness: NodeFetcher = async () => {
    const outcome = await fetchWitnessNodes(
      heavy,
      header.hash,
      'method' in support ? support.method : undefined,
    )
    if ('witness' in outcome) return outcome.witness
    throw new Fault('master/client-error', `the node returned no witness: ${outcome.error.message}`)
  }
  const paths: NodeFetcher = (verdict) =>
    verdict.kind === 'missingPaths'
      ? fetchProofs(client, verdict.keys, parent.hash).then(({ nodes }) => nodes)
      : undefined
  const siblings: NodeFetcher = (verdict) =>
    verdict.kind === 'missingSiblings'
      ? fetchProofs(client, verdict.keys, header.hash).then(({ nodes }) => nodes.flatMap(nodesBeforeCollapse))
      : undefined
  // A master that starts from the genesis does not probe witnesses, so its node may serve them after all.
  return support.kind === 'refused' ? [paths, siblings, witness] : [witness, paths, siblings]
}
