/**
 * Chooses how a stateless master fetches the state that a block reads. It prefers witnesses, and falls back
 * to `eth_getProof`. Since Amsterdam, block access lists name the keys to prove. The choice follows the client's
 * profile, so it changes when the client does.
 */
import { Fault } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHeader, fetchRef } from '#master/client/fetch.ts'
import type { AccessListSource } from '#master/client/fetch-access-list.ts'
import { canStart, type ClientProfile, lacksRecentBlocks, stateSourceOf } from '#master/profile/profile.ts'
import { explainNoState, remedyFor } from '#master/profile/remedies.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import { fetchAccessListKeys } from './proofs/access-list-keys.ts'
import { type ProofDeps, proofsStrategy } from './proofs/proofs-strategy.ts'
import { unprovenStrategy } from './proofs/unproven-strategy.ts'
import type { StateStrategy } from './source.ts'
import type { StateRetention } from './state-retention.ts'
import { witnessStrategy } from './witness-strategy.ts'

export interface StrategyDeps extends ProofDeps {
  /** A dedicated connection for witnesses, so that small calls do not queue behind megabytes. */
  readonly heavy: ExecutionClient
  /** Set if this master has joined a feed before. It then starts without a source of state too, and forwards calls. */
  readonly isMember?: boolean
  readonly log: Logger
}

/**
 * Returns a strategy that uses the best source that the client offers at each block.
 *
 * @param deps.mayHaveStore if true, a client that offers none is accepted, because a local store may replace it
 * @throws Fault master/no-state if it offers none, master/client-error if it may do so later, and the errors of
 *   ExecutionClient.request
 */
export async function chooseStrategy(
  client: ExecutionClient,
  deps: StrategyDeps & {
    readonly profile: ProfileTracker
    readonly retention: StateRetention
    readonly mayHaveStore: boolean
  },
): Promise<StateStrategy> {
  const { log, profile } = deps
  const first = profile.now()
  if (first.isDev) {
    log.info('execution client is a dev node; executing blocks on unproven state', {
      source: 'trace',
    })
    return unprovenStrategy(client, deps)
  }
  const canDoWithout =
    first.notReadyReason === undefined && (deps.isMember || (deps.mayHaveStore && !lacksRecentBlocks(first)))
  if (!canStart(first) && !canDoWithout && !profile.servesChanges()) throw noStateFault(first)
  const usesProofs = (): boolean => stateSourceOf(profile.now()) === 'proofs'
  const hasLists = usesProofs() && (await servesAccessLists({ client, engine: deps.engine }))
  const proofs = proofsStrategy(client, hasLists ? 'bal' : 'proofs', deps)
  const witnesses = witnessStrategy(client, { ...deps, proofs })
  let logged: StateStrategy | undefined
  const current = (): StateStrategy => {
    if (!profile.servesState()) return logged ?? witnesses
    const strategy = usesProofs() ? proofs : witnesses
    if (strategy !== logged) logChoice(strategy, profile.now(), log)
    logged = strategy
    return strategy
  }
  current()
  return {
    source: () => current().source(),
    async fetch(hash, known) {
      // A new block may settle what a probe at block 0, or of a client without its recent states, could not.
      const { head, notReadyReason } = profile.now()
      if (head === 0 || (notReadyReason !== undefined && !profile.servesState())) await profile.refresh()
      if (!profile.servesState()) throw noStateFault(profile.now())
      return current().fetch(hash, known)
    },
    execute: witnesses.execute,
  }
}

function logChoice(strategy: StateStrategy, profile: ClientProfile, log: Logger): void {
  const [source, { witness }] = [strategy.source(), profile]
  if (source === 'witness') log.info('verifying blocks with witnesses from execution client', { source })
  else
    log.info('verifying blocks with eth_getProof, which loads the client more than witnesses', {
      source,
      reason: `debug_executionWitness: ${'reason' in witness ? witness.reason : ''}`,
      remedy: remedyFor('witness', profile),
    })
}

/** Creates the fault for a client that offers no state to execute blocks on. */
export function noStateFault(profile: ClientProfile): Fault {
  if (profile.notReadyReason !== undefined)
    return new Fault('master/client-error', `the execution client is not ready: ${profile.notReadyReason}`)
  const { problem, remedy } = explainNoState(profile)
  return new Fault('master/no-state', `cannot verify blocks: ${problem}. To fix this, ${remedy}`)
}

async function servesAccessLists(from: AccessListSource): Promise<boolean> {
  const head = await fetchRef(from.client, 'latest')
  const header = head && (await fetchHeader(from.client, head.hash))
  return header !== undefined && (await fetchAccessListKeys(from, header)) !== undefined
}
