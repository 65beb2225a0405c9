/**
 * Fetches full pending transactions that a master has announced only by hash: first from the node
 * that announced each one, then from the others.
 */
import type { Link } from '#cluster/link/client.ts'
import type { Caller } from '#cluster/link/requests.ts'
import type { Clock } from '#base/io/clock.ts'
import { requestMaster, encodeCall } from '#gateway/forward/master-request.ts'
import type { MasterSelector } from '#gateway/forward/master-selector.ts'
import { pendingObject } from '#gateway/forward/transaction-lookup.ts'
import { FORWARD_CONCURRENCY } from '#gateway/limits.ts'
import type { Announced } from './pending.ts'

/**
 * Returns the JSON of each transaction as a node shows it while it is pending. An entry is undefined if no
 * node has the transaction any more, because it was replaced, and null if no master responded.
 *
 * @param charactersMax if set, the result is cut short after the batch in which its total length exceeds
 * this, or in which an entry is null
 */
export type FetchPendingTransactions = (
  announced: readonly Announced[],
  limits: { readonly untilMs: number; readonly caller: Caller },
  charactersMax?: number,
) => Promise<readonly (string | null | undefined)[]>

export function createPendingTransactionFetcher(deps: {
  readonly masters: Pick<MasterSelector, 'ordered'>
  readonly clock: Clock
}): FetchPendingTransactions {
  const { masters, clock } = deps

  return async (announced, limits, charactersMax) => {
    const lookUp = async ({ hash, by, json }: Announced): Promise<string | null | undefined> => {
      if (json !== undefined) return json

      let hasResponse = false
      const body = encodeCall('eth_getTransactionByHash', [hash], { cause: 'check' })
      for (const link of new Set<Link>([by, ...masters.ordered()])) {
        const { value: response } = await requestMaster(link, body, { ...limits, clock })
        hasResponse ||= response !== undefined
        if (response?.kind !== 'result' || response.json === 'null') continue

        return JSON.stringify(pendingObject(JSON.parse(response.json) as Record<string, unknown>))
      }
      return hasResponse ? undefined : null
    }

    // Look the transactions up in batches of bounded concurrency.
    const found: (string | null | undefined)[] = []
    let length = 0
    for (let at = 0; at < announced.length; at += FORWARD_CONCURRENCY) {
      const texts = await Promise.all(announced.slice(at, at + FORWARD_CONCURRENCY).map(lookUp))
      found.push(...texts)

      for (const text of texts) length += text?.length ?? 0
      if (charactersMax !== undefined && (length > charactersMax || texts.includes(null))) break
    }
    return found
  }
}
