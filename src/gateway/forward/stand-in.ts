/**
 * Lets the execution clients stand in for replicas that are absent or stalled (docs/concepts/life-of-a-request.md).
 *
 * The stand-in responds to a body as a replica at the served head would: with a response for each call that a client
 * can serve, a `forward` item for each call that a replica would forward too, and a `retry` item for the rest.
 * Clients are usually ahead of the served head, so once a call is known to be valid, its tags are pinned and its hashes
 * are resolved to numbers. A later block is reported as unknown (P3 in docs/internals/promises.md).
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import type { Clock } from '#io/clock.ts'
import type { Link, Status } from '#link/client.ts'
import type { Resource } from '#link/codec/master-status.ts'
import { checkParams, hasClientParams } from '#rpc/check-params.ts'
import { isMissingData, methodNotFound } from '#rpc/dialect/client-errors.ts'
import { toClientParams } from '#rpc/dialect/client-params.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import { type Call, readBody } from '#rpc/envelope.ts'
import { CODE, errorText, resultText, type RpcError, RpcFailure } from '#rpc/errors.ts'
import { blockParamsOf } from '#rpc/history-reads.ts'
import { MODULES, methodOf } from '#rpc/method-table.ts'
import { oldestSelected, pinParams } from '#rpc/pass-through/pin.ts'
import { type BlockParam, PASS_THROUGH } from '#rpc/pass-through/table.ts'
import { clientTracersOf } from '#rpc/pass-through/tracers.ts'
import type { ResponseItem, RpcResponse } from '#rpc/response.ts'
import { retryError } from '#rpc/retry-reasons.ts'
import { FORWARD_CONCURRENCY, gatewayLimits } from '#gateway/limits.ts'
import type { GatewayEnforced } from '#gateway/routing/endpoint-settings.ts'
import { checkTags, parentSelectors, unknownBlockResponse } from './block-params.ts'
import type { CallLimits } from './endpoint.ts'
import type { Forwarder } from './forward.ts'
import { withinLogLimits } from './log-limits.ts'
import {
  type ForwardRequest,
  type ForwardResponse,
  ON_OTHER_CHAIN,
  TOO_LARGE,
  toForwardResponse,
} from './master-request.ts'
import { type MasterSelector, masterStatus } from './master-selector.ts'
import { FEE_METHODS, feeResponse, withinSettings } from './stand-in-settings.ts'
import { atServedHead, type SearchedRange, searchesPool } from './transaction-lookup.ts'

const BYTES_MAX = gatewayLimits.forwardedBytesMax.value
const NO_REPLICA = retryError('no_replica')
/** Results that a replica has without reading anything. A client's own accounts stay hidden. */
const CONSTANTS: ReadonlyMap<string, unknown> = new Map(
  Object.entries({ eth_accounts: [], net_listening: true }),
)
/** Methods that a replica never forwards, although a client's result will do. */
const ABOUT_THE_SERVER = /^(net_version|web3_clientVersion|web3_sha3)$/
/** Methods whose null means that the client lacks the block. */
const OF_WHOLE_BLOCK = /^(eth_get(Block|Header)|debug_getRawReceipts$)/

export interface StandInResponse {
  readonly response: RpcResponse
  /** Who produced the responses. */
  readonly forwarded: true | 'upstream'
}

export interface StandIn {
  /** Remembers what a replica serves, which still matters once it is gone. */
  onStatus(link: Link, status: Status): void
  /** Returns false without an available execution client. */
  isAvailable(): boolean
  serve(body: Uint8Array, head: HeadContext, limits: CallLimits): Promise<StandInResponse>
  /** Returns how long ago the clients were first found to have left this head, or undefined if they have not. */
  leftForMs(head: HeadContext): number | undefined
}

interface Deps {
  readonly forward: Pick<Forwarder, 'request'>
  readonly masters: Pick<MasterSelector, 'ordered'>
  /** Returns true if a transaction is proven to be in no block below the searched ones. */
  readonly isUnmined: (params: unknown, searched: SearchedRange, limits: CallLimits) => Promise<boolean>
  readonly isShort: () => boolean
  readonly settings: () => GatewayEnforced
  readonly clock: Clock
}

export function createStandIn(deps: Deps): StandIn {
  const { masters } = deps
  let oldestBlock = Infinity
  /** The most blocks below its head for which a replica has had state. */
  let stateBlocks = 0
  let left: { readonly hash: string; readonly sinceMs: number } | undefined
  const mayLack = (resource: Resource): boolean =>
    masters.ordered().some((link) => {
      const oldest = masterStatus(link.lastStatus()?.status)?.client.profile?.oldest[resource]
      return (oldest ?? 0) > Math.max(1, oldestBlock)
    })
  return {
    onStatus({ member }, status) {
      if (status.kind !== 'status') return
      if (member.holds !== 'state')
        oldestBlock = Math.min(oldestBlock, status.backfilledFrom ?? status.chainFrom)
      if (member.holds !== 'index' && status.phase === 'ready')
        stateBlocks = Math.max(stateBlocks, status.head.head.number - status.historyFrom)
    },
    isAvailable: () => masters.ordered().length > 0,
    serve(body, head, limits) {
      const oldestState = head.head.number - stateBlocks
      const { hash } = head.head
      const onChecked = (hasHead: boolean): void => {
        const wasLeft = left?.hash === hash
        if (hasHead && wasLeft) left = undefined
        if (!hasHead && !wasLeft) left = { hash, sinceMs: deps.clock.nowMs() }
      }
      const taskDeps = { ...deps, mayLack, onChecked, oldestBlock, oldestState }
      return new StandInTask(head, limits, taskDeps).run(body)
    },
    leftForMs: ({ head }) => (left?.hash === head.hash ? deps.clock.nowMs() - left.sinceMs : undefined),
  }
}

interface TaskDeps extends Deps {
  /** Returns true if replicas have older blocks than those for which a client has this resource. */
  readonly mayLack: (resource: Resource) => boolean
  /** Called with whether the task's head is on a client's chain, for each call that tells. */
  readonly onChecked: (hasHead: boolean) => void
  /** The first block that a replica has, and the first whose state one has. */
  readonly oldestBlock: number
  readonly oldestState: number
}

/** A response, a call for the dispatcher to forward, or undefined if only a replica can serve the call. */
type Outcome =
  | ForwardResponse
  | { readonly kind: 'forward'; readonly request: ForwardRequest; readonly own?: object }
  | undefined

/** Serves one body. */
class StandInTask {
  readonly #head: HeadContext
  readonly #at: ForwardRequest['at'] & {}
  readonly #limits: CallLimits
  readonly #deps: TaskDeps
  #bytes = 0
  #forwarded: StandInResponse['forwarded'] = true

  constructor(head: HeadContext, limits: CallLimits, deps: TaskDeps) {
    this.#head = head
    this.#at = { number: quantityText(head.head.number), hash: head.head.hash }
    this.#limits = limits
    this.#deps = deps
  }

  async run(body: Uint8Array): Promise<StandInResponse> {
    const read = readBody(body, this.#deps.settings().batchRequestLimit)
    if (read.kind === 'rejected')
      return { response: { batch: false, items: [{ kind: 'responded', json: read.json }] }, forwarded: true }
    const items: ResponseItem[] = []
    const open = read.items.entries()
    const work = async (): Promise<void> => {
      for (const [i, item] of open)
        items[i] =
          item.kind === 'call' ? await this.#itemFor(item.call) : { kind: 'responded', json: item.json }
    }
    await Promise.all(Array.from({ length: Math.min(read.items.length, FORWARD_CONCURRENCY) }, work))
    return { response: { batch: read.batch, items, block: this.#head.head }, forwarded: this.#forwarded }
  }

  async #itemFor(call: Call): Promise<ResponseItem> {
    if (call.notification) return { kind: 'silent' }
    const outcome = await this.#serve(call).catch((error: unknown) => {
      if (error instanceof RpcFailure) return toForwardResponse({ error: error.error })
      throw error
    })
    if (outcome === undefined) return { kind: 'retry', json: errorText(call.idText, NO_REPLICA) }
    if (outcome.kind === 'forward') {
      const request = JSON.stringify({ ...outcome.request, reason: 'stand_in' })
      const error = PASS_THROUGH.has(call.method) ? methodNotFound(call.method) : NO_REPLICA
      const otherwise = outcome.own
        ? resultText(call.idText, JSON.stringify(outcome.own))
        : errorText(call.idText, error)
      return { kind: 'forward', request, otherwise }
    }
    return {
      kind: 'responded',
      json: `{"jsonrpc":"2.0","id":${call.idText},"${outcome.kind}":${outcome.json}}`,
    }
  }

  /** @throws RpcFailure if the call is invalid */
  async #serve(call: Call): Promise<Outcome> {
    const { method } = call
    checkParams(method, call.params)
    const given = call.params ?? []
    if (!Array.isArray(given)) return undefined
    if (CONSTANTS.has(method)) return toForwardResponse({ result: CONSTANTS.get(method) })
    // The dispatcher adds the clients' part to these two.
    if (method === 'rpc_modules') return { kind: 'forward', request: { method }, own: MODULES }
    if (method === 'eth_capabilities')
      return { kind: 'forward', request: { method }, own: { head: this.#at } }
    const context = {
      settings: this.#deps.settings(),
      head: this.#head,
      request: (method: string, params: unknown) => this.#request({ method, params, at: this.#at }),
    }
    if (FEE_METHODS.test(method)) return feeResponse(method, context)
    if (methodOf(method)?.forwarded !== true && !ABOUT_THE_SERVER.test(method)) return undefined
    const isPending = checkTags({ method, params: given }, this.#head, context.settings.logQueryLimit)
    const limited = await withinSettings({ ...call, params: toClientParams(method, given) }, context)
    if (limited === undefined) return undefined
    const params = limited.params as readonly unknown[]
    if (isPending || method === 'eth_fillTransaction') return { kind: 'forward', request: { method, params } }
    if (method === 'eth_getTransactionReceipt') return this.#receipt(params)
    if (searchesPool(method) || method === 'drover_transactionStatus') {
      const isAtReplica = this.#deps.mayLack('tx')
      return { kind: 'forward', request: { method, params, at: this.#at, isAtReplica } }
    }
    return this.#servePinned(call, params)
  }

  async #servePinned(call: Call, unpinned: readonly unknown[]): Promise<Outcome> {
    const { method } = call
    const head = this.#head
    const passedThrough = PASS_THROUGH.get(method)
    const parent = method === 'debug_traceBlock' ? parentSelectors(unpinned[0] as string) : undefined
    const spec = passedThrough ?? { clients: '', blocks: blockParamsOf(method) }
    const selecting = parent ?? unpinned
    const lookups = new Map<string, BlockParam['by']>()
    pinParams(spec, selecting, { head, numberOf: (hash, by) => void lookups.set(hash, by) })
    const numbers = new Map<string, number | undefined>()
    for (const [hash, by] of lookups) numbers.set(hash, await this.#numberOf(hash, by))
    if ([...numbers.values()].includes(undefined)) return undefined
    const chain = { head, numberOf: (hash: string) => numbers.get(hash) }
    const pinning = pinParams(spec, selecting, chain)
    const isClientOnly = passedThrough !== undefined || clientTracersOf(call).length > 0
    if (pinning.kind === 'beyondHead' && !isClientOnly) {
      if (hasClientParams(call)) {
        const checked = await this.#request({ method, params: unpinned })
        if (checked === undefined || isInvalidParams(checked)) return checked
      }
      return unknownBlockResponse(call, pinning, head)
    }
    const isPinned = pinning.kind === 'forward' && pinning.isPinned
    const params = pinning.kind === 'forward' && parent === undefined ? pinning.params : unpinned
    const request = { method, params, ...(isPinned && spec.blocks.length > 0 && { at: this.#at }) }
    // The dispatcher applies the forwarding policy to these.
    if (isClientOnly) return { kind: 'forward', request }
    if (!isPinned) return undefined
    // A block that was found by its hash may be on a side chain, so only the master can tell that it is final.
    const [number = 0] = numbers.values()
    const recent = number > head.finalized.number && { blockNumber: number }
    const response = await this.#request(byHash(request, head) ?? { ...request, ...recent })
    const isAbsent = response?.json === 'null' && OF_WHOLE_BLOCK.test(method)
    if (!isAbsent && !isMissingData(response?.errorKind)) return response
    // The client's response is final, unless a replica will have a better one when it returns.
    const oldest = response?.errorKind === 'prunedState' ? this.#deps.oldestState : this.#deps.oldestBlock
    return oldestSelected(spec, selecting, chain) >= oldest ? undefined : response
  }

  /**
   * Returns the number of a block, or of a transaction's block: Infinity if it is in none, and undefined if the
   * client cannot tell.
   *
   * @throws RpcFailure if the client has pruned it, and no replica has such old blocks
   */
  async #numberOf(hash: string, by: BlockParam['by']): Promise<number | undefined> {
    const { head, safe, finalized } = this.#head
    const tagged = [head, safe, finalized].find((block) => block.hash === hash)
    if (by === 'block' && tagged !== undefined) return tagged.number
    const response = await this.#request(
      by === 'block'
        ? { method: 'eth_getBlockByHash', params: [hash, false], at: this.#at }
        : { method: 'eth_getTransactionByHash', params: [hash], at: this.#at },
    )
    const mayLack = this.#deps.mayLack(by === 'block' ? 'blocks' : 'tx')
    if (response?.errorKind === 'prunedHistory' && !mayLack) throw new RpcFailure(JSON.parse(response.json))
    if (response?.kind !== 'result') return undefined
    const found = JSON.parse(response.json) as Readonly<Record<string, unknown>> | null
    if (found === null) return mayLack ? undefined : Infinity
    return Number(found[by === 'block' ? 'number' : 'blockNumber'] ?? Infinity)
  }

  async #receipt(params: unknown): Promise<Outcome> {
    const method = 'eth_getTransactionReceipt'
    const searched = { head: this.#head, chainFrom: this.#head.head.number + 1 }
    if (await this.#deps.isUnmined(params, searched, this.#limits)) return toForwardResponse({ result: null })
    const response = await this.#request({ method, params, at: this.#at })
    if (response === undefined) return undefined
    if ((response.json === 'null' || isMissingData(response.errorKind)) && this.#deps.mayLack('tx'))
      return undefined
    return atServedHead(method, response, { head: this.#head, chainFrom: Infinity })
  }

  /** Forwards a call. Returns undefined if the clients lack the method or the served head. */
  async #request(request: ForwardRequest): Promise<ForwardResponse | undefined> {
    const { forward, isShort } = this.#deps
    if (this.#bytes > BYTES_MAX) return TOO_LARGE
    if (isShort() || this.#limits.caller.signal.aborted) return undefined
    const response = await forward.request({ ...request, head: this.#head }, this.#limits)
    const isUnknown = request.held === true && response?.errorKind === 'unknownBlock'
    if (response === ON_OTHER_CHAIN || isUnknown) this.#deps.onChecked(false)
    else if (response?.kind === 'result' && !response.isHistory && (request.at ?? request.held) !== undefined)
      this.#deps.onChecked(true)
    if (response === undefined || response === ON_OTHER_CHAIN) return undefined
    if (response.errorKind === 'unsupported') return undefined
    if (response.isUpstream) this.#forwarded = 'upstream'
    this.#bytes += response.json.length
    return withinLogLimits(request, response, this.#deps.settings().logsMax)
  }
}

/** Selects the served head by its hash if the method accepts one. That saves the master two calls to check `at`. */
function byHash({ method, params, at }: ForwardRequest, { head }: HeadContext): ForwardRequest | undefined {
  const block = methodOf(method)?.block
  if (block?.by !== 'hash' || !Array.isArray(params) || params[block.index] !== at?.number) return undefined
  return { method, params: params.with(block.index, { blockHash: head.hash }), held: true }
}

function isInvalidParams({ kind, json }: ForwardResponse): boolean {
  return kind === 'error' && (JSON.parse(json) as RpcError).code === CODE.invalidParams
}
