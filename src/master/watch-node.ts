/** A master's first step: identifies its node, chooses how to prove its blocks, and keeps watching what it serves. */
import type { Scope } from '#base/lib/scope.ts'
import type { StoreIdentity } from '#store/identity.ts'
import { requireMethods } from './client/required-methods.ts'
import { retryingClient } from './client/retrying-client.ts'
import { SettingsTracker } from './profile/settings-tracker.ts'
import { BlockProver } from './prove/block-prover.ts'
import { ClientSync } from './session/client-sync.ts'
import { reportProfile } from './session/health.ts'
import { retryForever } from './session/retry-forever.ts'
import { isTransientClientError } from './client/transient-errors.ts'
import { type FollowerDeps, isRefusal, type Session } from './session/session.ts'
import { reportStopped } from './session/stopped.ts'
import type { ChainSource } from './chain/chain-source.ts'

export type WatchedNode = Awaited<ReturnType<typeof watchNode>>

/** Resolves once the node is identified. The tasks in `forwarding` then follow its sync, profile and settings. */
export async function watchNode(session: Session, forwarding: Scope, signal: AbortSignal) {
  const { deps } = session
  const clientSync = new ClientSync(session)
  forwarding.spawn('watch node sync', (until) => clientSync.watch(until))
  const chain = await retryForever(session, () => identifyClient(deps, signal), signal)
  const client = retryingClient(deps.client, deps.clock)
  const prover = new BlockProver(chain, { ...deps, client, onStop: (stop) => reportStopped(session, stop) })
  session.source = () => prover.source(session.provenHead?.())
  session.profile = chain.profile
  session.isDevNode = chain.profile.now().isDev
  forwarding.spawn('probe node', (until) => chain.profile.run(() => reportProfile(session), until))
  if (!session.isDevNode) await followSettings(session, forwarding)
  const accept: ChainSource['accept'] = (found) =>
    retryForever(session, () => chain.accept(found), forwarding.signal)
  return { chain, client, prover, clientSync, accept }
}

async function identifyClient(
  { identifyChain, client, clock }: FollowerDeps,
  signal: AbortSignal,
): Promise<ChainSource> {
  try {
    return await identifyChain(signal)
  } catch (error) {
    if (isTransientClientError(error) && isRefusal(error))
      await requireMethods(retryingClient(client, clock), clock)
    throw error
  }
}

/** Learns the node's settings, so that the first heartbeat has them, and keeps them current. */
async function followSettings(session: Session, scope: Scope): Promise<void> {
  const settings = new SettingsTracker(session.deps.client, session.deps)
  await settings.probe()
  session.settings = settings
  scope.spawn('follow settings', (until) => settings.followSettings(until))
  scope.spawn('follow suggested fees', (until) => settings.followTips(until))
}

/** Runs the local store, if this master has one. */
export function keepLocalStore(
  session: Session,
  { chain, identity }: { readonly chain: ChainSource; readonly identity: StoreIdentity },
  signal: AbortSignal,
): Promise<void> | undefined {
  const { deps, conditions, isDevNode } = session
  const onSwitch = (): void => {
    session.statusChanged()
    session.headChanged.notify() // a block may be waiting for the store
  }
  return chain.store?.run({ ...deps, identity, conditions, isDevNode, onSwitch }, signal)
}
