/** Event handlers of the Ponder test indexer. */
import { ponder } from 'ponder:registry'
import schema from 'ponder:schema'
import { stringify } from 'viem'

ponder.on('Token:Transfer', async ({ event, context: { db, client, contracts } }) => {
  const { to, value } = event.args
  const { abi, address } = contracts.Token
  const supply = await client.readContract({ abi, address, functionName: 'totalSupply' })
  await db.insert(schema.event).values({ id: event.id, json: stringify({ event, supply }) })
  await db
    .insert(schema.holder)
    .values({ id: to, balance: value })
    .onConflictDoUpdate(({ balance }) => ({ balance: balance + value }))
})

ponder.on('Token.mint()', async ({ event, context: { db } }) => {
  await db.insert(schema.event).values({ id: event.id, json: stringify({ event }) })
})
