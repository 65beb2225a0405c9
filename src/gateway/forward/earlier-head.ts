/**
 * Lets replicas serve what they have while the served head is a node head, which is ahead of them. A call has
 * the same result at every head that descends from the blocks that it reads, so a replica can serve it at its
 * own, earlier head. For example, a replica at block 100 can serve a read of block 90 while block 120 is
 * served.
 *
 * A *paged* query, such as `drover_getLogs`, returns a page of results, a cursor for the next page, and
 * `more`.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { isNodeHead } from '#ethereum/chain/block/decided-head.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { HeadView } from '#gateway/head/head.ts'
import { partToCheck, requirementsOf } from '#gateway/routing/requirements.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import type { Router } from '#gateway/routing/router.ts'
import type { Clock } from '#base/io/clock.ts'
import { fromUtf8, joinParts } from '#base/lib/bytes.ts'
import type { Link } from '#cluster/link/client.ts'
import { paramsErrorOf } from '#ethereum/rpc/methods/check-params.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { hasTrait, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { needOf, partReadBy } from '#ethereum/rpc/methods/need.ts'
import { errorCodeIn } from '#ethereum/rpc/server/response-error.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { resultOf } from '#ethereum/rpc/subscriptions/read-block.ts'
import { AFTER_ALL_LOGS, type Cursor, parseCursor } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import { bodyOf } from '#ethereum/rpc/server/response-texts.ts'
import type { Call } from '#gateway/calls/calls.ts'
import type { Forwarder } from './forward.ts'
import { parentSelectors } from './block-params.ts'
import { encodeCall } from './master-request.ts'
import { deniedBy } from './node-head.ts'
import { toCheck } from './pin.ts'
import { mayHaveMore } from '#gateway/routing/stored-data.ts'

/**
 * How long a node has to confirm that the replicas' head is on its chain. If it does not, only their
 * finalized blocks are used.
 */
const CHECK_TIMEOUT_MS = 1_000

/** How the response for the last page of a paged query ends. */
const LAST_PAGE = '"more":false}}'

interface EarlierRead {
  readonly item?: Extract<ResponseItem, { kind: 'responded' | 'encoded' | 'streamed' }> | undefined
  /** Releases the buffer of `item`. */
  readonly free?: (() => void) | undefined
  /** Set if the replicas have searched their blocks without finding what the call names. */
  readonly hasSearched?: boolean
}

interface Deps {
  /** The replicas' head. */
  readonly local: Pick<HeadView, 'served'>
  /** Routes requests at the replicas' head. */
  readonly router: Router
  readonly forwarder: Forwarder
  readonly clock: Clock
}

export class EarlierHead {
  readonly #deps: Deps
  /** For each node head, the replicas' head at that time, and the newest block that the two chains share. */
  readonly #checks = new WeakMap<
    HeadContext,
    { readonly own: HeadContext; readonly common: Promise<BlockRef> }
  >()

  constructor(deps: Deps) {
    this.#deps = deps
  }

  /** Returns the newest block of the replicas that is known to be on a head's chain. */
  async commonBlock(head: HeadContext): Promise<BlockRef | undefined> {
    return this.#check(head)?.common
  }

  /**
   * Sends a call to a replica, at the newest block that the replicas share with `head`. If that replica lacks
   * the data, tries each one that may store more.
   *
   * @returns undefined if the call names a later block, or no replica is available. The result has no `item`
   * if the replicas lack the data, or if a later block may change their response, as when a hash was not
   * found.
   */
  async read(call: Call, head: HeadContext, limits: CallLimits): Promise<EarlierRead | undefined> {
    const check = this.#check(head)
    if (check === undefined) return undefined

    const { own: replicaHead } = check
    const newestRead = newestBlockOf(call, head)
    if (newestRead === undefined || newestRead > replicaHead.head.number) return undefined

    // Leave the call to a node if it reads state that the masters disagree about.
    const needs = requirementsOf(call.method)
    if (this.#deps.router.isSuspect(replicaHead, needs)) return undefined

    const replicas = this.#deps.router.replicasFor(needs)
    const read = {
      method: call.method,
      part: partReadBy(call.method, call.params),
      need: needOf(call, { head }),
    }

    // Wait for the common block only if a replica is available. A source has a `holder` if it is a replica that
    // has `replicaHead` and can get the call.
    let sources = replicas.list(replicaHead, partToCheck(call))
    const common = sources.some(({ holder }) => holder) ? await check.common : undefined
    if (common === undefined || newestRead > common.number) return undefined

    // Bind the call to the common block. `safe` and `finalized` keep the meaning that they have at `head`.
    const upTo = (block: BlockRef): BlockRef => (block.number > common.number ? common : block)
    const at = { ...replicaHead, head: common, safe: upTo(head.safe), finalized: upTo(head.finalized) }

    // Try one replica after another, until a response is also valid at `head`, or none is worth trying.
    for (;;) {
      const holder = replicas.choose(sources)?.holder
      if (holder === undefined) return undefined

      const { value } = await replicas.send(
        bodyOf([call], false),
        { holder, head: at, how: 'unhedged' },
        limits,
      )
      const item = value?.response.items[0]
      const attempt = { from: holder.link, item, hasResponded: value !== undefined }
      sources = sources.filter(({ id }) => isWorthTrying(id, attempt, read))

      const validItem = item && atLaterHead(call, item, { at, head })
      if (validItem !== undefined) return { item: validItem, free: value?.response.free }

      value?.response.free?.()
      if (sources.length === 0) return { hasSearched: item !== undefined && item.kind !== 'retry' }
    }
  }

  /**
   * Starts the comparison of the replicas' chain with that of a node head, once for each such head. Returns
   * undefined unless `head` is a node head that is at least as high as the replicas' head.
   */
  #check(head: HeadContext) {
    const own = isNodeHead(head) ? this.#deps.local.served() : undefined
    if (own === undefined || own.head.number > head.head.number) return undefined

    if (!this.#checks.has(head)) this.#checks.set(head, { own, common: this.#findCommon(own, head) })
    return this.#checks.get(head)
  }

  /**
   * Finds the newest block that both chains share, by a binary search over the replicas' unfinalized blocks.
   * It tries their head first, which is nearly always the result.
   */
  async #findCommon(own: HeadContext, head: HeadContext): Promise<BlockRef> {
    const { forwarder, router, clock } = this.#deps
    const limits = { untilMs: clock.nowMs() + CHECK_TIMEOUT_MS, caller: new AbortController() }
    const hashIn = (json = 'null'): unknown => JSON.parse(json)?.hash

    // Both chains have `common`, and they do not share the block at `above`. The search narrows that range.
    let common = own.finalized
    let above = own.head.number + 1
    for (let number = own.head.number; number > common.number; number = (common.number + above) >>> 1) {
      const call = { method: 'eth_getBlockByNumber', params: [quantityText(number), false] }
      const response = await forwarder.request(
        { ...call, head, at: toCheck(head.head), isOptional: true },
        limits,
      )
      const hash = hashIn(response?.kind === 'result' ? response.json : undefined) as BlockHash | undefined
      if (hash === undefined) break

      const isCommon = number === own.head.number ? hash === own.head.hash : await hasHash(number, hash)
      if (isCommon) common = { number, hash }
      else above = number
    }
    return common

    /** Returns true if the replicas, still at the head `own`, have this block. */
    async function hasHash(number: number, hash: BlockHash): Promise<boolean> {
      const body = encodeCall('eth_getHeaderByNumber', [quantityText(number)])
      const routed = await router.route(body, { ...limits, minBlock: 0 })
      const isOwn = routed.kind === 'response' && routed.head.head.hash === own.head.hash
      return isOwn && hashIn(await resultOf(routed.response)) === hash
    }
  }
}

/**
 * Returns true if the replica at `link` is worth trying after an attempt at the replica `from`. If `from`
 * lacked the data, only a replica that may store more is. If `from` has not responded, any other replica is.
 * Links with the same `group` lead to threads of one replica.
 */
function isWorthTrying(
  link: Link,
  { from, item, hasResponded }: { from: Link; item: ResponseItem | undefined; hasResponded: boolean },
  read: Parameters<typeof mayHaveMore>[2],
): boolean {
  if (item?.kind === 'forward') return mayHaveMore(link, { ...item, from }, read)
  return !hasResponded && link.group !== from.group
}

/**
 * Returns the number of the newest block that a call names by a number or a tag, or 0 if it names only
 * hashes. Returns undefined if the call may read any block, such as `pending`, or should be left to the node.
 * For a paged query only the start counts, because a page may end early.
 */
function newestBlockOf(call: Call, head: HeadContext): number | undefined {
  const { method, params } = call
  const { blocks, isOpen } = needOf(call, { head })

  if (hasTrait(method, 'paged')) {
    const cursor = cursorOf(call)
    return cursor ? Math.max(cursor.from.head.number, cursor.block.number) : blocks[0]?.number
  }

  if (method === 'debug_traceBlock') return parentNumberOf(params)

  // Leave a call that names no block to the node if it can be forwarded, because a node describes itself
  // better than a replica can.
  if (isOpen || (blocks.length === 0 && methodOf(method)?.forwarded !== false)) return undefined
  return Math.max(0, ...blocks.map(({ number = 0 }) => number))
}

/**
 * Returns the parent's number for a `debug_traceBlock`, or 0 if the block is invalid, because that error is
 * the same at every head.
 */
function parentNumberOf(params: unknown): number {
  const invalid = paramsErrorOf('debug_traceBlock', params, undefined)
  return invalid ? 0 : Number(parentSelectors((params as [string])[0])[0])
}

function cursorOf({ params }: Call): Cursor | undefined {
  const text: unknown = Array.isArray(params) && params[1]
  return typeof text === 'string' ? parseCursor(text) : undefined
}

/**
 * Converts a response at the head `at` into the response at the later `head`. Returns undefined if they may
 * differ: for a temporary error, for a hash that was not found, and for errors that depend on the server's
 * chain.
 */
function atLaterHead(
  call: Call,
  item: ResponseItem,
  { at, head }: Record<'at' | 'head', HeadContext>,
): EarlierRead['item'] {
  if (item.kind === 'streamed') return item
  if (item.kind !== 'responded' && item.kind !== 'encoded') return undefined
  const isPage = hasTrait(call.method, 'paged')
  if (item.kind === 'encoded' && !isPage) return item

  const json = item.kind === 'responded' ? item.json : fromUtf8(joinParts(item.parts))
  const code = errorCodeIn(json)
  if (code === CODE.limit || code === CODE.timeout || deniedBy(call, json, head) === 'hash') return undefined
  if (code === undefined) return isPage ? pageAtLaterHead(call, { item, json }, { at, head }) : item

  // Drop two errors that the node may not share: it may know the block of a cursor that the replica does not, and
  // it may have moved to a chain that the replica considers not canonical.
  if (isPage && cursorOf(call)) return undefined
  if (code !== CODE.reverted && json.includes('canonical')) return undefined
  return item
}

/**
 * Marks a page as having more results if it is the last one only because it has reached the replica's head.
 * Returns undefined if such a page has made no progress.
 */
function pageAtLaterHead(
  call: Call,
  { item, json }: Required<Pick<EarlierRead, 'item'>> & { readonly json: string },
  { at, head }: Record<'at' | 'head', HeadContext>,
): EarlierRead['item'] {
  const { number: toBlock = Infinity } = needOf(call, { head }).blocks[1] ?? {}
  const isLastPage = json.endsWith(LAST_PAGE)
  const hasCoveredRange = Math.min(toBlock, head.head.number) <= at.head.number
  if (!isLastPage || hasCoveredRange) return item

  // The page has made no progress if its cursor was already past all logs of the replica's head.
  const cursor = cursorOf(call)
  const beganAtEnd = cursor?.block.hash === at.head.hash && cursor.logIndex === AFTER_ALL_LOGS
  if (beganAtEnd) return undefined
  return { kind: 'responded', json: `${json.slice(0, -LAST_PAGE.length)}"more":true}}` }
}
