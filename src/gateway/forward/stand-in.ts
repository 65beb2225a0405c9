/**
 * Lets a node serve reads while no replica is available (docs/internals/routing.md). Normally a replica sees
 * each call before it is forwarded. The gateway now does that replica's work: it validates the call, and
 * looks up the blocks that its hashes name.
 *
 * Nodes are usually ahead of the served head, so a later block is reported as unknown (P3 in
 * docs/internals/promises.md). Such a "not found" is called a *denial*. A node has *left* a head if a reorg
 * has removed that block from its chain.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { GatewayEnforced } from '#gateway/routing/endpoint-settings.ts'
import { clientOf } from '#gateway/routing/members.ts'
import type { Reply } from '#gateway/routing/route-loop.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Link, Status } from '#cluster/link/client.ts'
import type { Resource } from '#cluster/link/codec/master-status.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { checkParams, hasClientParams } from '#ethereum/rpc/methods/check-params.ts'
import { CODE, type RpcError, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { hasTrait, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { type Need, needOf, type SelectedBlock } from '#ethereum/rpc/methods/need.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { clientTracersOf } from '#ethereum/rpc/pass-through/tracers.ts'
import { checkAtHead, checkRange, parentSelectors, unknownBlockResponse } from './block-params.ts'
import type { Call } from '#gateway/calls/calls.ts'
import {
  type ForwardRequest,
  type ForwardResponse,
  gatewayError,
  toForwardResponse,
  TOO_LARGE,
} from './master-request.ts'
import type { MasterSelector } from './master-selector.ts'
import { type KnownBlocks, pin, toCheck } from './pin.ts'
import { timeoutMsOf, traceOptionsOf } from '#ethereum/rpc/node-load/trace-options.ts'
import { hasTraceFormat } from '#ethereum/rpc/dialect/trace-format.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { isNodeHead } from '#ethereum/chain/block/decided-head.ts'

/**
 * The results that a replica returns without reading anything. They are not forwarded, so a node's own
 * accounts stay hidden.
 */
const CONSTANTS: Readonly<Record<string, unknown>> = { eth_accounts: [], net_listening: true }
/**
 * Describes the two values from `parentSelectors`, which name the parent of a block that is passed to
 * `debug_traceBlock`, as block parameters for `needOf`.
 */
const PARENT = [0, 1].map((index) => ({ index, by: 'block' as const }))

/**
 * Returns the response to a call that is invalid, exceeds a limit or has a constant result, and undefined for
 * any other.
 */
export function checkCall(
  call: Call,
  head: HeadContext,
  settings: GatewayEnforced,
): ForwardResponse | undefined {
  const { method, given } = call
  return orFailure(() => {
    // Nodes have different formats for `trace_*` results, so such a call cannot be checked until the format
    // is known.
    if (hasTraceFormat(method) && call.traceFormat === undefined)
      return gatewayError(retryError('no_replica'))

    checkParams(method, given, call.traceFormat)
    if (Object.hasOwn(CONSTANTS, method)) return toForwardResponse({ result: CONSTANTS[method] })

    // Check the block parameters of a call that replicas normally serve, and that may be forwarded. The
    // methods in `PASS_THROUGH` belong to the node alone.
    if (methodOf(method)?.forwarded && !PASS_THROUGH.has(method)) checkAtHead(call, head, settings)
    return checkLimits(call, head, settings)
  })
}

/**
 * Returns the error for a call that exceeds a limit, or undefined. It is needed even if a replica has seen
 * the call, because a replica may ask for it to be forwarded before it checks the limits.
 */
export function checkLimits(
  call: Call,
  head: HeadContext,
  settings: GatewayEnforced,
): ForwardResponse | undefined {
  return orFailure(() => {
    if (methodOf(call.method)?.forwarded) checkRange(call, head, settings)
    timeoutMsOf(traceOptionsOf(call) ?? {}) // throws if the trace's timeout is invalid
    return undefined
  })
}

/** Runs a check, and turns an `RpcFailure` that it throws into a response. */
function orFailure(check: () => ForwardResponse | undefined): ForwardResponse | undefined {
  try {
    return check()
  } catch (error) {
    if (error instanceof RpcFailure) return toForwardResponse({ error: error.error })
    throw error
  }
}

/** Returns true if only a node can serve a call, whatever the replicas store. */
export function isClientOnly(call: Call): boolean {
  return PASS_THROUGH.has(call.method) || clientTracersOf(call).length > 0 || needOf(call).isPending
}

/** The outcome of a call at a stand-in. */
export type StandInReply = Reply<ForwardResponse> & {
  /** Set if the unavailable replicas are known to have no better response. */
  readonly isBeyondReplicas?: boolean
  /** Set if the answer reports that the call's block or transaction does not exist. */
  readonly isDenial?: true
}

type Send = (request: ForwardRequest) => Promise<Reply<ForwardResponse>>

/** Serves calls at a node in place of the replicas, and remembers what those replicas store. */
export class StandIn {
  readonly #masters: Pick<MasterSelector, 'ordered' | 'current'>
  readonly #clock: Clock
  readonly #expectsReplica: () => boolean

  /** The oldest block that any replica has had. */
  #oldestBlock = Infinity
  /** The longest state history that any replica has had, in blocks. */
  #stateBlocks = 0
  /** The head that a ready replica has reported last. */
  #replicaHead: number | undefined
  /** The verified block, up to which every block is proven, that a ready replica has reported last. */
  verifiedNumber: number | undefined
  /** The served head that a node was found to have left, and when that was first seen. */
  #left: { readonly hash: string; readonly sinceMs: number } | undefined

  /** @param expectsReplica returns false if no replica can join without a change of the configuration */
  constructor(
    masters: Pick<MasterSelector, 'ordered' | 'current'>,
    expectsReplica: () => boolean,
    clock: Clock,
  ) {
    this.#expectsReplica = expectsReplica
    this.#masters = masters
    this.#clock = clock
  }

  /**
   * Remembers what a replica stores, which still matters once it is gone. A replica may hold only the
   * `state`, or only the `index` of transactions and receipts, so each counts only for what it holds.
   */
  onStatus({ member }: Link, status: Status): void {
    if (status.kind !== 'status') return

    if (status.phase === 'ready') {
      this.verifiedNumber = status.verifiedNumber
      this.#replicaHead = status.head.head.number
    }
    if (member.holds !== 'state')
      this.#oldestBlock = Math.min(this.#oldestBlock, status.backfilledFrom ?? status.chainFrom)
    if (member.holds !== 'index' && status.phase === 'ready')
      this.#stateBlocks = Math.max(this.#stateBlocks, status.head.head.number - status.historyFrom)
  }

  /** Returns true if any node can serve reads in place of the replicas. */
  readonly isAvailable = (): boolean => this.#masters.ordered().length > 0

  /**
   * Returns how long ago a node was first found to have left this head. Returns undefined if none was, or if
   * a node has had it since.
   */
  leftForMs({ head }: HeadContext): number | undefined {
    return this.#left?.hash === head.hash ? this.#clock.nowMs() - this.#left.sinceMs : undefined
  }

  /**
   * Returns true if the nodes may have pruned a kind of data, such as the transaction index, for blocks that
   * replicas have. That is so if, at every node, this data begins after block 1 and after the replicas'
   * oldest block.
   */
  mayLack(resource: Resource): boolean {
    const kept = this.#masters.current().map((link) => clientOf(link)?.profile?.oldest[resource] ?? 0)
    return kept.length > 0 && Math.min(...kept) > Math.max(1, this.#oldestStored('blocks'))
  }

  /**
   * Returns the oldest block that the unavailable replicas have, or the oldest whose state they have. If no
   * replica has been ready yet, it returns 0 if one is expected, because that may have everything, and
   * otherwise Infinity.
   */
  #oldestStored(what: 'blocks' | 'state'): number {
    if (this.#replicaHead === undefined) return this.#expectsReplica() ? 0 : Infinity
    return what === 'blocks' ? this.#oldestBlock : this.#replicaHead - this.#stateBlocks
  }

  /**
   * Wraps `send` to track whether the nodes still have `head`. At first, a call that finds them on another
   * branch waits for the next served head. After 5 s such calls fail instead, because without replicas the
   * served head is unlikely to follow the reorg.
   */
  watch(head: HeadContext, send: Send): Send {
    return async (request) => {
      const reply = await send(request)
      const { kind, value, left } = reply

      // A result shows that the node has the head if the request was checked against it (`at`), or names a
      // served block by its hash (`held`). A result about finalized blocks shows nothing.
      const isRecentResult = value?.kind === 'result' && !value.isHistory
      const hasHead = isRecentResult && (request.at?.hash === head.head.hash || request.held)
      const hasLeftHead = left !== undefined

      // Stop the timer once a node has the head again, and start it when a node is first found to have left it.
      const elapsedMs = this.leftForMs(head)
      const isTiming = elapsedMs !== undefined
      if (isTiming && hasHead) this.#left = undefined
      if (!isTiming && hasLeftHead) this.#left = { hash: head.head.hash, sinceMs: this.#clock.nowMs() }

      const isWaitOver = kind === 'left' && (elapsedMs ?? 0) >= gatewayLimits.outageWaitMaxMs.value
      return isWaitOver ? { kind: 'refused', value } : reply
    }
  }

  /**
   * Serves a call whose hashes name blocks that were once served. Its result is valid on any branch, and even
   * above the head, so the call is sent without a lookup and does not wait after a reorg. Falls back to
   * `serve` if it fails.
   */
  async serveAgain(call: Call, head: HeadContext, send: Send): Promise<StandInReply> {
    const { blocks } = needOf(call, { head })
    const isByHash = blocks.length > 0 && blocks.every(({ named }) => named?.by === 'block')
    const reply = isByHash && (await send({ method: call.method, params: call.params, head, held: true }))
    return reply && reply.value?.kind !== 'error' ? reply : this.serve(call, head, send)
  }

  /**
   * Serves a valid call at one node or upstream, as a replica at `head` would.
   *
   * - The lookup of a transaction, and a call about the server itself, are sent as they are.
   * - For any other call, the numbers of its blocks are looked up first. If one is after `head`, the call is
   *   denied, unless only a node can serve it. Otherwise it is pinned and sent.
   */
  async serve(call: Call, head: HeadContext, send: Send): Promise<StandInReply> {
    const { method, params } = call
    const at = toCheck(head.head)
    if (hasTrait(method, 'lookup'))
      return { ...(await send({ method, params, head, at })), isBeyondReplicas: !this.mayLack('tx') }

    // Without replicas, the served head moves only if it is a node head. At any other head, nothing may wait
    // for it to move, because that wait would never end. So a call about the server is then not pinned, which
    // would delay its response until the node's head is served. And of the errors that make a call repeat at
    // the next head (`leftIf`), only "unknown block" remains, and not "pruned state".
    const isMoving = isNodeHead(head)
    if (methodOf(method)?.data === 'server') {
      const request = isMoving ? pin(call, { head, chainFrom: head.head.number + 1 }, []) : { method, params }
      return { ...(await send(request)), isBeyondReplicas: isClientOnly(call) }
    }

    // Find the number of each block that the call names, and deny the call if one is after the head.
    // `debug_traceBlock` carries a whole block, so it reads that block's parent.
    const parent = method === 'debug_traceBlock' ? parentSelectors((params as [string])[0]) : undefined
    const { blocks } = needOf({ method, params: parent ?? params }, { head }, parent && PARENT)
    const numbers = await this.#numbersOf(blocks, head, send)
    if (!Array.isArray(numbers)) return numbers // a lookup has failed, and this is its outcome

    const afterHead = blocks.find((_, i) => (numbers[i] ?? 0) > head.head.number)
    if (afterHead !== undefined && !isClientOnly(call))
      return deny(call, { block: afterHead, number: numbers[0], head }, send)

    // Pin the call and send it. `debug_traceBlock` has no block parameter to rewrite, so it only carries
    // `at`, the block that the master must find on the node's chain.
    const known = knownBlocksOf(blocks, numbers, head)
    const pinned: ForwardRequest =
      parent && !afterHead ? { method, params, head, at } : pin(call, { head, chainFrom: 0 }, known)
    const reply = await send(isMoving ? pinned : { ...pinned, leftIf: pinned.held && ['unknownBlock'] })

    const oldest = Math.min(head.head.number, ...numbers.filter((number) => number !== undefined))
    const classified = this.#classify(call, reply, oldest)
    if (classified.isBeyondReplicas || reply.value?.errorKind !== 'prunedState') return classified

    // Accept "pruned state" for a block that a reorg has removed, because replicas keep no state for it either.
    return { ...classified, isBeyondReplicas: await isRemoved(blocks[0], { number: oldest, head }, send) }
  }

  /**
   * Decides whether one of the unavailable replicas could do better than a node's reply. A report of missing
   * data, or of a limit that replicas do not have, is final only if none could (`isBeyondReplicas`). That is
   * so if only nodes serve the call, or if its block is older than what the replicas had.
   *
   * @param oldest the oldest block that the call reads
   */
  #classify(call: Call, reply: Reply<ForwardResponse>, oldest: number): StandInReply {
    const { json, errorKind } = reply.value ?? {}
    const isNull = reply.kind === 'answer' && json === 'null' && hasTrait(call.method, 'everyBlock')
    const isOverLimit = errorKind === 'tooLarge' && traceOptionsOf(call) !== undefined

    // A replica can do better at any age if the node lacks the method, or if a trace_* call was refused
    // because the node cannot limit its cost (`unbounded`). Replicas can compute trace_* from a node's state.
    // In any other case, a replica needs the block, or its state.
    const isAnyAge = errorKind === 'unsupported' || (errorKind === 'unbounded' && hasTraceFormat(call.method))
    const needsState = errorKind === 'prunedState' || errorKind === 'unbounded' || isOverLimit
    const isOlder = !isAnyAge && oldest < this.#oldestStored(needsState ? 'state' : 'blocks')

    // Let the router try another source if this one has returned null for a block that must exist
    // (`tentative`), or has found a trace too large (`lacks`).
    let { kind } = reply
    if (isNull) kind = 'tentative'
    else if (isOverLimit) kind = 'lacks'
    return { ...reply, kind, isBeyondReplicas: isClientOnly(call) || isOlder }
  }

  /** Returns the number of each block, which is Infinity if it does not exist, or the outcome of a failed lookup. */
  async #numbersOf(
    blocks: Need['blocks'],
    head: HeadContext,
    send: Send,
  ): Promise<(number | undefined)[] | StandInReply> {
    const numbers = new Map(
      [head.head, head.safe, head.finalized].map(({ hash, number }) => [`block ${hash}`, number]),
    )

    for (const { hash, by } of blocks.flatMap(({ named }) => named ?? [])) {
      if (numbers.has(`${by} ${hash}`)) continue

      const { method, flags, field, resource } = LOOKUPS[by]
      const reply = await send({ method, params: [hash, ...flags], head, at: toCheck(head.head) })
      const { value } = reply
      if (value?.errorKind === 'prunedHistory') return { ...reply, isBeyondReplicas: !this.mayLack(resource) }
      if (value?.kind !== 'result') return withoutResponse(reply)

      const found = JSON.parse(value.json) as Readonly<Record<string, unknown>> | null
      if (found === null && this.mayLack(resource)) return { kind: 'lacks' }
      numbers.set(`${by} ${hash}`, Number(found?.[field] ?? Infinity))
    }

    return blocks.map(({ number, named }) => (named ? numbers.get(`${named.by} ${named.hash}`) : number))
  }
}

/**
 * Describes the blocks of a call for `pin`, given their numbers. The head gets its hash, unless the call already
 * names a hash. With only a number, the master would have to check before and after the call that this block
 * is canonical at the node.
 */
function knownBlocksOf(
  blocks: Need['blocks'],
  numbers: readonly (number | undefined)[],
  { head }: HeadContext,
): KnownBlocks {
  return numbers.map((number, i) => {
    if (number === undefined) return undefined
    return number === head.number && !blocks[i]?.named ? head : { number }
  })
}

/** Returns true if a block is named by its hash, and the chain of `head` has another one with its number. */
async function isRemoved(
  block: SelectedBlock | undefined,
  { number, head }: { readonly number: number; readonly head: HeadContext },
  send: Send,
): Promise<boolean> {
  if (block?.named?.by !== 'block') return false

  const params = [quantityText(number), false]
  const { value } = await send({ method: 'eth_getBlockByNumber', params, head, at: toCheck(head.head) })
  const hash = value?.kind === 'result' ? JSON.parse(value.json)?.hash : undefined
  return hash !== undefined && hash !== block.named.hash
}

/**
 * Responds "not found" to a call whose `block` is unknown or later than the head. `number` is that of the
 * call's first block.
 */
async function deny(
  call: Call,
  { block, number, head }: { block: SelectedBlock; number: number | undefined; head: HeadContext },
  send: Send,
): Promise<StandInReply> {
  const unindexed = await reportOfShortIndex(call, number, send)
  if (unindexed !== undefined) return unindexed

  // Let the node validate any parameters that only it understands, because their error takes precedence.
  const checked = hasClientParams(call) ? await send({ method: call.method, params: call.params }) : undefined
  if (checked && (checked.kind !== 'answer' || isInvalidParams(checked.value))) return checked

  // Make the denial of a hash `tentative`, so that other sources are still tried, because another node may
  // have kept an older block with that hash.
  const kind = block.named ? 'tentative' : 'answer'
  return { kind, value: unknownBlockResponse(call, block, head), isDenial: true, isBeyondReplicas: true }
}

/**
 * Returns the error of geth's trace_* for a transaction that was not found and may be older than the node's
 * transaction index. Returns undefined in any other case.
 */
async function reportOfShortIndex(
  { method, params, traceFormat }: Call,
  blockNumber: number | undefined,
  send: Send,
): Promise<StandInReply | undefined> {
  if (traceFormat !== 'geth' || !hasTrait(method, 'byTransaction') || blockNumber !== Infinity)
    return undefined

  const reply = await send({ method, params })
  return reply.value?.errorKind === 'prunedHistory' ? { ...reply, isBeyondReplicas: true } : undefined
}

/** How to find the block number of each kind of hash, and what a node must have kept for that. */
const LOOKUPS = {
  block: { method: 'eth_getBlockByHash', flags: [false], field: 'number', resource: 'blocks' },
  transaction: { method: 'eth_getTransactionByHash', flags: [], field: 'blockNumber', resource: 'tx' },
} as const

/**
 * Returns the outcome of an attempt in which a preparatory call, such as the lookup of a hash, has failed. It
 * drops the node's error, because that is about the preparatory call, and would mislead the caller. The
 * gateway's own errors (`isOwn`) and `TOO_LARGE` are kept.
 */
export function withoutResponse(reply: Reply<ForwardResponse>): Reply<ForwardResponse> {
  const { value } = reply
  return value === undefined || value.isOwn || value === TOO_LARGE ? reply : { kind: 'lacks' }
}

function isInvalidParams(response: ForwardResponse | undefined): boolean {
  return response?.kind === 'error' && (JSON.parse(response.json) as RpcError).code === CODE.invalidParams
}
