/**
 * The list of a master's *provers*, the alternative ways to turn a block into a verified frame. A block is
 * executed on the local store, on a witness, on Merkle proofs, or on a replica's state. Failing that, its
 * changes come from the node. Which provers are on offer depends on the node's profile and on whether the
 * store is ready, so it may change with each block.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Logger } from '#base/io/logger.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHeader, fetchRef } from '#master/client/fetch.ts'
import type { AccessListSource } from '#master/client/fetch-access-list.ts'
import { type ClientProfile, stateSourceOf } from '#master/profile/profile.ts'
import { explainNoState, remedyFor } from '#master/profile/remedies.ts'
import { type ChangeSourceDeps, changeProvers } from './change-sources.ts'
import type { LocalStore } from './local-store.ts'
import { fetchAccessListKeys } from './proofs/access-list-keys.ts'
import { devProver } from './proofs/dev-prover.ts'
import type { HealingFirst } from './proofs/healing-first.ts'
import { type ProofDeps, proofsProver } from './proofs/proofs-prover.ts'
import { type FetchReplicaState, replicaProver } from './proofs/replica-state.ts'
import { type Prover, unavailable } from './prover.ts'
import { storeProver, type StoreProverDeps } from './store-prover.ts'
import { type WitnessDeps, witnessProver } from './witness-prover.ts'
import type { GenesisBlock } from '#ethereum/chain/fork/genesis.ts'

export type ProverDeps = ProofDeps &
  WitnessDeps &
  StoreProverDeps &
  ChangeSourceDeps & {
    /**
     * The block from `--genesis`. The feed then starts at block 0, and the file provides the local store's
     * first state.
     */
    readonly genesis?: GenesisBlock | undefined
    readonly store: LocalStore | undefined
    readonly fetchReplicaState?: FetchReplicaState | undefined
    readonly healingFirst?: HealingFirst | undefined
  }

/**
 * Creates the provers, in the order of preference.
 *
 * @param signal closes the connection to the node's P2P port
 * @throws the errors of ExecutionClient.request
 */
export async function createProvers(
  client: ExecutionClient,
  deps: ProverDeps,
  signal: AbortSignal,
): Promise<readonly Prover[]> {
  const { profile, store, fetchReplicaState, log } = deps
  const local = store ? [storeProver(client, store, deps)] : []

  if (profile.now().isDev) {
    if (store === undefined)
      log.info('following a dev node; executing blocks on unproven state', { source: 'trace' })
    return [...local, devProver(client, deps)]
  }

  const replica = fetchReplicaState ? [replicaProver(client, { ...deps, fetchReplicaState })] : []
  return [...local, ...(await nodeProvers(client, deps)), ...replica, ...changeProvers(client, deps, signal)]
}

/**
 * Creates the provers that execute a block on the node's witness or on its Merkle proofs. Witnesses are
 * preferred unless the node refuses them. If it serves block access lists (`bal`), those name the keys to
 * prove. Both provers fail while the node's profile shows no state on which to execute blocks.
 */
async function nodeProvers(client: ExecutionClient, deps: ProverDeps): Promise<readonly Prover[]> {
  const { profile, engine, log } = deps
  const usesProofs = (): boolean => profile.servesState() && stateSourceOf(profile.now()) === 'proofs'
  const hasLists = usesProofs() && (await servesAccessLists({ client, engine }))
  const proofs = proofsProver(client, hasLists ? 'bal' : 'proofs', deps)
  const witness = { ...witnessProver(client, proofs, deps), isOffered: () => !usesProofs() }

  // Log which of the two is preferred, at the start and whenever that changes. Skip it at the start if the
  // master depends on its local store, because the feed starts at genesis or the node serves no state.
  let logged: Prover | undefined
  const logPreferred = (): void => {
    const preferred = usesProofs() ? proofs : witness
    if (!profile.servesState() || preferred === logged) return
    logged = preferred
    logChoice(preferred, profile.now(), log)
  }
  if (!deps.store?.isRequired()) logPreferred()

  return [witness, proofs].map((prover) => ({
    ...prover,
    async fetch(hash, contents) {
      // Probe the node again if its last probe was inconclusive, because the node was then at block 0 or
      // lacked its recent states. The new block may have changed that.
      const { head, notReadyReason } = profile.now()
      if (head === 0 || (notReadyReason !== undefined && !profile.servesState())) await profile.refresh()
      if (!profile.servesState()) throw noStateFault(profile.now())

      logPreferred()
      if (prover.isOffered?.() === false) return unavailable('the node serves no witnesses')
      return prover.fetch(hash, contents)
    },
  }))
}

function logChoice({ source }: Prover, profile: ClientProfile, log: Logger): void {
  if (source === 'witness') {
    log.info('verifying blocks with witnesses from node', { source })
    return
  }

  const { witness } = profile
  log.info('verifying blocks with eth_getProof, which loads the node more than witnesses', {
    source,
    reason: `debug_executionWitness: ${'reason' in witness ? witness.reason : ''}`,
    remedy: remedyFor('witness', profile),
  })
}

/** Creates the fault for a node that offers no state to execute blocks on. */
export function noStateFault(profile: ClientProfile): Fault {
  if (profile.notReadyReason !== undefined)
    return new Fault('master/client-error', `the node is not ready: ${profile.notReadyReason}`)

  const { problem, remedy } = explainNoState(profile)
  return new Fault('master/no-state', `cannot verify blocks: ${problem}. To fix this, ${remedy}`)
}

/** Returns whether the node serves the block access list of its latest block. */
async function servesAccessLists(from: AccessListSource): Promise<boolean> {
  const head = await fetchRef(from.client, 'latest')
  const header = head && (await fetchHeader(from.client, head.hash))
  return header !== undefined && (await fetchAccessListKeys(from, header)) !== undefined
}
