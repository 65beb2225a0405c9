/** A master's first steps: identifies its node, chooses how to prove its blocks, and keeps watching what it serves. */
import type { Scope } from '#base/lib/scope.ts'
import type { StoreIdentity } from '#store/identity.ts'
import type { ChainSource } from './chain/chain-source.ts'
import type { ExecutionClient } from './client/client.ts'
import { requireMethods } from './client/required-methods.ts'
import { retryingClient } from './client/retrying-client.ts'
import { isRefusal, isTransientClientError } from './client/transient-errors.ts'
import type { FollowerDeps, FollowerOptions } from './deps.ts'
import type { MasterConditions } from './metrics.ts'
import { SettingsTracker } from './profile/settings-tracker.ts'
import { BlockProver } from './prove/block-prover.ts'
import { retryForever } from './retry-forever.ts'
import type { ClientSync } from './status/client-sync.ts'
import { reportProfile } from './status/health.ts'
import type { NodeHead } from './status/node-head.ts'
import type { ReportedState } from './status/reported-state.ts'

/** The parts of a master that exist once its node is identified. */
export interface WatchedNode {
  readonly chain: ChainSource
  /** The connection to the node, wrapped in `retryingClient`. */
  readonly client: ExecutionClient
  readonly prover: BlockProver
  readonly clientSync: ClientSync
  /** True for a dev node, which can change its state without a block (chain/dev-node.ts). */
  readonly isDevNode: boolean
  /**
   * The node's settings, such as its gas cap, and its fee suggestions. Undefined for a dev node, whose
   * settings are not followed.
   */
  readonly settings: SettingsTracker | undefined
  /**
   * Checks that an existing feed is for the node's chain, like `chain.accept`, but retries for as long as the
   * node is unavailable.
   */
  readonly accept: ChainSource['accept']
}

/** Probes the node and returns its chain. Retries for as long as the node is unavailable. */
export function identifyNode(
  { options, deps }: { readonly options: FollowerOptions; readonly deps: FollowerDeps },
  signal: AbortSignal,
): Promise<ChainSource> {
  return retryForever({ options, deps }, () => tryIdentify(deps, signal), signal)
}

async function tryIdentify(
  { identifyChain, client, clock }: FollowerDeps,
  signal: AbortSignal,
): Promise<ChainSource> {
  try {
    return await identifyChain(signal)
  } catch (error) {
    // Check whether the node refused because it lacks a required method, which retrying would not fix.
    if (isTransientClientError(error) && isRefusal(error))
      await requireMethods(retryingClient(client, clock), clock)
    throw error
  }
}

interface NodeParts {
  readonly options: FollowerOptions
  readonly deps: FollowerDeps
  readonly chain: ChainSource
  readonly clientSync: ClientSync
  readonly reported: ReportedState
}

/** Creates the parts that depend on the node's chain, without starting any. The signal ends the retries of `accept`. */
export function createWatchedNode(
  { options, deps, chain, clientSync, reported }: NodeParts,
  signal: AbortSignal,
): WatchedNode {
  const client = retryingClient(deps.client, deps.clock)
  const prover = new BlockProver(chain, { ...deps, client, onStop: (stop) => reported.setStopped(stop) })
  const isDevNode = chain.profile.now().isDev

  return {
    chain,
    client,
    prover,
    clientSync,
    isDevNode,
    settings: isDevNode ? undefined : new SettingsTracker(deps.client, { ...deps, profile: chain.profile }),
    accept: (found) => retryForever({ options, deps }, () => chain.accept(found), signal),
  }
}

/**
 * Starts the tasks that keep the node's profile and settings current. Resolves once the first probe of the
 * settings is over, even if it has failed.
 */
export async function watchNode(
  { chain, settings }: WatchedNode,
  conditions: MasterConditions,
  scope: Scope,
): Promise<void> {
  const { profile } = chain
  scope.spawn('probe node', (until) => profile.run(() => reportProfile(profile, conditions), until))
  if (settings !== undefined) await followSettings(settings, scope)
}

/**
 * Learns the node's settings, so that the master's first heartbeat on the feed announces them, and keeps them
 * current.
 */
async function followSettings(settings: SettingsTracker, scope: Scope): Promise<void> {
  await settings.probe()
  scope.spawn('follow settings', (until) => settings.followSettings(until))
  scope.spawn('follow suggested fees', (until) => settings.followTips(until))
}

interface LocalStoreParts {
  readonly deps: FollowerDeps
  readonly node: WatchedNode
  readonly identity: StoreIdentity
  readonly nodeHead: NodeHead
  readonly conditions: MasterConditions
  readonly statusSource: { changed(): void }
}

/** Runs the local store until the signal is aborted. Returns undefined if this master has none. */
export function keepLocalStore(
  { deps, node, identity, nodeHead, conditions, statusSource }: LocalStoreParts,
  signal: AbortSignal,
): Promise<void> | undefined {
  const { chain, isDevNode } = node

  // Called when the master starts or stops proving blocks on the store.
  const onSwitch = (): void => {
    statusSource.changed()
    nodeHead.changed.notify() // a block may be waiting for the store
  }
  return chain.store?.run({ ...deps, identity, conditions, isDevNode, onSwitch }, signal)
}
