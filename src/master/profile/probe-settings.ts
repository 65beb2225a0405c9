/**
 * Learns a node's JSON-RPC settings from how it responds. No probe changes anything, searches a block
 * or runs more than a few EVM instructions. On geth's default flags they take a few requests, and a raised limit takes
 * about 15 more. Over HTTP and WebSocket, some of them are batches of 1,000 to 5,001 calls of `eth_chainId`.
 */
import type { ClientSettings } from '#ethereum/chain/client-settings.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'

/** geth's default for the addresses of a filter and the calls of a batch. */
const DEFAULT_COUNT = 1_000
/** A node that accepts more addresses than this counts as unlimited. Such a request is still below 1 MB. */
const COUNT_MAX = 20_000
/** The largest batch that is tried, because a proxy may send each call of a batch to the node. */
const BATCH_MAX = 5_000
/** An address to which no key is known. */
export const NOBODY = '0x00000000000000000000000000000000d20fe2d2'
const NO_BLOCK = `0x${'00'.repeat(32)}`
/**
 * Code that returns the result of GAS, and the gas that a call has spent by then: 21,000 intrinsic gas, and 2
 * for GAS.
 */
const RETURN_GAS = { code: '0x5a60005260206000f3', spent: 21_002n }

/**
 * Probes the settings one after the other, and passes each result to `onFound`, so that a failure keeps the earlier
 * ones. A setting that the node does not reveal is reported as undefined.
 *
 * @throws the errors of ExecutionClient.request
 */
export async function probeSettings(
  client: ExecutionClient,
  onFound: (name: keyof ClientSettings, value: number | undefined) => void,
): Promise<void> {
  onFound('gasCap', await probeGasCap(client))
  onFound('logRangeLimit', await probeRangeLimit(client))

  // Search for the limit on addresses with filters for a block that does not exist. A filter is within the limit if it
  // gets the same error as one with a single address.
  const unknownBlock = messageOf(await queryAddresses(client, 1))
  const acceptsAddresses = async (count: number): Promise<boolean | undefined> => {
    const message = messageOf(await queryAddresses(client, count))
    if (/topics per search position/.test(message)) return false
    return message === unknownBlock ? true : undefined
  }

  // Skip the search unless that error is about the block, because the node may otherwise be refusing the method itself.
  const isSearching = /^unknown block|block not found|header.* not found/i.test(unknownBlock)
  onFound('logQueryLimit', isSearching ? await findLimit(acceptsAddresses, COUNT_MAX) : undefined)

  // Probe batches only on geth. Other nodes reject a batch without a call's id, so that on a socket the error cannot
  // be matched to its request.
  const isLikeGeth = unknownBlock === 'unknown block'
  const batchLimit = isLikeGeth ? await findLimit((n) => acceptsBatch(client, n), BATCH_MAX) : undefined
  onFound('batchRequestLimit', batchLimit === 0 ? undefined : batchLimit)
}

/**
 * Fetches the priority fee that the node suggests at its head, in wei per gas.
 *
 * @returns undefined if the node suggests none
 * @throws the errors of ExecutionClient.request
 */
export async function fetchSuggestedTip(client: ExecutionClient): Promise<number | undefined> {
  const tip = quantityOf(await client.request('eth_maxPriorityFeePerGas', []))
  return tip !== undefined && tip <= Number.MAX_SAFE_INTEGER ? Number(tip) : undefined
}

/**
 * Finds the gas cap of calls. geth states it when it rejects an unfunded call. On other nodes, a call returns
 * the gas that it has left.
 */
async function probeGasCap(client: ExecutionClient): Promise<number | undefined> {
  const unfunded = { from: NOBODY, to: NOBODY, value: `0x${'f'.repeat(32)}` }
  const rejection = messageOf(await client.request('eth_call', [unfunded, 'latest']))
  const stated = /\(supplied gas (\d{1,20})\)$/.exec(rejection)?.[1]
  if (stated !== undefined) return toLimit(BigInt(stated))

  const overrides = { [NOBODY]: { code: RETURN_GAS.code } }
  const left = quantityOf(await client.request('eth_call', [{ to: NOBODY }, 'latest', overrides]))
  if (left === undefined) return undefined

  // Discard a cap that is not a multiple of 1,000. Such a result means that the chain has other intrinsic
  // costs, or that the call was limited by the protocol's gas cap for a transaction (EIP-7825), and not by
  // the node's setting.
  const cap = toLimit(left + RETURN_GAS.spent)
  return cap % 1_000 === 0 ? cap : undefined
}

/** Converts a cap to a setting, in which 0 means unlimited. */
function toLimit(value: bigint): number {
  return value > Number.MAX_SAFE_INTEGER ? 0 : Number(value)
}

/**
 * Finds the limit on the block range of `eth_getLogs`. The probe costs nothing, because geth checks the
 * length of a range before it notices that the range lies far above its head.
 */
async function probeRangeLimit(client: ExecutionClient): Promise<number | undefined> {
  const range = { fromBlock: '0x10000000000', toBlock: '0x20000000000', address: NOBODY }
  const message = messageOf(await client.request('eth_getLogs', [range]))
  const stated = /^exceed maximum block range:? (\d{1,15})$/.exec(message)?.[1]
  return stated === undefined ? undefined : Number(stated)
}

/**
 * Sends a log filter with `count` addresses. It searches nothing, because nodes count the addresses before
 * they find that its block does not exist.
 */
function queryAddresses(client: ExecutionClient, count: number): Promise<RpcOutcome> {
  return client.request('eth_getLogs', [{ blockHash: NO_BLOCK, address: Array(count).fill(NOBODY) }])
}

/** Returns whether the node accepts a batch of `count` calls, or undefined if its response does not show that. */
async function acceptsBatch(client: ExecutionClient, count: number): Promise<boolean | undefined> {
  const outcome = await client.requestBatch?.('eth_chainId', count)
  if (outcome === undefined) return undefined
  if ('result' in outcome) return true
  return outcome.error.message === 'batch too large' ? false : undefined
}

/**
 * Finds the highest count that the node accepts, trying geth's default first.
 *
 * @param accepts resolves to undefined if the response says nothing about the limit
 * @returns 0 if it accepts more than `max`, and undefined if a response was inconclusive
 */
async function findLimit(
  accepts: (count: number) => Promise<boolean | undefined>,
  max: number,
): Promise<number | undefined> {
  const guesses = [DEFAULT_COUNT + 1, DEFAULT_COUNT, max + 1]
  let accepted = 1
  let rejected = max + 2

  while (rejected - accepted > 1) {
    const count = guesses.find((n) => n > accepted && n < rejected) ?? Math.floor((accepted + rejected) / 2)
    const isAccepted = await accepts(count)
    if (isAccepted === undefined) return undefined
    if (isAccepted) accepted = count
    else rejected = count
  }

  return accepted > max ? 0 : accepted
}

function quantityOf(outcome: RpcOutcome): bigint | undefined {
  const result = 'result' in outcome ? outcome.result : undefined
  return typeof result === 'string' && /^0x[\da-f]{1,64}$/i.test(result) ? BigInt(result) : undefined
}

function messageOf(outcome: RpcOutcome): string {
  return 'error' in outcome ? String(outcome.error.message) : ''
}
