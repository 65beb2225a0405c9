/**
 * The `GET /status/chain` endpoint: what `drover status` shows of the chain itself. The gateway makes these reads on its
 * own behalf, so that they do not count as callers' traffic, and their failures do not count as callers' failures.
 */
import { utf8 } from '#base/lib/bytes.ts'
import type { ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import { type BodyRequester, resultOf } from '#ethereum/rpc/subscriptions/read-block.ts'

/** The body of the response. A field is absent if it cannot be read. */
export interface ChainFacts {
  readonly nextForks?: readonly ScheduledFork[] | undefined
  /** The timestamp of the requested block, in Unix seconds. */
  readonly timestamp?: number | undefined
}

/** Reads the scheduled forks and, given a block's hash, its timestamp. */
export async function readChainFacts(
  blockHash: string | undefined,
  request: BodyRequester,
  signal: AbortSignal,
): Promise<ChainFacts> {
  const read = async <Result>(method: string, ...params: string[]): Promise<Result | null> => {
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
    return JSON.parse((await resultOf(await request(body, signal))) ?? 'null') as Result | null
  }

  const [status, header] = await Promise.all([
    read<ChainFacts>('drover_status'),
    blockHash === undefined ? null : read<{ readonly timestamp: string }>('eth_getHeaderByHash', blockHash),
  ])
  return { nextForks: status?.nextForks, timestamp: header === null ? undefined : Number(header.timestamp) }
}
