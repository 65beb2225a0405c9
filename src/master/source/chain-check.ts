/** Checks that a feed belongs to this master's chain. */
import { Fault } from '#lib/fault.ts'
import type { Generation } from '#feed/records/records.ts'

type Own = Pick<Generation, 'chainId' | 'genesisHash'> & Partial<Pick<Generation, 'baseStateRoot'>>

/**
 * Compares the feed's chain ID, genesis hash and base state root with the master's own.
 *
 * @throws Fault master/foreign-generation on a mismatch
 */
export function checkSameChain(feed: Generation, own: Own): void {
  for (const field of ['chainId', 'genesisHash', 'baseStateRoot'] as const) {
    if (own[field] === undefined || feed[field] === own[field]) continue
    throw foreignFeedFault(
      `the feed has ${field} ${feed[field]}, but this master's execution client has ${own[field]}: use a separate feed for each chain`,
      { field, feed: String(feed[field]), own: String(own[field]) },
    )
  }
}

export function foreignFeedFault(message: string, detail: Record<string, unknown>): Fault {
  return new Fault('master/foreign-generation', message, detail)
}
