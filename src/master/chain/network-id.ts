/** Fetches the node's network ID (`net_version`). It is a node option, and may differ from the chain ID. */
import { parseUint64 } from '#base/lib/json-integer.ts'
import type { Generation } from '#cluster/feed/records/records.ts'
import type { ExecutionClient } from '#master/client/client.ts'

/** Adds the node's `net_version`, if it is a number, to the first record of a new feed. */
export async function withNetworkId(feed: Generation, client: ExecutionClient): Promise<Generation> {
  const outcome = await client.request('net_version', [])
  const networkId = 'error' in outcome ? undefined : parseUint64(String(outcome.result))
  return networkId === undefined ? feed : { ...feed, networkId }
}
