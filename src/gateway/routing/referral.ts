/**
 * Referrals: retries the calls that one replica cannot serve on a replica that stores more. Replicas differ
 * in the parts of the chain that they store, in their history window, and in whether they keep a trie. A
 * replica marks each call that it cannot serve; those calls go to another holder of the same head, and the
 * responses are merged back in order. So the gateway never parses the parameters of the many calls that any
 * replica can serve.
 */
import { covers, type NeededPart } from '#chain/part.ts'
import { utf8 } from '#lib/bytes.ts'
import type { Link } from '#link/client.ts'
import type { RpcResponse, ResponseItem } from '#rpc/response.ts'
import { type Call, readBody } from '#rpc/envelope.ts'
import { errorText } from '#rpc/errors.ts'
import { lacksKeys, lacksRules, oldStateBlock } from '#rpc/forward-reasons.ts'
import { partReadBy } from '#rpc/method-parts.ts'
import { methodOf } from '#rpc/method-table.ts'
import { retryError } from '#rpc/retry-reasons.ts'

/** Further replicas tried for calls that the first cannot serve, before a master or upstream is used. */
const REFERRALS_MAX = 3
/** Replicas with the same history window prune at slightly different times. */
const PRUNING_SKEW_BLOCKS = 8
/** Methods that only a replica with a state trie serves. */
const WITH_TRIE: ReadonlySet<string> = new Set(['eth_getProof', 'eth_simulateV1'])

export interface ReplicaResponse {
  readonly response: RpcResponse
  /** The replica that responded. If several did, the one that searched the most blocks. */
  readonly from: Link
}

/**
 * Sends a body to a holder that satisfies `fits`. Resolves to `none` if there is no such replica, and to
 * `stalled` or `unreachable` if there is one but it did not respond.
 */
export type QueryMatchingReplica = (
  body: Uint8Array,
  fits: (link: Link) => boolean,
) => Promise<ReplicaResponse | 'none' | 'stalled' | 'unreachable'>

/** A call that has no response yet. */
interface UnservedCall {
  readonly index: number
  readonly call: Call
  readonly part: NeededPart
  /** The oldest block that it reads, if that is known. */
  block: number | 'pending' | undefined
  /** The last replica that could not serve it. */
  by: Link
}

export async function referCalls(
  body: Uint8Array,
  first: ReplicaResponse,
  query: QueryMatchingReplica,
): Promise<ReplicaResponse> {
  const { batch } = first.response
  const items = [...first.response.items]
  let open = openCalls(body, first)
  let { from } = first
  for (let round = 0; round < REFERRALS_MAX && open.length > 0; round++) {
    const texts = open.map(({ call }) => call.requestText).join()
    const next = await query(utf8(batch ? `[${texts}]` : texts), (link) =>
      open.some((one) => mayHaveMore(link, one)),
    )
    if (next === 'stalled' || next === 'unreachable')
      for (const { index, call } of open) items[index] = toRetry(items[index] as Referred, call, next)
    if (typeof next === 'string' || next.response.items.length !== open.length) break
    for (const [i, one] of open.entries()) {
      if (!covers(coverageOf(next.from).holds, one.part)) continue
      const item = next.response.items[i] as ResponseItem
      const [previous, block] = [items[one.index] as Referred, oldBlockOf(item)]
      one.block ??= block
      // A replica that lacks only some keys of an old state can still fetch them.
      if (lacksKeys(previous.request) && (block ?? Infinity) < coverageOf(next.from).historyFrom) continue
      items[one.index] = item
      one.by = next.from
    }
    if (coverageOf(next.from).chainFrom < coverageOf(from).chainFrom) from = next.from
    open = open.filter(({ index }) => isReferred(items[index]))
  }
  // Do not forward these calls to a master: no replica has checked them against the served chain, and the
  // execution client would receive all reads.
  for (const { index, call, part } of open.filter(lacksItsPart)) {
    const error = retryError('no_replica_with_data', `${call.method} needs --serve ${part}`)
    items[index] = { kind: 'retry', json: errorText(call.idText, error) }
  }
  return { response: { ...first.response, items }, from }
}

type Referred = ResponseItem & { kind: 'forward' }

/**
 * Makes the fallback error of a call retryable. An execution client may still serve it, but if that lacks the
 * block, the caller must retry instead of concluding that the block was pruned.
 */
function toRetry({ request }: Referred, { idText }: Call, state: 'stalled' | 'unreachable'): Referred {
  const error = retryError('no_replica_with_data')
  const read = JSON.parse(request)
  return {
    kind: 'forward',
    request: JSON.stringify({
      ...read,
      isAtReplica: true,
      isReplicaStalled: state === 'stalled',
      // For a transaction, this reason means that the replica has found it.
      reason: read.reason === 'client_only' ? read.reason : 'replica_down',
    }),
    otherwise: errorText(idText, error),
  }
}

function openCalls(body: Uint8Array, { response, from }: ReplicaResponse): UnservedCall[] {
  const read = readBody(body)
  return (read.kind === 'calls' ? read.items : []).flatMap((item, index) =>
    item.kind === 'call' && isReferred(response.items[index])
      ? {
          index,
          call: item.call,
          part: partReadBy(item.call.method, item.call.params),
          block: oldestBlockOf(item.call) ?? oldBlockOf(response.items[index]),
          by: from,
        }
      : [],
  )
}

function oldBlockOf(item: ResponseItem | undefined): number | undefined {
  return item?.kind === 'forward' ? oldStateBlock(item.otherwise) : undefined
}

/** No replica has more rules for a block than the master had. */
function isReferred(item: ResponseItem | undefined): boolean {
  return item?.kind === 'forward' && !lacksRules(item.request)
}

function lacksItsPart({ by, part }: UnservedCall): boolean {
  return part !== 'all' && !covers(coverageOf(by).holds, part)
}

function mayHaveMore(link: Link, { call, part, block, by }: UnservedCall): boolean {
  const [other, own] = [coverageOf(link), coverageOf(by)]
  if (link.group === by.group || !covers(other.holds, part)) return false
  if (!covers(own.holds, part)) return true
  if (block === 'pending') return false
  if (WITH_TRIE.has(call.method) && other.keepsTrie !== own.keepsTrie) return other.keepsTrie
  const reaches = (from: 'chainFrom' | 'historyFrom', skew: number): boolean =>
    block === undefined
      ? other[from] + skew < own[from]
      : other[from] < own[from] && other[from] <= block && block <= own[from]
  if (part !== 'state' && reaches('chainFrom', 0)) return true
  const hasMoreKeys = other.isWhole && !own.isWhole && other.historyFrom <= (block ?? Infinity)
  return covers(part, 'state') && (reaches('historyFrom', PRUNING_SKEW_BLOCKS) || hasMoreKeys)
}

/** Returns false if a replica has older state than `own` only because it has stopped, and will prune it on resuming. */
export function storesMore(link: Link, own: Link): boolean {
  const [a, b] = [coverageOf(link), coverageOf(own)]
  const windowOf = ({ lastStatus }: Link, from: number): number =>
    (lastStatus()?.status.head?.head.number ?? 0) - from
  const isLonger = windowOf(link, a.historyFrom) > windowOf(own, b.historyFrom) + PRUNING_SKEW_BLOCKS
  const isOther = a.holds !== b.holds || a.keepsTrie !== b.keepsTrie || a.isWhole !== b.isWhole
  return isLonger || isOther || a.chainFrom < b.chainFrom
}

/** Returns the oldest block whose logs one of these replicas has, or Infinity. */
export function oldestLogsAmong(links: readonly Link[]): number {
  return Math.min(...links.map((link) => coverageOf(link).chainFrom))
}

function coverageOf({ member: { holds = 'all', keepsTrie = false }, lastStatus }: Link) {
  const reported = lastStatus()?.status
  const status = reported?.kind === 'status' ? reported : undefined
  const permilleOf = (wanted: string) => status?.syncProgress?.find(({ what }) => what === wanted)?.permille
  const triePermille = permilleOf('trie')
  return {
    holds,
    // A replica may build its trie, or lose it, long after the handshake.
    keepsTrie: triePermille === undefined ? keepsTrie : triePermille === 1_000,
    isWhole: status?.hasPartialState !== true || permilleOf('state') === 1_000,
    historyFrom: status?.historyFrom ?? Infinity,
    chainFrom: holds === 'state' ? Infinity : (status?.backfilledFrom ?? status?.chainFrom ?? Infinity),
  }
}

/**
 * Returns the oldest block that a call reads, or undefined if it specifies a block hash or a transaction hash
 * instead of a number.
 */
export function oldestBlockOf({ method, params }: Call): number | 'pending' | undefined {
  const blockParam = methodOf(method)?.block
  if (blockParam === undefined || !Array.isArray(params) || method === 'eth_feeHistory') return undefined
  const given = params[blockParam.index] ?? 'latest'
  const selector: unknown = given.fromBlock ?? given.blockNumber ?? given
  if (selector === 'pending') return selector
  if (selector === 'latest') return Infinity
  return typeof selector === 'string' && /^0x[\da-f]{1,13}$/i.test(selector) ? Number(selector) : undefined
}
