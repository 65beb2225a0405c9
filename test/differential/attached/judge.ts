/**
 * Compares a cluster's response with the archive node's response at the same block. A difference is never
 * retried: the archive keeps every block, so chain movement cannot explain it.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Hex } from '#base/lib/bytes.ts'
import type { BlockId } from '#test/e2e/geth/attached/rig.ts'
import { post } from '#test/support/json-rpc.ts'
import { firstDifference, parseExactly, shown } from '#test/conformance/runner/compare.ts'
import { type RpcReply, type Deviation, type Deviations, deviationOf } from '#test/differential/deviations.ts'
import { batchText, type Request, requestText } from '#test/differential/requests.ts'
import { queryCluster, type ClusterResponse, finalityTagsOf } from './query-cluster.ts'
import { asSent, asPinned, type BlockSelector, type Query } from './query.ts'

export type Verdict =
  | { readonly kind: 'equal' }
  | { readonly kind: 'allowed'; readonly deviation: Deviation }
  | { readonly kind: 'different'; readonly what: string; readonly ours: string; readonly twins: string }
  /** The archive had a different head in every attempt. */
  | { readonly kind: 'moved' }

export interface Judged {
  readonly verdict: Verdict
  readonly own: ClusterResponse
  /** The request to the archive. */
  readonly pinned: Request
}

export interface JudgeContext {
  readonly cluster: string
  readonly twin: string
  /** Returns the hash of block `number` on the branch that ends at `head`. */
  ancestor(head: Hex, number: number): Hex | undefined
  /** Returns the block that the chain announced as safe or finalized together with this head. */
  finalityAt(head: BlockId, tag: 'safe' | 'finalized'): BlockId | undefined
  /** Returns the latest block of the chain. */
  tip(): BlockId
  /** Intended differences of a cluster whose node is not geth. */
  readonly deviations?: Deviations
  /** Returns the hashes of the blocks that have been reorged out. */
  readonly sideBlocks?: () => readonly Hex[]
  /** Returns true for a block up to the cluster's first head, which may be the one after which the feed starts. */
  readonly isBeforeFeed?: (hash: Hex) => boolean
}

const TRIES = 20
const TRY_AGAIN_MS = 100
/**
 * Safe and finalized heads propagate separately from blocks, so they may arrive this many blocks early or
 * late.
 */
const FINALITY_SKEW_BLOCKS = 8

export async function judge(query: Query, sides: JudgeContext): Promise<Judged> {
  for (let tries = 1; ; tries++) {
    const own = await queryCluster(sides.cluster, query)
    const { head } = own
    const request = asSent(query)
    const wrong = (what: string): Judged => ({
      own,
      pinned: request,
      verdict: { kind: 'different', what, ours: shown(own.answer), twins: 'not asked' },
    })
    if (head === undefined) return wrong('the response does not report its head')
    if (sides.ancestor(head.hash, head.number) !== head.hash)
      return wrong(`no chain has the head ${head.hash}`)
    const late = finalityTagsOf(query).find(
      (tag) => !isValidFinality(own.finality.get(tag), tag, head, sides),
    )
    if (late !== undefined) return wrong(`${late} is ${own.finality.get(late)?.number} at ${head.number}`)

    let isBeforeFeed = false
    const pinned = asPinned(query, (selector) => {
      const block = resolveSelector(selector, head, own, sides)
      if (block !== undefined && sides.isBeforeFeed?.(block.hash)) isBeforeFeed = true
      return block
    })
    const theirs = await queryArchive(sides.twin, pinned, query.about, head)
    if (theirs !== undefined && !isAbove(theirs, head))
      return { own, pinned, verdict: compared({ request, isBeforeFeed }, theirs, own, sides) }
    if (tries === TRIES) return { own, pinned, verdict: { kind: 'moved' } }
    await sleep(TRY_AGAIN_MS)
  }
}

/**
 * Checks a safe or finalized block. A cluster that is far behind its node may know a later one than was
 * announced with its head.
 */
function isValidFinality(
  got: BlockId | undefined,
  tag: 'safe' | 'finalized',
  head: BlockId,
  { ancestor, finalityAt, tip }: JudgeContext,
): boolean {
  const announced = finalityAt(head, tag)
  if (got === undefined || announced === undefined) return got === announced
  const isOnChain = ancestor(head.hash, got.number) === got.hash
  const highest = Math.max(announced.number + FINALITY_SKEW_BLOCKS, finalityAt(tip(), tag)?.number ?? 0)
  return isOnChain && got.number >= announced.number - FINALITY_SKEW_BLOCKS && got.number <= highest
}

function resolveSelector(
  { names }: BlockSelector,
  head: BlockId,
  { finality }: ClusterResponse,
  { ancestor }: JudgeContext,
): BlockId | undefined {
  if (names === 'latest') return head
  if (names === 'safe' || names === 'finalized') return finality.get(names)
  if (typeof names === 'string') return { hash: names, number: Number.NaN }
  const hash = ancestor(head.hash, names)
  return hash && { hash, number: names }
}

/** geth 1.17.8 has failed a valid `eth_getLogs` with this error of its log index, while its chain grew. */
const INDEX_MOVED = 'failed to retrieve log value pointer'

/**
 * Queries the archive. Returns undefined if it is not on the chain that the cluster served, or has just
 * moved.
 */
async function queryArchive(
  url: string,
  request: Request,
  about: Query['about'],
  head: BlockId,
): Promise<RpcReply | undefined> {
  // geth looks up the parent of a traced block by number, which fails during a reorg.
  if (about === 'block' && request.method !== 'debug_traceBlockByHash')
    return parseExactly(await (await post(url, requestText(request))).text()) as RpcReply
  const at = about === 'head' ? 'latest' : `0x${head.number.toString(16)}`
  const look: Request = { method: 'eth_getBlockByNumber', params: [at, false] }
  const text = await (await post(url, batchText([look, request, look]))).text()
  const [before, response, after] = parseExactly(text) as RpcReply[]
  const isSame = [before, after].every((one) => (one?.result as { hash?: Hex } | null)?.hash === head.hash)
  return isSame && !response?.error?.message?.startsWith(INDEX_MOVED) ? response : undefined
}

/**
 * Detects a transaction in a block above `head`, which the archive may have because it is ahead of the
 * cluster.
 */
function isAbove({ result }: RpcReply, head: BlockId): boolean {
  const number = (result as { blockNumber?: unknown } | null | undefined)?.blockNumber
  return typeof number === 'string' && Number(number) > head.number
}

function compared(
  asked: { readonly request: Request; readonly isBeforeFeed: boolean },
  theirs: RpcReply,
  { answer: own, isForwarded, head }: ClusterResponse,
  { deviations, sideBlocks, tip }: JudgeContext,
): Verdict {
  const what = firstDifference(theirs, own, { words: 'count' })
  if (what === undefined) return { kind: 'equal' }
  const isBehind = head?.hash !== tip().hash
  const deviation = deviationOf(
    {
      ...asked,
      geth: theirs,
      ours: own,
      by: 'gateway',
      sides: sideBlocks?.() ?? [],
      head: head?.number,
      isForwarded,
      isBehind,
    },
    deviations,
  )
  return deviation === undefined
    ? { kind: 'different', what, ours: shown(own), twins: shown(theirs) }
    : { kind: 'allowed', deviation }
}
