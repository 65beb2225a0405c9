/**
 * Reads the logs of added or removed blocks for a filter. Replicas apply the criteria, so only matching logs
 * are transferred.
 */
import type { BodyRequester } from '#ethereum/rpc/subscriptions/read-block.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { collectBody } from '#base/io/net/http.ts'
import { markRemoved } from '#ethereum/rpc/subscriptions/machine/log-index.ts'
import type { BlockChange } from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import { type ResponseItem, type RpcResponse, textOf } from '#ethereum/rpc/server/response.ts'
import { rawFilter } from '#ethereum/rpc/decode/filter.ts'
import { CODE, failed, type RpcError, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { retryFailure } from '#ethereum/rpc/server/retry-reasons.ts'

/**
 * How often a batch is tried. A replica that started after a reorg lacks the removed blocks, but another may
 * have them.
 */
const ATTEMPTS_MAX = 4
/** The text before the result in a successful response. */
const RESULT_PREFIX = '{"jsonrpc":"2.0","id":1,"result":'

/** Addresses and topics as the caller specified them. */
export type LogCriteria = Readonly<Record<string, unknown>>

/**
 * Returns the matching logs of each block as a JSON array without its brackets, or undefined if the queried
 * replicas lack a block.
 *
 * @throws RpcFailure -32005 if no replica is available, or the replica's own error
 */
export async function readLogs(
  blocks: readonly BlockChange[],
  criteria: LogCriteria,
  { request, signal }: { readonly request: BodyRequester; readonly signal: AbortSignal },
): Promise<readonly string[] | undefined> {
  const { address, topics } = rawFilter(criteria)
  const calls = blocks.map(({ block }) => ({
    jsonrpc: '2.0',
    id: 1,
    method: 'eth_getLogs',
    params: [{ blockHash: block.hash, address, topics }],
  }))
  const body = utf8(JSON.stringify(calls))

  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    try {
      return await listsIn(await request(body, signal), blocks)
    } catch (error) {
      if (!(error instanceof RpcFailure)) throw error

      const { code } = error.error
      if (code === CODE.tooLarge && blocks.length > 1)
        return readHalves(blocks, criteria, { request, signal })

      // With valid criteria and a block hash, these codes can only mean that the replica lacks the block.
      const isBlockMissing = code === CODE.server || code === CODE.pruned
      if (!isBlockMissing) throw error
    }
  }
  return undefined
}

/** Reads the logs of a batch that was too large, in two halves. */
async function readHalves(
  blocks: readonly BlockChange[],
  criteria: LogCriteria,
  source: Parameters<typeof readLogs>[2],
): Promise<readonly string[] | undefined> {
  const half = Math.ceil(blocks.length / 2)
  const first = await readLogs(blocks.slice(0, half), criteria, source)
  if (first === undefined) return undefined

  const second = await readLogs(blocks.slice(half), criteria, source)
  return second && [...first, ...second]
}

/** Extracts each block's logs from the response to a batch, and marks those of removed blocks as removed. */
async function listsIn(
  response: RpcResponse | undefined,
  blocks: readonly BlockChange[],
): Promise<readonly string[]> {
  if (response === undefined) throw retryFailure('no_replica')

  try {
    // A single error for the whole batch means that it exceeded a limit, as with criteria of thousands of
    // values.
    if (response.items.length !== blocks.length) throw failed('tooLarge', 'too many blocks in one batch')

    const lists = []
    for (const [i, item] of response.items.entries()) {
      const text = (await listIn(item)).slice(1, -1)
      lists.push(blocks[i]?.isRemoved ? markRemoved(text) : text)
    }
    return lists
  } finally {
    response.free?.()
  }
}

/**
 * Returns the JSON array of logs in the response to one `eth_getLogs`.
 *
 * @throws RpcFailure if the call has failed
 */
async function listIn(item: ResponseItem): Promise<string> {
  // Treat a call that the replica wants forwarded to a node as an unknown block. A replica that lacks the
  // oldest blocks responds like that to a hash that it does not know.
  if (item.kind === 'forward') throw failed('server', 'unknown block')
  if (item.kind === 'retry' || item.kind === 'silent') throw retryFailure('no_replica')

  const text = fromUtf8(await collectBody({ body: textOf(item) }))
  if (text.startsWith(RESULT_PREFIX)) return text.slice(RESULT_PREFIX.length, -1)
  throw new RpcFailure((JSON.parse(text) as { readonly error: RpcError }).error)
}
