/** Sends one request to geth and to Drover, and compares results, error codes, messages and data. */
import { setTimeout as sleep } from 'node:timers/promises'
import { firstDifference, parseExactly, shown } from '#test/conformance/runner/compare.ts'
import { httpEndpoint } from '#test/conformance/runner/http-endpoint.ts'
import { DeletedSideBlocks } from './deleted-side-blocks.ts'
import { type RpcReply, type Deviation, type Deviations, deviationOf, NO_RESPONSE } from './deviations.ts'
import { batchText, type Request, requestText } from './requests.ts'

export type By = 'replica' | 'gateway'
export interface Urls extends Readonly<Record<By, string>> {
  readonly geth: string
}

export type Outcome =
  | { readonly kind: 'same' }
  | { readonly kind: 'allowed'; readonly deviation: Deviation }
  | { readonly kind: 'different'; readonly what: string; readonly geth: string; readonly ours: string }

/** Attempts for a request that differs while heads are moving. */
const TRIES = 5
const TRY_AGAIN = -32_005
const RETRY_DELAY_MS = 250
const RETRIES_MAX = 100
/** Differences in a result, or in the pending block's state root or hash, which some of geth's errors name. */
const OF_PENDING_BLOCK = /^result.*, got (?!nothing)|"(missing trie node |header #\[|block #\[).*, got "\1/
const HEAD: Request = { method: 'eth_getBlockByNumber', params: ['latest', false] }
const PENDING: Request = { method: 'eth_getBlockByNumber', params: ['pending', false] }

export interface NodePair {
  compare(request: Request, by: By): Promise<Outcome>
  /** Sends the requests as one batch, and returns the first difference. */
  compareBatch(requests: readonly Request[], by: By): Promise<Outcome>
}

export interface PairOptions {
  /** Additional intended differences. */
  readonly deviations?: Deviations
  /** The number of the latest block. */
  readonly head?: number
  /** The node's gas cap, if it is not geth's default. */
  readonly gasCap?: number | undefined
  /**
   * Set for a cluster that is attached to geth, on a chain that stands still. No request is repeated, because
   * neither a refusal nor a response that is only right the second time is acceptable. Where geth has pruned what
   * the cluster still has, the response must equal that of `archive`.
   */
  readonly attached?: { readonly archive: string } | undefined
}

export function createNodePair(
  urls: Urls,
  sides: readonly string[],
  { deviations: more, attached, head, gasCap }: PairOptions = {},
): NodePair {
  const endpoints = {
    geth: httpEndpoint(urls.geth),
    replica: httpEndpoint(urls.replica),
    gateway: httpEndpoint(urls.gateway),
  }
  const sideBlocks = new DeletedSideBlocks(
    attached ? sides : [],
    async (text) => parsed(await endpoints.geth.send(text)) as RpcReply,
  )
  const judge = (request: Request, [theirs, own]: readonly [unknown, unknown], by: By): Outcome => {
    const what = firstDifference(theirs, own, { words: 'count' })
    if (what === undefined) return { kind: 'same' }
    const deviation = deviationOf(
      { request, geth: theirs as RpcReply, ours: own as RpcReply, by, sides, head, gasCap },
      more,
    )
    return deviation === undefined
      ? { kind: 'different', what, geth: shown(theirs), ours: shown(own) }
      : { kind: 'allowed', deviation }
  }
  const once = async (requests: readonly Request[], text: string, by: By): Promise<Outcome> => {
    const [theirs, own] = await Promise.all([
      endpoints.geth.send(text).then(parsed, orNoResponse),
      sendWithRetry(by, text),
    ])
    const isBatch = Array.isArray(theirs) && Array.isArray(own) && theirs.length === own.length
    const pairs = isBatch ? theirs.map((reply, i) => [reply, own[i]] as const) : [[theirs, own] as const]
    const outcomes: Outcome[] = []
    for (const [i, replies] of pairs.entries()) {
      const request = requests[i] as Request
      const outcome = judge(request, replies, by)
      await sideBlocks.record(request, replies[0] as RpcReply)
      if (outcome.kind !== 'different') outcomes.push(outcome)
      else if (await sideBlocks.allows(request, replies[1] as RpcReply))
        outcomes.push({ kind: 'allowed', deviation: 'deleted-side-block' })
      else outcomes.push(await judgeByArchive(request, replies, outcome))
    }
    const worst = (kind: Outcome['kind']): Outcome | undefined => outcomes.find((one) => one.kind === kind)
    return worst('different') ?? worst('allowed') ?? { kind: 'same' }
  }
  const judgeByArchive = async (
    request: Request,
    [theirs, own]: readonly [unknown, unknown],
    different: Outcome,
  ): Promise<Outcome> => {
    const { error, result } = theirs as RpcReply
    const isPruned = error !== undefined || result === null || result === '0x'
    if (attached === undefined || !isPruned) return different
    const archived = await httpEndpoint(attached.archive)
      .send(requestText(request))
      .then(parsed, orNoResponse)
    const outcome = judge(request, [archived, own], 'gateway')
    if (outcome.kind === 'different') return different
    return outcome.kind === 'same' ? { kind: 'allowed', deviation: 'retained' } : outcome
  }
  /** Retries while the node responds that it is overloaded. */
  const sendWithRetry = async (by: By, text: string): Promise<unknown> => {
    for (let tries = 0; ; tries++) {
      const response = parsed(await endpoints[by].send(text))
      const isBusy = ([response].flat() as RpcReply[]).some(({ error }) => error?.code === TRY_AGAIN)
      if (!isBusy || attached !== undefined || tries >= RETRIES_MAX) return response
      await sleep(RETRY_DELAY_MS)
    }
  }
  /** Identifies the blocks that a request may read. The result is empty if the heads differ. */
  const heads = async (text: string): Promise<string> => {
    const texts = await Promise.all(Object.values(endpoints).map((each) => each.send(requestText(HEAD))))
    const hashes = new Set(
      texts.map((text) => (JSON.parse(text) as { result?: { hash: string } }).result?.hash),
    )
    const pending = text.includes('"pending"') ? await endpoints.geth.send(requestText(PENDING)) : ''
    return hashes.size === 1 ? `${[...hashes][0]}${pending}` : ''
  }
  /** Even on a chain that stands still, geth rebuilds its pending block with a new timestamp every 2 s. */
  const mayRepeat = (text: string, { what }: { readonly what: string }): boolean =>
    attached === undefined || (text.includes('"pending"') && OF_PENDING_BLOCK.test(what))
  const steady = async (requests: readonly Request[], text: string, by: By): Promise<Outcome> => {
    let outcome = await once(requests, text, by)
    for (let tries = 1; outcome.kind === 'different' && mayRepeat(text, outcome) && tries < TRIES; tries++) {
      const before = await heads(text)
      outcome = await once(requests, text, by)
      if (before !== '' && before === (await heads(text))) break
    }
    return outcome
  }
  return {
    compare: (request, by) => steady([request], requestText(request), by),
    compareBatch: (requests, by) => steady(requests, batchText(requests), by),
  }
}

function orNoResponse(error: unknown): RpcReply {
  if (String(error).includes('TimeoutError')) return NO_RESPONSE
  throw error
}

/** Some of geth's errors print a block number as its address in memory, which differs from call to call. */
export function withoutPointers(text: string): string {
  return text.replace(/(?<="message":"block \{)0x[\da-f]+ /g, '0x ')
}

function parsed(text: string): unknown {
  try {
    return parseExactly(withoutPointers(text))
  } catch {
    return `no JSON: ${text.slice(0, 80)}`
  }
}
