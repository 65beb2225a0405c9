import { onchainTable } from 'ponder'

/** All that ponder tells about one log or call, as JSON. */
export const event = onchainTable('event', (t) => ({ id: t.text().primaryKey(), json: t.text().notNull() }))

/** A sum over all transfers: it stays wrong after one gap, repeat or missed reorganisation. */
export const holder = onchainTable('holder', (t) => ({
  id: t.hex().primaryKey(),
  balance: t.bigint().notNull(),
}))
