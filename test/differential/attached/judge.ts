/**
 * Compares a cluster's response with the archive node's response at the same block. A difference is never
 * retried: the archive keeps every block, so chain movement cannot explain it.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Hex } from '#lib/bytes.ts'
import type { BlockName } from '#test/e2e/geth/attached/rig.ts'
import { post } from '#test/support/json-rpc.ts'
import { firstDifference, parseExactly, shown } from '#test/conformance/runner/judge.ts'
import { type Answer, type Deviation, deviationOf } from '#test/differential/deviations.ts'
import { batchText, type Request, requestText } from '#test/differential/requests.ts'
import { askCluster, type ClusterAnswer, marksOf } from './ask-cluster.ts'
import { asAsked, asPinned, type Place, type Question } from './question.ts'

export type Verdict =
  | { readonly kind: 'equal' }
  | { readonly kind: 'allowed'; readonly deviation: Deviation }
  | { readonly kind: 'different'; readonly what: string; readonly ours: string; readonly twins: string }
  /** The archive had a different head in every attempt. */
  | { readonly kind: 'moved' }

export interface Judged {
  readonly verdict: Verdict
  readonly own: ClusterAnswer
  /** The request to the archive. */
  readonly pinned: Request
}

export interface Sides {
  readonly cluster: string
  readonly twin: string
  /** Returns the hash of block `number` on the branch that ends at `head`. */
  ancestor(head: Hex, number: number): Hex | undefined
  /** Returns the block that the chain announced as safe or finalized together with this head. */
  markAt(head: BlockName, tag: 'safe' | 'finalized'): BlockName | undefined
  /** Returns the latest block of the chain. */
  tip(): BlockName
}

const TRIES = 20
const TRY_AGAIN_MS = 100
/**
 * Safe and finalized heads propagate separately from blocks, so they may arrive this many blocks early or
 * late.
 */
const MARK_APART_BLOCKS = 8

export async function judge(question: Question, sides: Sides): Promise<Judged> {
  for (let tries = 1; ; tries++) {
    const own = await askCluster(sides.cluster, question)
    const { head } = own
    const request = asAsked(question)
    const wrong = (what: string): Judged => ({
      ...{ own, pinned: request },
      verdict: { kind: 'different', what, ours: shown(own.answer), twins: 'not asked' },
    })
    if (head === undefined) return wrong('the response does not report its head')
    if (sides.ancestor(head.hash, head.number) !== head.hash)
      return wrong(`no chain has the head ${head.hash}`)
    const late = marksOf(question).find((tag) => !isMark(own.marks.get(tag), tag, head, sides))
    if (late !== undefined) return wrong(`${late} is ${own.marks.get(late)?.number} at ${head.number}`)

    const pinned = asPinned(question, (place) => meaningOf(place, head, own, sides))
    const theirs = await askTwin(sides.twin, pinned, question.about, head)
    if (theirs !== undefined && !isAbove(theirs, head))
      return { own, pinned, verdict: compared(request, theirs, own.answer) }
    if (tries === TRIES) return { own, pinned, verdict: { kind: 'moved' } }
    await sleep(TRY_AGAIN_MS)
  }
}

/**
 * Checks a safe or finalized block. A cluster that is far behind its client may know a later one than was
 * announced with its head.
 */
function isMark(
  got: BlockName | undefined,
  tag: 'safe' | 'finalized',
  head: BlockName,
  { ancestor, markAt, tip }: Sides,
): boolean {
  const announced = markAt(head, tag)
  if (got === undefined || announced === undefined) return got === announced
  const isOnChain = ancestor(head.hash, got.number) === got.hash
  const highest = Math.max(announced.number + MARK_APART_BLOCKS, markAt(tip(), tag)?.number ?? 0)
  return isOnChain && got.number >= announced.number - MARK_APART_BLOCKS && got.number <= highest
}

function meaningOf(
  { names }: Place,
  head: BlockName,
  { marks }: ClusterAnswer,
  { ancestor }: Sides,
): BlockName | undefined {
  if (names === 'latest') return head
  if (names === 'safe' || names === 'finalized') return marks.get(names)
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
async function askTwin(
  url: string,
  request: Request,
  about: Question['about'],
  head: BlockName,
): Promise<Answer | undefined> {
  // geth looks up the parent of a traced block by number, which fails during a reorg.
  if (about === 'block' && request.method !== 'debug_traceBlockByHash')
    return parseExactly(await (await post(url, requestText(request))).text()) as Answer
  const at = about === 'head' ? 'latest' : `0x${head.number.toString(16)}`
  const look: Request = { method: 'eth_getBlockByNumber', params: [at, false] }
  const text = await (await post(url, batchText([look, request, look]))).text()
  const [before, answer, after] = parseExactly(text) as Answer[]
  const isSame = [before, after].every((one) => (one?.result as { hash?: Hex } | null)?.hash === head.hash)
  return isSame && !answer?.error?.message?.startsWith(INDEX_MOVED) ? answer : undefined
}

/**
 * Detects a transaction in a block above `head`, which the archive may have because it is ahead of the
 * cluster.
 */
function isAbove({ result }: Answer, head: BlockName): boolean {
  const number = (result as { blockNumber?: unknown } | null | undefined)?.blockNumber
  return typeof number === 'string' && Number(number) > head.number
}

function compared(request: Request, theirs: Answer, own: Answer): Verdict {
  const what = firstDifference(theirs, own, { words: 'count' })
  if (what === undefined) return { kind: 'equal' }
  const deviation = deviationOf({ request, geth: theirs, ours: own, by: 'gateway', sides: [] })
  return deviation === undefined
    ? { kind: 'different', what, ours: shown(own), twins: shown(theirs) }
    : { kind: 'allowed', deviation }
}
