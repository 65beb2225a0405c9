/** Refuses a feed that another chain began. */
import { Fault } from '#lib/fault.ts'
import type { Generation } from '#feed/records/records.ts'

type Own = Pick<Generation, 'chainId' | 'genesisHash'> & Partial<Pick<Generation, 'baseStateRoot'>>

/** @throws Fault master/foreign-generation */
export function refuseOtherChain(feed: Generation, own: Own): void {
  for (const field of ['chainId', 'genesisHash', 'baseStateRoot'] as const) {
    if (own[field] === undefined || feed[field] === own[field]) continue
    throw foreign(
      `the feed belongs to ${field} ${feed[field]}, this master's client to ${own[field]}: give this chain a feed of its own`,
      { field, feed: String(feed[field]), own: String(own[field]) },
    )
  }
}

export function foreign(message: string, detail: Record<string, unknown>): Fault {
  return new Fault('master/foreign-generation', message, detail)
}
