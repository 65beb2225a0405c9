/**
 * Fetches full pending transactions for callers that want more than hashes: first from the execution client
 * that announced each one, then from the others.
 */
import type { Link } from '#link/client.ts'
import type { Asker } from '#link/requests.ts'
import type { Clock } from '#io/clock.ts'
import { askMaster, bodyOf } from '#gateway/forward/ask-master.ts'
import type { Masters } from '#gateway/forward/masters.ts'
import { pendingObject } from '#gateway/forward/not-in-a-block.ts'
import { FORWARD_CONCURRENCY } from '#gateway/limits.ts'
import type { Announced } from './pending.ts'

/**
 * Returns the JSON of each transaction in its pending form. An entry is undefined if no execution client has
 * the transaction any more, because it was replaced, and null if no master responded.
 *
 * @param charactersMax if set, the list ends soon after this total length, or after a null
 */
export type PendingObjects = (
  announced: readonly Announced[],
  limits: { readonly untilMs: number; readonly asker: Asker },
  charactersMax?: number,
) => Promise<readonly (string | null | undefined)[]>

export function createPendingObjects(parts: {
  readonly masters: Pick<Masters, 'ordered'>
  readonly clock: Clock
}): PendingObjects {
  const { masters, clock } = parts
  return async (announced, limits, charactersMax) => {
    const lookUp = async ({ hash, by }: Announced): Promise<string | null | undefined> => {
      let isAnswered = false
      const body = bodyOf('eth_getTransactionByHash', [hash])
      for (const link of new Set<Link>([by, ...masters.ordered()])) {
        const answer = await askMaster(link, body, { ...limits, clock })
        isAnswered ||= answer !== undefined
        if (answer?.kind !== 'result' || answer.json === 'null') continue
        return JSON.stringify(pendingObject(JSON.parse(answer.json) as Record<string, unknown>))
      }
      return isAnswered ? undefined : null
    }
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
