/** The tables that the Ponder test indexer writes. */
import { onchainTable } from 'ponder'

/** Everything that Ponder reports about one log or call, as JSON. */
export const event = onchainTable('event', (t) => ({ id: t.text().primaryKey(), json: t.text().notNull() }))

/** A sum over all transfers: it stays wrong after one gap, duplicate or missed reorg. */
export const holder = onchainTable('holder', (t) => ({
  id: t.hex().primaryKey(),
  balance: t.bigint().notNull(),
}))
