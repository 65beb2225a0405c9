/**
 * Reads the logs of added or removed blocks for a filter. Replicas apply the criteria, so only matching logs
 * are transferred.
 */
import type { BodyRequester } from '#ethereum/rpc/subscriptions/read-block.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { collectBody } from '#base/io/net/http.ts'
import type { BlockChange } from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import { type ResponseItem, type RpcResponse, textOf } from '#ethereum/rpc/server/response.ts'
import { rawFilter } from '#ethereum/rpc/decode/filter.ts'
import { CODE, failed, type RpcError, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { retryFailure } from '#ethereum/rpc/server/retry-reasons.ts'

/** A replica that started after a reorg lacks the removed blocks, but another replica may have them. */
const ATTEMPTS_MAX = 4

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
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++)
    try {
      return await listsIn(await request(body, signal), blocks)
    } catch (error) {
      if (!(error instanceof RpcFailure)) throw error
      const { code } = error.error
      if (code === CODE.tooLarge && blocks.length > 1)
        return readHalves(blocks, criteria, { request, signal })
      // Valid criteria and a block hash can fail with these codes only if the block is missing.
      if (code !== CODE.server && code !== CODE.pruned) throw error
    }
  return undefined
}

async function readHalves(
  blocks: readonly BlockChange[],
  ...rest: [LogCriteria, Parameters<typeof readLogs>[2]]
): Promise<readonly string[] | undefined> {
  const half = Math.ceil(blocks.length / 2)
  const first = await readLogs(blocks.slice(0, half), ...rest)
  const second = first && (await readLogs(blocks.slice(half), ...rest))
  return second && [...(first ?? []), ...second]
}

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
      // All values in a log are hex, so this text can only be the `removed` field.
      lists.push(blocks[i]?.isRemoved ? text.replaceAll('"removed":false', '"removed":true') : text)
    }
    return lists
  } finally {
    response.free?.()
  }
}

/** @throws RpcFailure */
async function listIn(item: ResponseItem): Promise<string> {
  // A replica that lacks the oldest blocks refers an unknown hash to a node.
  if (item.kind === 'forward') throw failed('server', 'unknown block')
  if (item.kind === 'retry' || item.kind === 'silent') throw retryFailure('no_replica')
  const text = fromUtf8(await collectBody({ body: textOf(item) }))
  if (text.startsWith(BEFORE)) return text.slice(BEFORE.length, -1)
  throw new RpcFailure((JSON.parse(text) as { readonly error: RpcError }).error)
}
const BEFORE = '{"jsonrpc":"2.0","id":1,"result":'
