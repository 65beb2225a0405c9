/**
 * Sends requests to a node and a gateway (the two *sides*), and reports for each call how the two replies
 * compare (its `Verdict`).
 *
 * Block tags are replaced by the *common block*, the newest one that both sides have. On a live chain, the
 * replies can still differ through no fault of Drover, so a request with a mismatch is sent again in three
 * cases:
 *
 * - A reorg has replaced the block meanwhile.
 * - The call has no block parameter, like `eth_gasPrice`, and a side's head has moved.
 * - The node was ahead of the gateway, and the mismatch may concern its newer blocks.
 *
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
import { PortableTrial } from './portable-trial.ts'
import { judge, judgeGenerated, judgeOutcomes, type Verdict } from '#ethereum/rpc/compare/judge.ts'

/**
 * How long the common block is reused before it is looked up again. It is short, so that the node cannot
 * prune that block's state in the meantime.
 */
const BLOCK_AGE_MS_MAX = 1_000
/** How long to wait until both sides are on the same branch, or until the gateway has the node's head. */
const CATCH_UP_MS_MAX = 20_000
const POLL_INTERVAL_MS = 200
const ATTEMPTS_MAX = 3
/** The length of a block hash in hex, with its 0x prefix. */
const HASH_LENGTH = 66

/** The movements of the chain that can explain a mismatch, each with the reason for reporting the call as skipped. */
const SKIP_REASONS = {
  reorg: 'a reorg replaced the block',
  /** The node was ahead, and the gateway has caught up since. */
  caughtUp: 'the gateway was behind the node',
  /** The node was ahead, and the gateway has not caught up in time. */
  stillBehind: 'the gateway was behind the node',
  /** The call has no block parameter, and its result depends on the moment at which it was served. */
  differentInputs: 'it differs, but the two sides had different heads or suggested tips',
}
type Cause = keyof typeof SKIP_REASONS

/** The two sides of a comparison. `client` is the node. */
export interface Pair {
  readonly client: Endpoint
  readonly gateway: Endpoint
}

/** A block that both the node and the gateway have, to which calls are pinned. */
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
  /**
   * Who served the call behind the gateway, such as a replica or the node. Undefined if the call was not
   * sent, or the gateway did not report it.
   */
  readonly from?: CallSource | undefined
  /** The call's share of the time that the node took for its request. Undefined if it was not sent. */
  readonly nodeMs?: number
}

/** Receives the result of each call, and the latencies of each request. */
export interface Observer {
  verdict(call: Call, verdict: Verdict, context: CallContext): void
  latency(method: string, ms: { readonly client: number; readonly gateway: number }): void
}

/** Sends requests to both the node and the gateway, and reports a `Verdict` for each call to the observer. */
export class Comparison {
  readonly portable = new PortableTrial()
  readonly #mode: Mode
  readonly #observer: Observer
  /** The last lookup of the common block, and when it finished. `atMs` is Infinity while it is in progress. */
  #common: { readonly block: Promise<CommonBlock>; atMs: number } | undefined

  constructor(mode: Mode, observer: Observer) {
    this.#mode = mode
    this.#observer = observer
  }

  /**
   * Returns a recent block that both sides have. Concurrent requests share one lookup.
   *
   * @throws Fault compare/unreachable, compare/diverged
   */
  commonBlock(pair: Pair): Promise<CommonBlock> {
    if (this.#common === undefined || performance.now() - this.#common.atMs > BLOCK_AGE_MS_MAX) {
      const common = {
        block: findCommonBlock(pair).finally(() => {
          common.atMs = performance.now()
        }),
        atMs: Infinity,
      }
      this.#common = common
    }
    return this.#common.block
  }

  /**
   * Sends one request to both sides, and reports a `Verdict` for each of its calls. If a movement of the
   * chain may explain the mismatches, it first sends the request again, up to `ATTEMPTS_MAX` times in all.
   *
   * @throws the errors of `commonBlock`
   */
  async compare(given: Request, pair: Pair): Promise<void> {
    const calls = given.calls.filter((call) => {
      const reason = whyNotSent(call, this.#mode)
      if (reason !== undefined)
        this.#observer.verdict(call, { kind: 'skipped', reason: `not sent: ${reason}` }, { request: given })
      return reason === undefined
    })
    const hasSubmission = calls.some(({ method }) => isSubmission(method))
    const judgeReplies = chooseJudge(this.#mode)

    for (let attempt = 1; calls.length > 0; attempt++) {
      const block = await this.commonBlock(pair)
      const request = { isBatch: given.isBatch, calls: calls.map((call) => pinCall(call, block.tags)) }

      // Let the node respond to a transaction first, because it would reject one that the gateway has just
      // forwarded to it.
      const sent = pair.client.send(request)
      if (hasSubmission) await sent
      const [client, gateway] = await Promise.all([
        sent,
        pair.gateway.send(this.#mode.untrustedRules ? withNearestRules(request) : request),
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

      // Send the request again if a movement of the chain explains its mismatches. A retry is useless while the
      // gateway is still behind, and a transaction is sent only once.
      const cause = mismatches.length === 0 ? undefined : await this.#explain(mismatches, block, pair)
      const canRetry = attempt < ATTEMPTS_MAX && !hasSubmission
      if (canRetry && cause !== undefined && cause !== 'stillBehind') continue

      const reason = skipReasonOf(cause, hasSubmission)
      const nodeMs = client.ms / calls.length
      for (const { call, replies, verdict, from } of outcomes) {
        const isExplained = reason !== undefined && verdict.kind === 'different'
        const context = { request, from, nodeMs }
        this.#observer.verdict(call, isExplained ? { kind: 'skipped', reason } : verdict, context)
        await this.portable.add(call, { reply: replies[0], from }, pair)
      }
      return
    }
  }

  /**
   * Finds a movement of the chain that may explain all mismatches of a request. It checks, in this order:
   * 1. `reorg`: the common block was replaced, or every call names a block that was reorged out.
   * 2. `differentInputs`: the remaining calls depend on a head or a suggested tip that differed between the sides.
   * 3. `caughtUp` or `stillBehind`: every call may concern a block that only the node had.
   *
   * Returns undefined if none of these applies.
   */
  async #explain(
    mismatches: readonly Mismatch[],
    block: CommonBlock,
    pair: Pair,
  ): Promise<Cause | undefined> {
    // Check whether a reorg has replaced the common block.
    const hashes = await Promise.all([pair.client, pair.gateway].map((side) => hashAt(side, block.number)))
    if (hashes.some((hash) => hash !== block.hash)) {
      this.#common = undefined
      return 'reorg'
    }

    // Count the calls that name a block which is no longer canonical, and which one side has deleted already.
    let explained = 0
    for (const mismatch of mismatches) if (await lacksSideBlock(mismatch, pair)) explained++
    if (explained === mismatches.length) return 'reorg'

    // Add the calls that the two sides may have served at different heads, or with different suggested tips.
    const sides = [pair.client, pair.gateway].map(
      (side) => (call: Call) => side.call(call.method, ...(call.params as unknown[])),
    )
    for (const { call } of mismatches) if (!(await hasSameInputs(call, block.hash, sides))) explained++
    if (explained === mismatches.length) {
      this.#common = undefined
      return 'differentInputs'
    }

    // If the node's newer blocks may have caused every mismatch, wait until the gateway has them too.
    const clientHead = await headOf(pair.client, '--client')
    if (clientHead <= block.number || !mismatches.every((one) => mayConcernNewerBlock(one, block.number)))
      return undefined

    const untilMs = performance.now() + CATCH_UP_MS_MAX
    while (performance.now() < untilMs) {
      if ((await headOf(pair.gateway, '--gateway')) >= clientHead) return 'caughtUp'
      await sleep(POLL_INTERVAL_MS)
    }
    return 'stillBehind'
  }
}

/**
 * Returns the reason for which the mismatches of a request's last attempt are reported as skipped, or
 * undefined if they are reported as differences.
 */
function skipReasonOf(cause: Cause | undefined, hasSubmission: boolean): string | undefined {
  if (cause === undefined) return undefined

  // After `caughtUp`, a request without a transaction is retried until its attempts run out. If it still
  // differs then, the gateway's lag was not the cause.
  if (cause === 'caughtUp' && !hasSubmission) return undefined

  return SKIP_REASONS[cause]
}

/** Returns the function that compares two replies in this mode. */
function chooseJudge({ untrustedRules, isGenerated }: Mode): typeof judge {
  if (untrustedRules) return judgeOutcomes
  return isGenerated ? judgeGenerated : judge
}

/**
 * Wraps each call so that a replica executes it under the nearest rules. Without trusted rules, the call would
 * otherwise be forwarded to the same node that it is compared with.
 */
function withNearestRules({ isBatch, calls }: Request): Request {
  const method = 'drover_callWithNearestRules'
  return { isBatch, calls: calls.map((call) => ({ method, params: [call.method, call.params] })) }
}

/** A call to which the node and the gateway gave different replies. */
interface Mismatch {
  readonly call: Call
  readonly replies: readonly Reply[]
}

/**
 * Returns true if the call names a block by its hash, that block has been reorged out, and one side has no
 * result for it. The node and the gateway delete such blocks at different times.
 */
async function lacksSideBlock({ call, replies }: Mismatch, { client, gateway }: Pair): Promise<boolean> {
  // Find the block hash among the parameters. It is given either bare or as `{ blockHash }` (EIP-1898).
  const index = methodOf(call.method)?.blocks.find(({ by }) => by === 'block')?.index ?? -1
  const selector = [call.params].flat()[index]
  const hash = (selector as { readonly blockHash?: unknown } | null | undefined)?.blockHash ?? selector
  if (typeof hash !== 'string' || hash.length !== HASH_LENGTH) return false

  const doBothHaveResults = replies.every(({ result }) => result != null && result !== '0x')
  if (doBothHaveResults) return false

  // Get the block's number from a side that still has it, and compare its hash with the node's canonical one.
  for (const side of [client, gateway]) {
    const { result } = await side.call('eth_getHeaderByHash', hash)
    const number = (result as { readonly number?: string } | null | undefined)?.number
    const canonical = number === undefined ? undefined : await hashAt(client, Number(number))
    if (canonical !== undefined) return canonical !== hash.toLowerCase()
  }
  return false
}

/**
 * Returns true if the mismatch may be due to a block above `number`, which only one side has. That is so if
 * one side did not find what the call asks for, or if the call or a reply names such a block.
 */
function mayConcernNewerBlock({ call, replies }: Mismatch, number: number): boolean {
  const isNewer = (value: unknown): boolean =>
    typeof value === 'string' && /^0x[\da-f]{1,13}$/i.test(value) && Number(value) > number
  const params = [call.params].flat() as readonly ({ readonly toBlock?: unknown } | null)[]
  if (params.some((param) => isNewer(param) || isNewer(param?.toBlock))) return true

  return replies.some(({ result, error }) => {
    // A transaction's `blockNumber` is null while it is pending.
    const included = (result as { readonly blockNumber?: unknown } | null | undefined)?.blockNumber
    return (
      result === null ||
      included === null ||
      isNewer(included) ||
      /not found|unknown block/.test(error?.message ?? '')
    )
  })
}

/**
 * Returns the block at the lower of the two heads, and waits until both sides agree on its hash.
 *
 * @throws Fault compare/unreachable, compare/diverged
 */
async function findCommonBlock({ client, gateway }: Pair): Promise<CommonBlock> {
  const untilMs = performance.now() + CATCH_UP_MS_MAX
  for (;;) {
    const [nodeHead, gatewayHead] = await Promise.all([
      headOf(client, '--client'),
      headOf(gateway, '--gateway'),
    ])
    const number = Math.min(nodeHead, gatewayHead)
    const [hash, gatewayHash] = await Promise.all([hashAt(client, number), hashAt(gateway, number)])

    if (hash !== undefined && hash === gatewayHash) {
      const tags: Record<string, string> = { latest: quantityText(number) }
      for (const tag of ['safe', 'finalized']) {
        const tagged = (await blockAt(gateway, tag))?.number
        if (tagged !== undefined) tags[tag] = quantityText(Math.min(number, Number(tagged)))
      }
      return { number, hash, tags, lag: nodeHead - number }
    }

    if (performance.now() > untilMs)
      throw new Fault(
        'compare/diverged',
        `block ${number} is ${hash ?? 'unavailable'} at the node, but ${gatewayHash ?? 'unavailable'} at the gateway: check that both follow the same chain`,
      )
    await sleep(POLL_INTERVAL_MS)
  }
}

/**
 * Returns the number of one side's head, with a few retries.
 *
 * @param flag the option that names this side, for the error message
 * @throws Fault compare/unreachable
 */
async function headOf(side: Endpoint, flag: string): Promise<number> {
  for (let attempt = 1; ; attempt++) {
    const { result, error } = await side.call('eth_blockNumber')
    if (typeof result === 'string' && Number.isSafeInteger(Number(result))) return Number(result)

    const mayNeedKey = flag === '--gateway' && error?.code === CODE.invalidRequest
    const hint = mayNeedKey ? '. Set it with --api-key' : ''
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
