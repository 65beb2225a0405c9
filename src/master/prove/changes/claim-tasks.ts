/**
 * Runs the change sources of claim-sources.ts on a master's workers. Each attempt of a source is one task, which
 * calls the node through the main thread, and returns either the proven changes or the claims as bytes.
 */
import { packClaims, unpackClaims } from '#ethereum/chain/proof/packed-claims.ts'
import type { Clock } from '#base/io/clock.ts'
import { inlineWorkers, type TaskContext, type Workers } from '#base/io/workers.ts'
import { orAborted } from '#base/lib/abort.ts'
import type { ChainNotifications } from '#master/client/chain-notifications.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { ClientProfile } from '#master/profile/profile.ts'
import type { BlockWithParent, ChangeSource, ProvenChanges, Unavailable } from './change-source.ts'
import {
  type ClaimSourceDeps,
  type ClaimSourceName,
  createClaimSources,
  proveAtNode,
} from './claim-sources.ts'
import { createNodeHost, hostedClients, type NodeHost } from './node-host.ts'

type ClaimTasks = ReturnType<typeof createClaimTasks>
type ClaimHost = NodeHost & Pick<ChainNotifications, 'accountsOf'>

/** The block, and what the main thread knows of the node and the local store when the task begins. */
interface Attempt {
  readonly block: BlockWithParent
  readonly witness: ClientProfile['witness']
  readonly hasEngine: boolean
  readonly hasTrie: boolean
}

/** Creates sources like `createClaimSources`, but they work on `workers`, and their claims are packed. */
export function claimSourcesOnWorkers(
  client: ExecutionClient,
  deps: ClaimSourceDeps & { readonly workers?: Workers<ClaimTasks> | undefined },
): ChangeSource<Uint8Array>[] {
  const { notifications, workers = inlineWorkers(createClaimTasks(deps.clock)) } = deps
  const host: ClaimHost = {
    ...createNodeHost({ ...deps, client }, () => workers.useThreads()),
    accountsOf: async (header) =>
      (await notifications?.accountsOf(header)) ?? 'the master does not subscribe',
  }

  const attemptAt = (block: BlockWithParent): Attempt => ({
    block,
    witness: deps.profile.now().witness,
    hasEngine: deps.engine !== undefined,
    hasTrie: deps.hasTrie?.() === true,
  })

  /** Returns the claims of a block's notification if they lack no code. They are packed already, and need no task. */
  const notifiedClaims = async ({ header }: BlockWithParent): Promise<Uint8Array | undefined> => {
    const accounts = await host.accountsOf(header)
    return typeof accounts !== 'string' && accounts.lacking === undefined ? accounts.complete : undefined
  }

  return Object.values(createClaimSources(client, deps)).map((source) => ({
    ...source,
    async fetch(block, signal) {
      const name = source.name as ClaimSourceName
      const attempt = { ...attemptAt(block), name }
      const ready = name === 'notification' && attempt.hasTrie ? await notifiedClaims(block) : undefined
      const found =
        ready ?? (await untilAborted(workers.run('fetchClaims', attempt, { host, signal }), signal))
      if (!(found instanceof Uint8Array)) return found

      const prove = () => workers.run('proveAtNode', { ...attemptAt(block), claims: found }, { host, signal })
      return { claims: found, proveAtNode: () => untilAborted(prove(), signal) }
    },
  }))
}

/** Creates the tasks of one worker. They throw like `ChangeSource.fetch`. */
export function createClaimTasks(clock: Clock) {
  const depsOf = (attempt: Attempt, host: TaskContext<ClaimHost>) => ({
    ...hostedClients(host, attempt),
    clock,
    profile: { now: () => attempt },
    hasTrie: () => attempt.hasTrie,
    notifications: {
      accountsOf: (header) => host.request('accountsOf', header),
    } satisfies ClaimSourceDeps['notifications'],
  })

  return {
    /** Runs a source. Returns the claims if they are left to the local trie. */
    async fetchClaims(
      attempt: Attempt & { readonly name: ClaimSourceName },
      host: TaskContext<ClaimHost>,
    ): Promise<ProvenChanges | Unavailable | 'gap' | Uint8Array> {
      const deps = depsOf(attempt, host)
      const found = await createClaimSources(deps.client, deps)[attempt.name].fetch(
        attempt.block,
        host.signal,
      )
      return typeof found === 'object' && 'claims' in found ? packClaims(found.claims) : found
    },

    proveAtNode(attempt: Attempt & { readonly claims: Uint8Array }, host: TaskContext<ClaimHost>) {
      return proveAtNode(unpackClaims(attempt.claims), attempt.block, {
        ...depsOf(attempt, host),
        signal: host.signal,
      })
    },
  }
}

/** Awaits a task, but throws the signal's reason as soon as it is aborted. */
async function untilAborted<T>(task: Promise<T>, signal: AbortSignal): Promise<T> {
  const result = await orAborted(task, signal)
  if (result === undefined) throw signal.reason
  return result
}
