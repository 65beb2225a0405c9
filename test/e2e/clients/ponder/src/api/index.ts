/** HTTP endpoints through which the test reads the Ponder indexer's tables. */
import { db } from 'ponder:api'
import { event, holder } from 'ponder:schema'
import { Hono } from 'hono'
import { stringify } from 'viem'

const rowsOf = (table) => async (context) =>
  context.text(stringify(await db.select().from(table).orderBy(table.id)))

export default new Hono().get('/events', rowsOf(event)).get('/holders', rowsOf(holder))
