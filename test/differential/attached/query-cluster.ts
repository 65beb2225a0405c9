/**
 * Sends one query to a cluster, and reads from the response headers at which head it was served and whether
 * it was forwarded to a node.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Hex } from '#base/lib/bytes.ts'
import type { BlockId } from '#test/e2e/geth/attached/rig.ts'
import { post } from '#test/support/json-rpc.ts'
import { parseExactly } from '#test/conformance/runner/compare.ts'
import type { RpcReply } from '#test/differential/deviations.ts'
import { batchText, type Request, requestText } from '#test/differential/requests.ts'
import { asSent, selectorsOf, type Query, type Tag } from './query.ts'

export interface ClusterResponse {
  readonly answer: RpcReply
  /** Undefined if the response does not report its head. */
  readonly head: BlockId | undefined
  /** The blocks that `safe` and `finalized` resolved to. A tag without a block is absent. */
  readonly finality: ReadonlyMap<Tag, BlockId>
  /** True if a node produced part of the response. */
  readonly isForwarded: boolean
  /** How often the cluster responded that the result is not available yet. */
  readonly waits: number
}

const NOT_YET = -32_005
const RETRY_DELAY_MS = 250
const RETRIES_MAX = 120

/**
 * Sends the query as the last call of a batch. A batch is served at one block, so the calls before it reveal
 * what its tags resolve to.
 */
export async function queryCluster(url: string, query: Query): Promise<ClusterResponse> {
  const request = asSent(query)
  const tags = finalityTagsOf(query)
  const ofTags = tags.map((tag): Request => ({ method: 'eth_getBlockByNumber', params: [tag, false] }))
  const text = tags.length === 0 ? requestText(request) : batchText([...ofTags, request])
  for (let waits = 0; ; waits++) {
    const response = await post(url, text)
    const body = parseExactly(await response.text())
    const responses = (Array.isArray(body) ? body : [body]) as RpcReply[]
    if (waits < RETRIES_MAX && responses.some(({ error }) => error?.code === NOT_YET)) {
      await sleep(RETRY_DELAY_MS)
      continue
    }
    return {
      waits,
      head: headOf(response),
      finality: namedBy(tags, responses),
      answer: responses.at(-1) as RpcReply,
      isForwarded: response.headers.has('x-drover-forwarded'),
    }
  }
}

export function finalityTagsOf(query: Query): Exclude<Tag, 'latest'>[] {
  const named = new Set(selectorsOf(query.params).map(({ names }) => names))
  return (['safe', 'finalized'] as const).filter((tag) => named.has(tag))
}

function namedBy(tags: readonly Tag[], responses: readonly RpcReply[]): ReadonlyMap<Tag, BlockId> {
  const finality = new Map<Tag, BlockId>()
  for (const [i, tag] of tags.entries()) {
    const block = responses[i]?.result as { readonly hash: Hex; readonly number: Hex } | undefined | null
    if (block) finality.set(tag, { hash: block.hash, number: Number(block.number) })
  }
  return finality
}

function headOf({ headers }: Response): BlockId | undefined {
  const number = headers.get('x-block-number')
  const hash = headers.get('x-block-hash')
  return number === null || hash === null ? undefined : { number: Number(number), hash: hash as Hex }
}
