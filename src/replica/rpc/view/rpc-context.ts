/**
 * The context that JSON-RPC method handlers run in: one *view* of the store, which is a read transaction, and
 * one head for all calls of a request (P8 in docs/internals/promises.md).
 *
 * Resolves block tags, numbers and hashes against that head, and defines the exceptions with which a handler
 * signals that a call must wait, be forwarded or be offloaded.
 *
 * A store has *partial state* if it started without the state. It then lacks the keys that no block has
 * changed since, until they are fetched. A store has the blocks from `chainFrom` on, and the state of the
 * blocks from `historyFrom` on.
 */
import { type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { ChainConfig, Rules } from '#ethereum/chain/fork/rules.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { assert } from '#base/lib/assert.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Pace } from '#base/lib/pace.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Spools } from '#base/io/storage/spools.ts'
import type { Json } from '#ethereum/rpc/encode/encode.ts'
import { CODE, failed, PRUNED_HISTORY, type RpcError } from '#ethereum/rpc/server/errors.ts'
import type { BlockSelector, Tag } from '#ethereum/rpc/decode/params.ts'
import type { StoreView } from '#store/store-view.ts'
import { blockToFetch, fetchTarget } from '#replica/rpc/state-fetch/fetch-target.ts'
import type { GuessedKeys } from '#replica/rpc/state-fetch/guessed-keys.ts'
import type { MissingKey, MissingKeys } from '#replica/rpc/state-fetch/missing-keys.ts'
import { PartialStateView } from '#replica/rpc/state-fetch/partial-state-view.ts'
import type { StateNeed, SuppliedState } from '#replica/rpc/state-fetch/state-need.ts'
import type { Evidence } from '#replica/rpc/portable/evidence.ts'
import { rulesOfBlock } from './block-rules.ts'
import { type Branch, branchTo } from './side-chain.ts'
import type { ResultCache } from './result-cache.ts'
import type { Paging } from './result-page.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import type { ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import type { RpcSettings } from '#ethereum/rpc/server/settings.ts'
import type { MemoryCheck } from '#base/io/memory-guard.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import type { BlockTracing, Spans, TracedBlocks } from './trace-cache.ts'
import { isTrusted, isUnderRepair } from '#store/base-state/repair-marker.ts'

/**
 * The most seeks in the state history that reading one key may take on an RPC thread. Older blocks take more.
 * `finalized` on a chain with 200 ms blocks needs about 400.
 */
export const SEEKS_MAX = 512

/**
 * Why a call is forwarded, and the response to send if forwarding fails. That response may be a retryable
 * error only if a retry can succeed on this replica. With `awaitsEvidence`, the call first waits for a node's
 * pending confirmation, which may let it run here as a portable call.
 */
export type Fallback = { readonly reason?: ForwardReason; readonly awaitsEvidence?: boolean } & (
  | { readonly result: Json }
  | { readonly error: RpcError }
)

/** Thrown by a handler to forward the call to a master's node. `fallback` is the response if none is reachable. */
export class ForwardRequired extends Error {
  override name = 'ForwardRequired'
  readonly fallback: Fallback
  /** Missing state that, once fetched, lets the call run locally. */
  readonly need: StateNeed | undefined

  constructor(fallback: Fallback, need?: StateNeed) {
    super('the call must be forwarded to a master')
    this.fallback = fallback
    this.need = need
  }
}

/** The error for a call that needs a node, if it cannot be forwarded to one. */
export const NO_CLIENT: RpcError = {
  code: CODE.server,
  message: 'this request needs a node: send it to a gateway that has --masters',
}

/**
 * Forwards a call for a block below the oldest stored one. If forwarding fails, the caller gets geth's error
 * for pruned history (EIP-4444). A partial-state store that has pruned nothing never had the block, and
 * reports instead that a node is needed.
 */
export function prunedHistory({ storeView }: Pick<RpcContext, 'storeView'>): ForwardRequired {
  const error = storeView.hasPartialState && storeView.prunedBelow === 0 ? NO_CLIENT : PRUNED_HISTORY
  return new ForwardRequired({ reason: 'old_block', error })
}

/**
 * Forwards a call that needs state which a partial-state store lacks, because it has not changed since the start
 * block. The fallback error is retryable, since the replica fetches that state.
 */
export function notSynced(need?: StateNeed): ForwardRequired {
  return new ForwardRequired({ reason: 'missing_state', error: retryError('not_synced') }, need)
}

/**
 * Forwards a call whose execution read state that a partial-state store lacks.
 *
 * @throws Fault store/damaged if the store has full state
 */
export function missingState({
  storeView,
}: {
  readonly storeView: Pick<RpcContext['storeView'], 'hasPartialState'>
}): ForwardRequired {
  if (storeView.hasPartialState) return notSynced()
  throw new Fault('store/damaged', 'execution read state that is missing from the store')
}

/** Forwards a call that needs the state trie, which this replica lacks. */
export function noTrie(
  { storeView }: Pick<RpcContext, 'storeView'>,
  needed: 'proofs' | 'state roots',
): ForwardRequired {
  const problem = trieProblem(storeView)
  const remedy = storeView.hasPartialState
    ? 'they need a gateway that has --masters, and a node that serves them'
    : 'see --trie'
  const message = `${needed} require the state trie, which this replica ${problem} (${remedy})`
  return new ForwardRequired({ reason: 'no_trie', error: { code: CODE.server, message } })
}

/** Describes what is wrong with the replica's state trie, for the message of `noTrie`. */
function trieProblem(storeView: StoreView): string {
  const from = storeView.proofsFrom()
  if (from !== undefined) return `has only from block ${from} on`
  return storeView.trieStatus().kind === 'none' ? 'does not store' : 'has not finished building'
}

/** Thrown by a handler if a master has announced the block but this replica does not serve it yet. */
export class BlockNotYetServed extends Error {
  override name = 'BlockNotYetServed'
  readonly number: number

  constructor(number: number) {
    super(`block ${number} is announced but not served yet`)
    this.number = number
  }
}

/** Thrown on an RPC thread by a call that is about to start work which is long and cannot be suspended. */
export class OffloadRequired extends Error {
  override name = 'OffloadRequired'
  /** The cached traces that may serve the call. */
  traces: TracedBlocks | undefined
}

/**
 * Thrown by a *scan*, a search over many blocks such as `eth_getLogs`, when its `Turn` is over. The call
 * queues again and resumes from `progress`, so only the request's deadline limits it, and it cannot keep
 * other callers from the compute worker.
 */
export class ScanPaused extends Error {
  override name = 'ScanPaused'
  /** Plain data that can cross threads. */
  readonly progress: object
  readonly heldBytes: number

  constructor(progress: object, heldBytes = 0) {
    super('the scan has used up its turn')
    this.progress = progress
    this.heldBytes = heldBytes
  }
}

/**
 * The largest partial result with which a scan may pause. A scan with more must finish within the EVM
 * timeout.
 */
export const PAUSED_BYTES_MAX = 4 * 1024 * 1024

/** The period for which a scan may run without interruption. When it is over, the scan throws `ScanPaused`. */
export interface Turn {
  /** The `progress` with which the scan last paused. Undefined in its first turn. */
  readonly resumed: object | undefined
  isOver(): boolean
}

/** Thrown by `pace` when the call has timed out or its caller has disconnected. */
export class DeadlineExceeded extends Error {
  override name = 'DeadlineExceeded'
}

/**
 * Thrown by a handler if the state of the served safe or finalized block is pruned, because this replica has
 * already finalized a later block. The call can be retried at the next served head, whose tags point to that
 * later block.
 */
export class TaggedStatePruned extends Error {
  override name = 'TaggedStatePruned'
  readonly number: number

  constructor(number: number) {
    super(`the state of block ${number} has been pruned on this replica`)
    this.number = number
  }
}

/** Thrown if the store can no longer serve the head of a long-running call. */
export class HeadUnavailable extends Error {
  override name = 'HeadUnavailable'

  constructor({ number, hash }: BlockRef) {
    super(`block ${number} (${hash}) is no longer available`)
  }
}

/**
 * Thrown by a handler if the block is on a side chain. The call is then rerun in `context`, a view of that
 * branch.
 */
export class NonCanonicalBlock extends Error {
  override name = 'NonCanonicalBlock'
  readonly context: RpcContext

  constructor(context: RpcContext) {
    super('the block is not canonical')
    this.context = context
  }
}

/**
 * Thrown by a handler if no stored block has the requested hash. A node may still have the block: the feed
 * lacks the side chains from before its start, and those that were reorged out before a master saw them.
 */
export class UnknownBlockHash extends Error {
  override name = 'UnknownBlockHash'
}

/** All that a method handler may use to serve one call. */
export interface RpcContext {
  readonly storeView: StoreView
  readonly head: HeadContext
  /** The highest block that a master has announced. A call for a block up to this one waits until it is served. */
  readonly announcedNumber: number
  /** If true, an unknown block hash is reported as not found, instead of being forwarded to a node. */
  readonly treatsUnknownHashAsAbsent?: boolean
  /** True if the served head is too old, which the condition `head/stale` reports. */
  readonly isHeadStale?: boolean

  readonly config: ChainConfig
  /** If true, `config` also applies to blocks for which the master had no trusted rules. */
  readonly usesNearestRules?: boolean
  /** If true, portable calls also run on a chain or fork that is not listed. */
  readonly servesUnlisted?: boolean

  /** Reports state that this replica lacks. Present if the replica fetches missing state. */
  readonly missed?: ((missing: MissingKeys) => void) | undefined
  /** What the nodes have confirmed for calls at blocks without trusted rules. */
  readonly evidence?: Evidence | undefined
  /** The result of the call's last request for state. Present only if the call may wait for missing state. */
  readonly supplied?: SuppliedState | undefined
  /**
   * Present if reads of missing keys return guessed values, so that one run finds many keys to fetch. `take`
   * returns those keys.
   */
  readonly guesses?: Pick<GuessedKeys, 'take'> | undefined

  /** Present if a large trace may be spooled to disk. */
  readonly spools?: Spools | undefined
  /** Lets a tracer or a simulation grow as far as the memory allows. */
  readonly hasFreeMemory?: MemoryCheck | undefined
  /**
   * Present if the call traces a whole block for the trace cache. `spans` receives the position of each
   * transaction's trace in the output.
   */
  readonly fill?: (Pick<BlockTracing, 'of'> & { readonly spans: Spans }) | undefined
  /**
   * The JSON of cached `trace_block` results, by block number, which the call reads instead of replaying
   * those blocks.
   */
  readonly cachedTraces?: ReadonlyMap<number, Uint8Array> | undefined

  readonly callerKey?: CallerKey
  readonly cache: ResultCache
  readonly settings: RpcSettings
  /** Returns the priority fee that the nodes suggested at a block, if masters announce it. */
  readonly clientTip?: ((block: BlockRef) => number | undefined) | undefined

  /** Present if a long scan can pause, and continue on a compute worker. */
  readonly turn?: Turn | undefined
  /** Gas cap of one call. */
  readonly gasMax: bigint
  /**
   * The replica's own options. For an option whose default is the node's setting, read `settings` instead.
   */
  readonly options: ReplicaOptions
  /** The clock for timeouts that the request itself specifies. */
  readonly nowMs: () => number
  /** Present if a large result may be split into pages. */
  readonly paging?: Paging | undefined

  /**
   * Cooperative checkpoint: call it in each iteration of every loop over blocks, transactions, keys, slots or
   * logs. It may renew the view, so finish reading borrowed rows first.
   *
   * @throws OffloadRequired, DeadlineExceeded, HeadUnavailable
   */
  readonly pace: Pace
  /**
   * Returns true when a handler that is a generator must yield, because its time slice is over. The store's
   * view is replaced meanwhile, as it may be in `pace`.
   */
  readonly isSliceOver?: (() => boolean) | undefined
  /**
   * Offloads the call to a compute worker, where it starts again. A handler calls it before it does the work, if
   * that is long and cannot be suspended. Present only on an RPC thread that can offload.
   *
   * @throws OffloadRequired
   */
  readonly offloadNow?: (() => never) | undefined
}

/**
 * Resolves a block selector to a block number at or below the context's head.
 *
 * @returns undefined if there is no such block and no master has announced it
 * @throws BlockNotYetServed, ForwardRequired, NonCanonicalBlock, UnknownBlockHash
 */
export function findNumber(context: RpcContext, selector: BlockSelector): number | undefined {
  switch (selector.kind) {
    case 'hash':
      return findNumberByHash(context, selector)
    case 'number':
      return withinHead(context, selector.number)
    case 'tag':
      return requireStored(context, tagNumber(context, selector.tag))
  }
}

/** Resolves a block hash as `findNumber` does. */
function findNumberByHash(
  context: RpcContext,
  selector: Extract<BlockSelector, { kind: 'hash' }>,
): number | undefined {
  const { storeView } = context
  const { head } = context.head

  const number = storeView.numberOf(selector.hash)
  if (number !== undefined) return number <= head.number ? requireStored(context, number) : undefined

  const branch = branchTo(selector.hash, head, context)
  if (branch === undefined) {
    // If the store does not reach back to genesis, the block may be older than all stored ones.
    if (storeView.chainFrom > 0) throw prunedHistory(context)
    if (context.treatsUnknownHashAsAbsent !== true) throw new UnknownBlockHash()
    return undefined
  }

  if (selector.requireCanonical) throw failed('server', 'hash is not currently canonical')
  throw new NonCanonicalBlock(inBranch(context, branch))
}

/**
 * Returns `number` after checking that the block is stored.
 *
 * @throws ForwardRequired if it is below the oldest stored block
 */
function requireStored(context: RpcContext, number: number): number {
  if (number < context.storeView.chainFrom) throw prunedHistory(context)
  return number
}

/** Returns a view of the same chain in which an unknown block hash is reported as not found. */
export function withUnknownHashAbsent(context: RpcContext): RpcContext {
  return inBranch(context, { storeView: context.storeView, head: context.head.head })
}

/** Returns a view of the same chain in which calls run under `config`, although it is not trusted. */
export function withNearestRules(context: RpcContext, config: ChainConfig): RpcContext {
  return { ...withUnknownHashAbsent(context), config, usesNearestRules: true, evidence: undefined }
}

/** Returns a context that reads from a branch, and reports unknown block hashes as not found. */
function inBranch(context: RpcContext, { storeView, head }: Branch): RpcContext {
  const { config, cache, gasMax, options, nowMs, pace, announcedNumber, missed, supplied } = context
  const { paging, spools, hasFreeMemory, callerKey, offloadNow, isSliceOver, settings, clientTip } = context
  return {
    treatsUnknownHashAsAbsent: true,
    evidence: context.evidence,
    settings,
    clientTip,
    storeView,
    head: { ...context.head, head },
    announcedNumber,
    config,
    cache,
    gasMax,
    options,
    nowMs,
    pace,
    missed,
    supplied,
    guesses: context.guesses,
    paging,
    spools,
    hasFreeMemory,
    callerKey,
    offloadNow,
    isSliceOver,
  }
}

/** Resolves a block number as `findNumber` does. */
function withinHead(context: RpcContext, number: number): number | undefined {
  const { head, announcedNumber } = context
  if (number <= head.head.number) return requireStored(context, number)
  if (number <= announcedNumber) throw new BlockNotYetServed(number)
  return undefined
}

/**
 * Resolves a tag, whether or not its block is stored.
 *
 * @throws RpcFailure, ForwardRequired
 */
export function tagNumber({ head, storeView }: RpcContext, tag: Tag): number {
  switch (tag) {
    case 'latest':
      return head.head.number
    case 'earliest':
      return earliestNumber(storeView)
    case 'safe':
    case 'finalized': {
      if (isUnsetFinalityTag({ head }, { kind: 'tag', tag })) throw failed('server', `${tag} block not found`)
      return head[tag].number
    }
    case 'pending':
      throw new ForwardRequired({
        reason: 'pending',
        error: { code: -32000, message: 'pending block is not available' },
      })
  }
}

/**
 * Returns true for `safe` or `finalized` before any finality has been reported. Both heads are then at block
 * 0, which is indistinguishable from a node that reports block 0 as finalized.
 */
export function isUnsetFinalityTag({ head }: Pick<RpcContext, 'head'>, selector: BlockSelector): boolean {
  return (
    selector.kind === 'tag' &&
    (selector.tag === 'safe' || selector.tag === 'finalized') &&
    head[selector.tag].number === 0
  )
}

/**
 * Returns the block that `earliest` resolves to: block 0 for a partial-state store, and otherwise the store's
 * start block. It may predate the store, or have been pruned.
 */
export function earliestNumber({ hasPartialState, headersFrom }: StoreView): number {
  return hasPartialState ? 0 : headersFrom
}

export function headerAt({ storeView }: Pick<RpcContext, 'storeView'>, number: number): Header {
  const header = storeView.header(number)
  assert(header !== undefined, 'every block from the base to the head has its header')
  return header
}

/** Forwards a call for something that only a node can provide on this chain. */
export function needsExecutionClient(what: string): ForwardRequired {
  const message = `on this chain only a node has ${what}: use a gateway that is linked to a master`
  return new ForwardRequired({ reason: 'client_only', error: { code: CODE.server, message } })
}

/**
 * Checks whether the chain's rule set leaves the method to the node.
 *
 * @throws ForwardRequired if it does
 */
export function forwardByRules(context: RpcContext, method: Rules['set']['forwarded'][number]): void {
  const { number, timestamp } = headerAt(context, context.head.head.number)
  if (rulesOfBlock(context, number, timestamp).set.forwarded.includes(method))
    throw needsExecutionClient(method)
}

export interface BlockState {
  readonly view: StateView
  readonly header: Header
  readonly rules: Rules
}

/**
 * Returns the state at a block, with the header and fork rules needed to execute on it.
 *
 * @throws Fault chain/unknown-fork, and as `viewAt` does
 */
export function stateAt(context: RpcContext, selector: BlockSelector): BlockState {
  const number = stateNumber(context, selector)
  const header = headerAt(context, number)
  const rules = rulesOfBlock(context, number, header.timestamp)
  return { view: viewOf(context, number), header, rules }
}

/**
 * Returns the state at a block with its header, for a method that needs no rules.
 *
 * @throws as `viewAt` does
 */
export function viewAndHeaderAt(context: RpcContext, selector: BlockSelector): Omit<BlockState, 'rules'> {
  const number = stateNumber(context, selector)
  return { view: viewOf(context, number), header: headerAt(context, number) }
}

/**
 * Returns the state at a block.
 *
 * @throws RpcFailure (such as "header not found"), BlockNotYetServed, ForwardRequired, TaggedStatePruned,
 *   OffloadRequired
 */
export function viewAt(context: RpcContext, selector: BlockSelector): StateView {
  return viewOf(context, stateNumber(context, selector))
}

/**
 * The most accounts that are fetched in the background for one forwarded call. The call's own cost covers
 * this many.
 */
const PREFETCHED_ACCOUNTS_MAX = 4

/** Returns the state after block `number`. If it is too slow to read on this thread, its first read offloads the call. */
function viewOf(context: RpcContext, number: number): StateView {
  const { storeView, offloadNow } = context
  // Offload the call if reading one key takes many seeks, because `pace` cannot interrupt such a read. Do so
  // at the first read rather than now, because until then the call may still be forwarded.
  if (offloadNow !== undefined && number < context.head.head.number && storeView.seeksAt(number) > SEEKS_MAX)
    return { account: offloadNow, slot: offloadNow, code: offloadNow, blockHash: offloadNow }
  return reportingMisses(storeView.stateAt(number), context, number)
}

/** Wraps the state after block `number` so that each key which it lacks is requested for later calls. */
function reportingMisses(view: StateView, context: RpcContext, number: number): StateView {
  const { storeView, missed, offloadNow } = context
  if (missed === undefined || !storeView.hasPartialState) return view

  const head = context.head.head.number
  let accounts: Set<string> | undefined
  return new PartialStateView(view, (key) => {
    // Report nothing if this is a trial that has guessed a value on a cold page, because this key may result
    // from the guess.
    storeView.pageCache.endIfMissed()

    // Choose the block at which to fetch the key. That is the head if the key has the same value there, and
    // otherwise block `number`, as it always is on a side chain.
    //
    // On a branch that a reorg has removed, have the gateway retry the call at the next head instead of
    // fetching at an older block. Offloading achieves that, because a compute thread refuses a head that has
    // been removed.
    const at = blockToFetch(context, number, key)
    if (at < head && storeView.isSideChain) offloadNow?.()

    // Limit the accounts that are prefetched for a forwarded call. A call that waits for its state, and so
    // has `supplied`, has a limit on its fetches instead.
    const target = fetchTarget(context, at)
    let isWanted = true
    if (!context.supplied) {
      accounts ??= new Set()
      accounts.add(key.address)
      isWanted = accounts.size <= PREFETCHED_ACCOUNTS_MAX
    }
    if (target !== undefined && isWanted) missed({ ...target, callerKey: context.callerKey, keys: [key] })

    // If the head no longer has the key's value, forward the call as one for old state.
    if (at < head) throw lostState(number, key)
  })
}

/**
 * Forwards a call at an old block that reads a missing slot or code, which a later block has cleared or
 * replaced. If forwarding fails, the error is not retryable, because no retry can succeed once the node has
 * pruned that block.
 */
export function lostState(number: number, { kind, address }: MissingKey): ForwardRequired {
  return oldState(
    number,
    `this replica lacks the earlier ${kind === 'code' ? 'code' : 'storage'} of ${address}`,
  )
}

function oldState(number: number, reason: string): ForwardRequired {
  const message = `historical state of block ${number} is not available: ${reason}`
  return new ForwardRequired({ reason: 'old_state', error: { code: CODE.server, message } })
}

/** Resolves a selector to a block whose state this replica can read. @throws as `viewAt` does */
function stateNumber(context: RpcContext, selector: BlockSelector): number {
  if (selector.kind === 'tag' && selector.tag === 'pending') {
    throw new ForwardRequired({
      reason: 'pending',
      error: { code: -32000, message: 'pending state is not available' },
    })
  }

  const number = startNumber(context, selector) ?? findNumber(context, selector)
  if (number === undefined) {
    throw failed('server', selector.kind === 'hash' ? 'header for hash not found' : 'header not found')
  }

  const { storeView, head } = context
  if (number < storeView.historyFrom) {
    // The served `safe` or `finalized` block may be pruned only because this replica has already finalized a
    // later one. If it has the state of that later block, the call can be retried at the next head.
    const isTagOutdated = storeView.heads.finalized.number >= storeView.historyFrom
    if (selector.kind === 'tag' && selector.tag !== 'earliest' && isTagOutdated)
      throw new TaggedStatePruned(number)

    const range = `${storeView.historyFrom} to ${head.head.number}`
    const reason =
      storeView.historyFrom > head.head.number
        ? 'its branch forks off before the retained state history'
        : `this replica holds the state of blocks ${range}`
    throw oldState(number, reason)
  }

  if (storeView.isInGap(number)) throw oldState(number, 'the node pruned it before a master could read it')
  requireTrustedState(storeView, number)
  return number
}

/**
 * Forwards a call that reads state while the store does not match its state root, or has yet to check the root of
 * a block up to `number`.
 *
 * @throws ForwardRequired
 */
export function requireTrustedState(storeView: StoreView, number = Number.POSITIVE_INFINITY): void {
  const marker = storeView.repairMarker()
  if (isTrusted(marker)) return
  if (isUnderRepair(marker) || number >= (marker.unchecked?.from ?? 0)) throw notSynced()
}

/**
 * Returns the number of the store's start block, or of its snapshot's block, if the selector names that
 * block. Its state is available although its body is not stored. Returns undefined for any other block.
 */
function startNumber({ storeView, missed, head }: RpcContext, given: BlockSelector): number | undefined {
  if (storeView.historyFrom >= storeView.chainFrom) return undefined

  // Accept `latest` too. An on-demand replica starts at the head, and may have to wait a whole slot for its
  // first full block.
  const selector: BlockSelector =
    given.kind === 'tag' && given.tag === 'latest' ? { kind: 'number', number: head.head.number } : given
  if (selector.kind === 'tag') return undefined

  // The start block's state is readable if the replica fetches the keys that it lacks (`missed`), or if its
  // snapshot is of that block.
  const number = selector.kind === 'number' ? selector.number : storeView.numberOf(selector.hash)
  const isAvailable = missed !== undefined || number === storeView.baseMarker()?.block.number
  return number === storeView.historyFrom && isAvailable ? number : undefined
}

/** Returns true if the head is on this view's canonical chain and its state is retained. */
export function canServeHead(storeView: StoreView, head: BlockRef): boolean {
  if (storeView.catchingUpTo !== undefined) return false // no head is served during a multi-transaction commit
  if (sameBlock(storeView.heads.head, head)) return true

  // Refuse a head whose state is pruned. Forwarding `latest` instead would return a result at the node's own
  // head.
  if (head.number < storeView.historyFrom) return false
  return head.number < storeView.heads.head.number && storeView.hashAt(head.number) === head.hash
}
