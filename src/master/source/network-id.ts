/** The id of the network that a client belongs to. It is an option of the client, and may differ from the chain id. */
import type { Generation } from '#feed/records/records.ts'
import type { ExecutionClient } from '#master/client/client.ts'

/** The first record of a new feed with the client's own answer to net_version, if it gives a number. */
export async function withNetworkId(feed: Generation, client: ExecutionClient): Promise<Generation> {
  const outcome = await client.ask('net_version', [])
  const said = 'error' in outcome ? '' : String(outcome.result)
  return /^\d{1,19}$/.test(said) ? { ...feed, networkId: BigInt(said) } : feed
}
