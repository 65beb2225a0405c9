/**
 * Sends requests to a node and a gateway at the same block, and reports a verdict for each call.
 *
 * Block tags are replaced by the newest block that both have. That is not enough on a live chain, so a mismatch is
 * sent again in three cases: a reorg has replaced the block meanwhile, the call reads a head that has moved, or the
 * node was ahead and one side lacked what the other returned.
 * Any other mismatch is reported at once, even if a second attempt would hide it.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { Fault } from '#base/lib/fault.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import {
  type Call,
  hasSameInputs,
  isSubmission,
  type Mode,
  pinCall,
  type Reply,
  type Request,
  type Tags,
  whyNotSent,
} from '#ethereum/rpc/compare/calls.ts'
import type { CallSource } from '#ethereum/rpc/compare/sources.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { Endpoint } from './endpoint.ts'
import { judge, judgeGenerated, judgeOutcomes, type Verdict } from '#ethereum/rpc/compare/judge.ts'

/** The common block is looked up again after this long, so that the node never prunes its state. */
const BLOCK_AGE_MS_MAX = 1_000
/** How long to wait until both are on the same branch, or until the gateway has the node's head. */
const CATCH_UP_MS_MAX = 20_000
const POLL_INTERVAL_MS = 200
const ATTEMPTS_MAX = 3
const EXCUSES = {
  reorg: 'a reorg replaced the block',
  ahead: 'the gateway was behind the node',
  behind: 'the gateway was behind the node',
  moment: 'it differs, but the two sides had different heads or suggested tips',
}

export interface Pair {
  readonly client: Endpoint
  readonly gateway: Endpoint
}

export interface CommonBlock {
  readonly number: number
  readonly hash: string
  readonly tags: Tags
  /** Blocks by which the gateway was behind the node. */
  readonly lag: number
}

export interface CallContext {
  /** The request as it was sent, which contains the call. */
  readonly request: Request
  /** Who answered the call for the gateway. Undefined if it was not sent, or the gateway has not said. */
  readonly from?: CallSource | undefined
}

export interface Observer {
  verdict(call: Call, verdict: Verdict, context: CallContext): void
  latency(method: string, ms: { readonly client: number; readonly gateway: number }): void
}

/** Sends requests to both the node and the gateway, and reports a verdict for each call. */
export class Comparison {
  readonly #mode: Mode
  readonly #observer: Observer
  #common: { readonly block: Promise<CommonBlock>; atMs: number } | undefined

  constructor(mode: Mode, observer: Observer) {
    this.#mode = mode
    this.#observer = observer
  }

  /**
   * Returns a recent block that both have. All callers share one lookup.
   *
   * @throws Fault compare/unreachable, compare/diverged
   */
  commonBlock(pair: Pair): Promise<CommonBlock> {
    if (this.#common === undefined || performance.now() - this.#common.atMs > BLOCK_AGE_MS_MAX) {
      const common = {
        block: findCommonBlock(pair).finally(() => (common.atMs = performance.now())),
        atMs: Infinity,
      }
      this.#common = common
    }
    return this.#common.block
  }

  /** Compares one request. @throws the errors of `commonBlock` */
  async compare(given: Request, pair: Pair): Promise<void> {
    const calls = given.calls.filter((call) => {
      const reason = whyNotSent(call, this.#mode)
      if (reason !== undefined)
        this.#observer.verdict(call, { kind: 'skipped', reason: `not sent: ${reason}` }, { request: given })
      return reason === undefined
    })
    const hasSubmission = calls.some(({ method }) => isSubmission(method))
    const { untrustedRules, isGenerated } = this.#mode
    const judgeReplies = untrustedRules ? judgeOutcomes : isGenerated ? judgeGenerated : judge
    for (let attempt = 1; calls.length > 0; attempt++) {
      const block = await this.commonBlock(pair)
      const request = { isBatch: given.isBatch, calls: calls.map((call) => pinCall(call, block.tags)) }
      const sent = pair.client.send(request)
      // The node would reject a transaction that the gateway has just given it.
      if (hasSubmission) await sent
      const [client, gateway] = await Promise.all([
        sent,
        pair.gateway.send(untrustedRules ? wrapped(request) : request),
      ])
      if (attempt === 1)
        this.#observer.latency(given.isBatch ? '(batch)' : (calls[0] as Call).method, {
          client: client.ms,
          gateway: gateway.ms,
        })
      const outcomes = request.calls.map((call, i) => {
        const replies = [client.replies[i], gateway.replies[i]] as [Reply, Reply]
        return { call, replies, verdict: judgeReplies(call, ...replies), from: gateway.sources?.[i] }
      })
      const mismatches = outcomes.filter(({ verdict }) => verdict.kind === 'different')
      const cause = mismatches.length === 0 ? undefined : await this.#explain(mismatches, block, pair)
      if (cause !== undefined && attempt < ATTEMPTS_MAX && !hasSubmission && cause !== 'behind') continue
      // A mismatch that has outlasted the gateway's catching up is real.
      const reason = cause === undefined || (cause === 'ahead' && !hasSubmission) ? undefined : EXCUSES[cause]
      for (const { call, verdict, from } of outcomes)
        this.#observer.verdict(
          call,
          reason !== undefined && verdict.kind === 'different' ? { kind: 'skipped', reason } : verdict,
          { request, from },
        )
      return
    }
  }

  /**
   * Finds a movement of the chain that may explain mismatches. `ahead` means that the node was ahead and the gateway
   * has caught up since, and `behind` that it has not.
   */
  async #explain(
    mismatches: readonly Mismatch[],
    block: CommonBlock,
    pair: Pair,
  ): Promise<keyof typeof EXCUSES | undefined> {
    const hashes = await Promise.all([pair.client, pair.gateway].map((side) => hashAt(side, block.number)))
    if (hashes.some((hash) => hash !== block.hash)) {
      this.#common = undefined
      return 'reorg'
    }
    let excused = 0
    for (const mismatch of mismatches) if (await lacksSideBlock(mismatch, pair)) excused++
    if (excused === mismatches.length) return 'reorg'
    const sides = [pair.client, pair.gateway].map(
      (side) => (call: Call) => side.call(call.method, ...(call.params as unknown[])),
    )
    for (const { call } of mismatches) if (!(await hasSameInputs(call, block.hash, sides))) excused++
    if (excused === mismatches.length) {
      this.#common = undefined
      return 'moment'
    }
    const clientHead = await headOf(pair.client, '--client')
    if (clientHead <= block.number || !mismatches.every((one) => mayConcernNewerBlock(one, block.number)))
      return undefined
    for (
      const untilMs = performance.now() + CATCH_UP_MS_MAX;
      performance.now() < untilMs;
      await sleep(POLL_INTERVAL_MS)
    )
      if ((await headOf(pair.gateway, '--gateway')) >= clientHead) return 'ahead'
    return 'behind'
  }
}

/** Makes a replica run the calls itself, which it would otherwise forward to the node that it is compared with. */
function wrapped({ isBatch, calls }: Request): Request {
  const method = 'drover_callWithNearestRules'
  return { isBatch, calls: calls.map((call) => ({ method, params: [call.method, call.params] })) }
}

interface Mismatch {
  readonly call: Call
  readonly replies: readonly Reply[]
}

/** Returns true if one side has no result for a block that was reorged out. Each deletes those at its own time. */
async function lacksSideBlock({ call, replies }: Mismatch, { client, gateway }: Pair): Promise<boolean> {
  const index = methodOf(call.method)?.blocks.find(({ by }) => by === 'block')?.index ?? -1
  const selector = [call.params].flat()[index]
  const hash = (selector as { readonly blockHash?: unknown } | null | undefined)?.blockHash ?? selector
  if (typeof hash !== 'string' || hash.length !== 66) return false
  if (replies.every(({ result }) => result != null && result !== '0x')) return false
  for (const side of [client, gateway]) {
    const { result } = await side.call('eth_getHeaderByHash', hash)
    const number = (result as { readonly number?: string } | null | undefined)?.number
    const canonical = number === undefined ? undefined : await hashAt(client, Number(number))
    if (canonical !== undefined) return canonical !== hash.toLowerCase()
  }
  return false
}

/** Returns true if one side lacks the object, or if the call or a reply names a block above `number`. */
function mayConcernNewerBlock({ call, replies }: Mismatch, number: number): boolean {
  const isNewer = (value: unknown): boolean =>
    typeof value === 'string' && /^0x[\da-f]{1,13}$/i.test(value) && Number(value) > number
  const params = [call.params].flat() as readonly ({ readonly toBlock?: unknown } | null)[]
  return (
    params.some((param) => isNewer(param) || isNewer(param?.toBlock)) ||
    replies.some(({ result, error }) => {
      const included = (result as { readonly blockNumber?: unknown } | null | undefined)?.blockNumber
      return (
        result === null ||
        included === null ||
        isNewer(included) ||
        /not found|unknown block/.test(error?.message ?? '')
      )
    })
  )
}

async function findCommonBlock({ client, gateway }: Pair): Promise<CommonBlock> {
  for (const untilMs = performance.now() + CATCH_UP_MS_MAX; ; await sleep(POLL_INTERVAL_MS)) {
    const [theirs, ours] = await Promise.all([headOf(client, '--client'), headOf(gateway, '--gateway')])
    const number = Math.min(theirs, ours)
    const [hash, ourHash] = await Promise.all([hashAt(client, number), hashAt(gateway, number)])
    if (hash !== undefined && hash === ourHash) {
      const tags: Record<string, string> = { latest: quantityText(number) }
      for (const tag of ['safe', 'finalized']) {
        const tagged = (await blockAt(gateway, tag))?.number
        if (tagged !== undefined) tags[tag] = quantityText(Math.min(number, Number(tagged)))
      }
      return { number, hash, tags, lag: theirs - number }
    }
    if (performance.now() > untilMs)
      throw new Fault(
        'compare/diverged',
        `block ${number} is ${hash ?? 'unavailable'} at the node, but ${ourHash ?? 'unavailable'} at the gateway: check that both follow the same chain`,
      )
  }
}

/** @throws Fault compare/unreachable */
async function headOf(side: Endpoint, flag: string): Promise<number> {
  for (let attempt = 1; ; attempt++) {
    const { result, error } = await side.call('eth_blockNumber')
    if (typeof result === 'string' && Number.isSafeInteger(Number(result))) return Number(result)
    const hint = flag === '--gateway' && error?.code === CODE.invalidRequest ? '. Set it with --api-key' : ''
    if (attempt === ATTEMPTS_MAX)
      throw new Fault(
        'compare/unreachable',
        `${flag} does not answer eth_blockNumber: ${error?.message ?? 'the result is not a number'}${hint}`,
      )
    await sleep(attempt * POLL_INTERVAL_MS)
  }
}

async function hashAt(side: Endpoint, number: number): Promise<string | undefined> {
  return (await blockAt(side, quantityText(number)))?.hash
}

async function blockAt(side: Endpoint, block: string) {
  const { result } = await side.call('eth_getBlockByNumber', block, false)
  return result as { readonly number?: string; readonly hash?: string } | null | undefined
}
