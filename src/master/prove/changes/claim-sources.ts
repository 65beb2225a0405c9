/**
 * The change sources for which the node lists a block's changes under their plain (unhashed) keys. The list
 * is only a claim, which is proven by applying it to the parent's trie and comparing the root
 * (prove-claims.ts).
 *
 * - `notification`: the changes that reth pushes to a subscriber, which cost the node no execution.
 * - `bal`: the block access list.
 * - `outcome`: the result of `reth_getBlockExecutionOutcome`.
 * - `keys`: the values of the keys that a witness lists, which needs only the `debug` namespace.
 *
 * A master proves the first three on the trie of its local store, if it has one. Otherwise the trie nodes
 * come from the block's witness or from `eth_getProof`, and each supplies those that the other lacks. A
 * witness is preferred, because it is one call and reth serves proofs only at its head by default.
 */
import type { AccountClaim } from '#ethereum/chain/proof/claims.ts'
import { nodesBeforeCollapse } from '#ethereum/chain/proof/collapsed-nodes.ts'
import { MissingNode, PartialTrie } from '#ethereum/chain/proof/partial-trie.ts'
import { Preimages } from '#ethereum/chain/proof/preimages.ts'
import { KeySet } from '#ethereum/chain/proof/state-keys.ts'
import { proveClaims, type UnprovenClaims } from '#ethereum/chain/proof/prove-claims.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { orAborted } from '#base/lib/abort.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { ChainNotifications } from '#master/client/chain-notifications.ts'
import { unpackAccounts } from '#master/client/decode-notification.ts'
import type { EngineClient } from '#master/client/engine-client.ts'
import { fetchAccessList, isWritten } from '#master/client/fetch-access-list.ts'
import { fetchOutcome, withNewCode } from '#master/client/fetch-outcome.ts'
import { fetchProofs } from '#master/client/fetch-proofs.ts'
import { fetchValues } from '#master/client/fetch-values.ts'
import { fetchWitnessNodes, type WitnessNodes } from '#master/client/fetch-witness.ts'
import type { ClientProfile } from '#master/profile/profile.ts'
import {
  type BlockWithParent,
  type ChangeSource,
  type ProvenChanges,
  type Unavailable,
  unavailableFor,
} from './change-source.ts'
import { fetchLikelyKeys } from './fetch-hints.ts'
import { TimeSlices } from '#base/io/time-slices.ts'

export interface ClaimSourceDeps {
  readonly clock: Clock
  readonly profile: { now(): Pick<ClientProfile, 'witness'> }
  /** A dedicated connection for large responses, so that small calls do not queue behind megabytes. */
  readonly heavy?: ExecutionClient | undefined
  /** The node's Engine API, on which geth serves access lists. */
  readonly engine?: EngineClient | undefined
  readonly notifications?: Pick<ChainNotifications, 'accountsOf'> | undefined
  /** Returns true while the next blocks can be proven on the master's local trie. */
  readonly hasTrie?: () => boolean
}

type FetchClaims = (block: BlockWithParent) => Promise<readonly AccountClaim[] | Unavailable>

/**
 * Fetches more of the parent's trie nodes. Returns undefined, without a request, if it cannot supply the kind
 * of nodes that the proof lacks.
 */
type NodeFetcher = (unproven: UnprovenClaims) => Promise<readonly Uint8Array[]> | undefined

export type ClaimSourceName = 'notification' | 'bal' | 'outcome' | 'keys'

/**
 * Creates the four sources. They never report a gap, because the node may refuse a call for other reasons
 * than pruned state.
 */
export function createClaimSources(
  client: ExecutionClient,
  deps: ClaimSourceDeps,
): Readonly<Record<ClaimSourceName, ChangeSource>> {
  const { heavy = client, engine, notifications } = deps

  const sourceOf = (name: ClaimSourceName, fetchClaims: FetchClaims): ChangeSource => ({
    name,
    async fetch(block, signal) {
      const claims = await orReason(fetchClaims(block), signal)
      if ('unavailable' in claims) return claims

      const proveThem = () => proveAtNode(claims, block, { ...deps, client, signal })
      return deps.hasTrie?.() ? { claims, proveAtNode: proveThem } : proveThem()
    },
  })

  const notification = sourceOf('notification', async ({ header }) => {
    const accounts = (await notifications?.accountsOf(header)) ?? 'the master does not subscribe'
    return typeof accounts === 'string'
      ? { unavailable: accounts }
      : withNewCode(client, unpackAccounts(accounts), header.hash)
  })

  return {
    notification: { ...notification, isFree: true, isOffered: () => notifications !== undefined },
    bal: sourceOf('bal', async ({ header }) => {
      const list = await fetchAccessList({ client: heavy, engine }, header.hash)
      return 'refusal' in list ? { unavailable: list.refusal } : list.accounts.filter(isWritten)
    }),
    outcome: sourceOf('outcome', ({ header }) => fetchOutcome(heavy, header.hash)),
    keys: {
      name: 'keys',
      isOffered: () => mayListKeys(deps.profile.now()),
      fetch: (block, signal) => orReason(proveByKeys(client, block, { ...deps, signal }), signal),
    },
  }
}

/** Proves claims on trie nodes from the node. Throws like `ChangeSource.fetch`. */
export function proveAtNode(
  claims: readonly AccountClaim[],
  block: BlockWithParent,
  {
    client,
    signal,
    ...deps
  }: ClaimSourceDeps & { readonly client: ExecutionClient; readonly signal: AbortSignal },
): Promise<ProvenChanges | Unavailable> {
  const fetchers = nodeFetchers(client, block, deps)
  return orReason(prove(claims, block, { fetchers, slices: new TimeSlices(deps.clock, signal) }), signal)
}

/** Returns false if the node's witnesses are known to list no keys. */
function mayListKeys({ witness }: Pick<ClientProfile, 'witness'>): boolean {
  return witness.kind === 'unknown' || (witness.kind === 'offered' && witness.hasKeys === true)
}

/**
 * Converts an error that affects only this source into its reason.
 *
 * @throws any other error, and the signal's reason
 */
async function orReason<T>(work: Promise<T>, signal: AbortSignal): Promise<T | Unavailable> {
  const outcome = await orAborted(work.catch(unavailableFor), signal)
  if (outcome === undefined || signal.aborted) throw signal.reason
  return outcome
}

/** Reads the keys that the block's witness lists, and proves their values on that witness. */
async function proveByKeys(
  client: ExecutionClient,
  block: BlockWithParent,
  deps: ClaimSourceDeps & { readonly signal: AbortSignal },
): Promise<ProvenChanges | Unavailable> {
  const { hash } = block.header
  const { nodes, keys: listed, lacksSlots } = await fetchNodes(client, block, deps)
  if (listed.size === 0) return { unavailable: 'the witness lists no keys' }

  const slices = new TimeSlices(deps.clock, deps.signal)
  const proveOnWitness = (claims: readonly AccountClaim[]) =>
    prove(claims, block, { fetchers: [async () => nodes], slices })

  // If the witness does not show whose its slots are, take the written ones from a trace.
  const traced = lacksSlots ? (await fetchLikelyKeys(client, block)).keys : undefined
  const keys = new KeySet()
  for (const [address, slots] of listed) keys.add(address, traced?.get(address) ?? slots)

  // First claim only the accounts that are not empty, because a block has usually only read the others.
  const values = await fetchValues(client, keys, hash)
  const present = values.filter(({ isEmpty }) => !isEmpty)
  const proven = await proveOnWitness(present)
  if (!('unavailable' in proven)) return proven

  // The proof may have failed because the block deletes an account, which not every witness lists. Look for
  // such accounts in a trace and in the block's body too, and try again.
  const existed = accountsIn(nodes, block.parent.stateRoot)
  const others = new KeySet()
  for (const address of (traced ?? (await fetchLikelyKeys(client, block)).keys).keys())
    if (!keys.has(address) && existed(address)) others.add(address)

  const candidates = [...values, ...(await fetchValues(client, others, hash))]
  const deleted = candidates.filter(({ address, isEmpty }) => isEmpty && existed(toHex(address)))
  return deleted.length === 0 ? proven : proveOnWitness([...present, ...deleted])
}

/** Returns a function that tells whether these trie nodes show that an account exists. */
function accountsIn(nodes: readonly Uint8Array[], root: Uint8Array): (address: Hex) => boolean {
  const preimages = new Preimages()
  for (const node of nodes) preimages.add(node)
  const trie = new PartialTrie(root, preimages)

  return (address) => {
    try {
      return trie.get(keccak256(fromHex(address))) !== undefined
    } catch (error) {
      if (error instanceof MissingNode) return false
      throw error
    }
  }
}

/**
 * Fetches the trie nodes and the keys of a block's witness.
 *
 * @throws Fault master/client-error if there is no witness, and the errors of ExecutionClient.request
 */
async function fetchNodes(
  client: ExecutionClient,
  { header }: BlockWithParent,
  { heavy = client, profile }: ClaimSourceDeps,
): Promise<WitnessNodes> {
  const { witness } = profile.now()
  const outcome = await fetchWitnessNodes(
    heavy,
    header.hash,
    'method' in witness ? witness.method : undefined,
  )
  if ('witness' in outcome) return outcome.witness

  const detail = outcome.error.code === CODE.timeout ? { kind: 'timeout' } : {}
  throw new Fault('master/client-error', `the node returned no witness: ${outcome.error.message}`, detail)
}

/** Proves claims, and adds trie nodes for as long as some are missing. Each fetcher is used at most once. */
async function prove(
  claims: readonly AccountClaim[],
  { header, parent }: BlockWithParent,
  { fetchers, slices }: { readonly fetchers: readonly NodeFetcher[]; readonly slices: TimeSlices },
): Promise<ProvenChanges | Unavailable> {
  const nodes = new Preimages()
  const unused = new Set(fetchers)
  const refusals: Unavailable[] = []

  for (;;) {
    // Run the proof on the trie nodes that are known so far, and yield to the event loop every few
    // milliseconds.
    const steps = proveClaims(claims, { before: parent.stateRoot, after: header.stateRoot }, nodes)
    let step = steps.next()
    while (!step.done) {
      if (slices.isOver()) await slices.pause()
      step = steps.next()
    }
    const result = step.value
    if (result.kind === 'proven') return { delta: result.delta, before: result.before }

    // Fetch more trie nodes, unless the claims are wrong or no fetcher is left.
    const fetching = result.kind === 'wrong' ? undefined : takeFirst(unused, result)
    if (fetching === undefined) {
      const reasons = [result.reason, ...refusals.map(({ unavailable }) => unavailable)]
      return { ...refusals.find(({ isTimeout }) => isTimeout), unavailable: reasons.join('; ') }
    }

    try {
      for (const node of await fetching) {
        nodes.add(node)
        if (slices.isOver()) await slices.pause()
      }
    } catch (error) {
      refusals.push(unavailableFor(error))
    }
  }
}

/** Starts the first fetcher that can supply the missing nodes, and removes it from `unused`. */
function takeFirst(unused: Set<NodeFetcher>, unproven: UnprovenClaims): ReturnType<NodeFetcher> {
  for (const fetcher of unused) {
    const fetching = fetcher(unproven)
    if (fetching === undefined) continue
    unused.delete(fetcher)
    return fetching
  }
  return undefined
}

/** Returns the ways to fetch the parent's trie nodes from the node, in the order of preference. */
function nodeFetchers(
  client: ExecutionClient,
  block: BlockWithParent,
  deps: ClaimSourceDeps,
): readonly NodeFetcher[] {
  const { header, parent } = block
  const witness: NodeFetcher = async () => (await fetchNodes(client, block, deps)).nodes

  // The paths to the changed keys come from proofs at the parent.
  const paths: NodeFetcher = (unproven) => {
    if (unproven.kind !== 'missingPaths') return undefined
    return fetchProofs(client, unproven.keys, parent.hash).then(({ nodes }) => nodes)
  }

  // If a deletion leaves a branch node with one child, the two collapse into one trie node. That child is on
  // no changed path, so it is reconstructed from proofs at the block itself.
  const siblings: NodeFetcher = (unproven) => {
    if (unproven.kind !== 'missingSiblings') return undefined
    return fetchProofs(client, unproven.keys, header.hash).then(({ nodes }) =>
      nodes.flatMap(nodesBeforeCollapse),
    )
  }

  // Try the witness last if the profile has none, but do try it, because the node may serve witnesses after all.
  const isRefused = deps.profile.now().witness.kind === 'refused'
  return isRefused ? [paths, siblings, witness] : [witness, paths, siblings]
}
