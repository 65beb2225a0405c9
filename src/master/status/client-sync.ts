/**
 * Watches whether the node is syncing, and logs its progress. A feed must not begin before the node has
 * synced, or the cluster would serve an old block as the latest.
 *
 * `eth_syncing` does not show every case. A node without peers knows no target, and then looks like a new dev
 * chain. On a public chain, a head at block 0 therefore counts as syncing too.
 */
import { publicBlockTimeMs } from '#ethereum/chain/fork/public-chains.ts'
import { fetchChainId, fetchGenesisHeader, fetchRef } from '#master/client/fetch.ts'
import { describeSync } from '#master/profile/probe.ts'
import { isTransientClientError } from '#master/client/transient-errors.ts'
import type { FollowerDeps, FollowerOptions } from '#master/deps.ts'
import type { MasterConditions } from '#master/metrics.ts'

const CHECK_INTERVAL_MS = 5_000
const LOG_INTERVAL_MS = 30_000

interface ClientSyncParts {
  readonly options: Pick<FollowerOptions, 'heartbeatMs'>
  readonly deps: Pick<FollowerDeps, 'client' | 'clock' | 'log'>
  readonly conditions: MasterConditions
  readonly isDevNode: () => boolean
}

export class ClientSync {
  readonly #parts: ClientSyncParts
  /** When the progress was last logged, or the sync was first noticed. */
  #loggedMs = 0

  constructor(parts: ClientSyncParts) {
    this.#parts = parts
  }

  /** Keeps the condition `master/client-syncing` up to date until the signal is aborted. */
  async watch(signal: AbortSignal): Promise<void> {
    for (;;) {
      await this.#parts.deps.clock.sleep(CHECK_INTERVAL_MS, signal)

      // Ignore a node that does not respond, because the health checks report that.
      await this.#check().catch((error: unknown) => {
        if (!isTransientClientError(error)) throw error
      })
    }
  }

  /**
   * Resolves once the node has synced.
   *
   * @throws the errors of ExecutionClient.request, and the signal's reason
   */
  async wait(signal: AbortSignal): Promise<void> {
    const { deps, options } = this.#parts
    while (await this.#check()) await deps.clock.sleep(options.heartbeatMs, signal)
  }

  /** Updates the condition, logs the progress now and then, and returns whether the node is syncing. */
  async #check(): Promise<boolean> {
    const { conditions, deps } = this.#parts
    const progress = await this.#describe()

    const nowMs = deps.clock.nowMs()
    if (!conditions.has('master/client-syncing')) this.#loggedMs = nowMs
    conditions.set('master/client-syncing', progress !== undefined, { progress })

    if (progress !== undefined && nowMs - this.#loggedMs >= LOG_INTERVAL_MS) {
      deps.log.info('node is still syncing', { progress })
      this.#loggedMs = nowMs
    }
    return progress !== undefined
  }

  /** Describes the progress of the node's sync, or returns undefined if it is not syncing. */
  async #describe(): Promise<string | undefined> {
    const { isDevNode, deps } = this.#parts
    if (isDevNode()) return undefined

    const { client } = deps
    const head = (await fetchRef(client, 'latest'))?.number
    if (head === undefined) return undefined

    const progress = await describeSync(client, head)
    if (progress !== undefined || head > 0) return progress

    // The node is at block 0, which counts as syncing only on a public chain.
    const chain = {
      chainId: await fetchChainId(client),
      genesisHash: (await fetchGenesisHeader(client)).hash,
    }
    if (publicBlockTimeMs(chain) === undefined) return undefined
    return 'it is at the genesis block of a public chain, and has not found newer blocks yet'
  }
}
