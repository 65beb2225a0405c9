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
import type { Session } from './session.ts'

const CHECK_INTERVAL_MS = 5_000
const LOG_INTERVAL_MS = 30_000

export class ClientSync {
  readonly #session: Session
  #loggedMs = 0

  constructor(session: Session) {
    this.#session = session
  }

  /** Keeps the condition `master/client-syncing` up to date until the signal is aborted. */
  async watch(signal: AbortSignal): Promise<void> {
    for (;;) {
      await this.#session.deps.clock.sleep(CHECK_INTERVAL_MS, signal)
      // Other checks report a node that does not respond.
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
    const { deps, options } = this.#session
    while (await this.#check()) await deps.clock.sleep(options.heartbeatMs, signal)
  }

  async #check(): Promise<boolean> {
    const { conditions, deps } = this.#session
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

  async #describe(): Promise<string | undefined> {
    const { isDevNode, deps } = this.#session
    if (isDevNode) return undefined
    const { client } = deps
    const head = (await fetchRef(client, 'latest'))?.number
    if (head === undefined) return undefined
    const progress = await describeSync(client, head)
    if (progress !== undefined || head > 0) return progress
    const chain = {
      chainId: await fetchChainId(client),
      genesisHash: (await fetchGenesisHeader(client)).hash,
    }
    return publicBlockTimeMs(chain) === undefined
      ? undefined
      : 'it is at the genesis block of a public chain, and has not found newer blocks yet'
  }
}
