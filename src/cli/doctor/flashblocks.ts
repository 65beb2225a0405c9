/**
 * Finds out whether a node has flashblocks: parts of the next block that a sequencer publishes in advance. It
 * checks whether the node returns the receipt of a transaction before the block that includes it. This test
 * works over any connection, whereas the flashblock subscriptions need a WebSocket or IPC.
 */
import type { Clock } from '#base/io/clock.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { Finding } from '#master/profile/findings.ts'

/**
 * How often the test is tried. Between a block and the next flashblock, `pending` is the latest block and the
 * test is inconclusive, so the attempts together must take longer than that interval.
 */
const ATTEMPTS = 4
const INTERVAL_MS = 200

const FINDING: Finding = {
  topic: 'flashblocks',
  status: 'ok',
  text: 'the node has receipts before their blocks. By default, receipts and reads of pending wait until the cluster serves the block that they reveal. Give the gateways --preconfirmations to return them at once, and to spread those reads over the nodes (docs/reference/chains.md#flashblocks)',
}

type Client = Pick<ExecutionClient, 'request'>

/** Returns a finding if the node has flashblocks. */
export async function checkFlashblocks(client: Client, clock: Clock): Promise<Finding[]> {
  for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
    if (attempt > 0) await clock.sleep(INTERVAL_MS)

    const isEarly = await hasEarlyReceipt(client)
    if (isEarly !== undefined) return isEarly ? [FINDING] : []
  }
  return []
}

/** Returns whether a transaction of the pending block has a receipt, or undefined if that block is not after the head. */
async function hasEarlyReceipt(client: Client): Promise<boolean | undefined> {
  const resultOf = async (method: string, ...params: unknown[]) => {
    const outcome = await client.request(method, params)
    return 'result' in outcome ? outcome.result : undefined
  }

  const pending = (await resultOf('eth_getBlockByNumber', 'pending', false)) as Record<string, unknown> | null
  if (!Array.isArray(pending?.['transactions'])) return false

  const hash: unknown = pending['transactions'].at(-1)
  const receipt = hash === undefined ? undefined : await resultOf('eth_getTransactionReceipt', hash)

  // Read the head last, because a block that has arrived in the meantime would explain the receipt.
  const head = Number(await resultOf('eth_blockNumber'))
  if (Number(pending['number']) <= head) return undefined
  return Number((receipt as { readonly blockNumber?: unknown } | null | undefined)?.blockNumber) > head
}
