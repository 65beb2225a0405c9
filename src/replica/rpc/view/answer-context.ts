/**
 * The view in which one body is answered: one snapshot and one head, for every call of it (P8). Resolves
 * tags, numbers and hashes to blocks of that view. A block outside the view is reported as unknown, not here
 * yet, or known elsewhere.
 */
import { type BlockHash, type BlockRef, sameBlock } from '#chain/block/block-ref.ts'
import type { Header } from '#chain/header/header.ts'
import type { ChainConfig, Rules } from '#chain/fork/rules.ts'
import type { StateView } from '#chain/state-view.ts'
import { EMPTY_TRIE_ROOT } from '#chain/trie/trie-root.ts'
import { assert } from '#lib/assert.ts'
import { equalBytes, fromHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Pace } from '#lib/pace.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import type { ClientKey } from '#lib/fairness/room.ts'
import type { Spools } from '#io/storage/spools.ts'
import type { Json } from '#rpc/encode/encode.ts'
import { CODE, failed, type RpcError } from '#rpc/errors.ts'
import type { BlockPlace, Tag } from '#rpc/decode/params.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { ColdKeys } from '#replica/rpc/state-fetch/cold-keys.ts'
import { ColdView } from '#replica/rpc/state-fetch/cold-view.ts'
import type { Need, Supplied } from '#replica/rpc/state-fetch/need.ts'
import { type Branch, branchTo } from './beside.ts'
import type { ResultCache } from './result-cache.ts'
import type { Paging } from './result-page.ts'

const EMPTY_ROOT = fromHex(EMPTY_TRIE_ROOT)
/** History seeks per key allowed on an RPC thread. `finalized` on a 200 ms chain needs about 400. */
export const SEEKS_MAX = 512

export type Otherwise = { readonly result: Json } | { readonly error: RpcError }

/** Thrown by a method: a master's client may know. `otherwise` is the answer if none can be asked. */
export class ForwardWanted extends Error {
  override name = 'ForwardWanted'
  readonly otherwise: Otherwise
  /** If this is met, the call can run again here. */
  readonly need: Need | undefined

  constructor(otherwise: Otherwise, need?: Need) {
    super('a master may know')
    this.otherwise = otherwise
    this.need = need
  }
}

/** The state of the block is pruned here. */
export class BelowHorizon extends ForwardWanted {}

export const NO_CLIENT: RpcError = {
  code: CODE.server,
  message: 'only an execution client can do this, and none can be asked here',
}

/** For a block below the oldest stored one, with geth's error (EIP-4444). */
export function prunedHistory({ snapshot }: Pick<AnswerContext, 'snapshot'>): ForwardWanted {
  if (snapshot.hasHoles) return coldState() // a client has it
  return new ForwardWanted({ error: { code: CODE.pruned, message: 'pruned history unavailable' } })
}

/**
 * For a store that began without state. The call reads state that no block has changed since then, or the
 * store's first block. A master's client answers the call. Callers retry if no master can be asked.
 */
export function coldState(): ForwardWanted {
  const message = 'this replica does not have that, and no execution client has answered: try again'
  return new ForwardWanted({ error: { code: CODE.limit, message } })
}

/**
 * For a run that read state which is not here: a client has what a store with holes lacks.
 * @throws Fault store/damaged if the store should have it
 */
export function missingState({
  snapshot,
}: {
  readonly snapshot: Pick<AnswerContext['snapshot'], 'hasHoles'>
}): ForwardWanted {
  if (snapshot.hasHoles) return coldState()
  throw new Fault('store/damaged', 'a run read state that is not in the store')
}

/** For a call that needs a state trie: a client answers it instead. */
export function noTrie(
  { snapshot }: Pick<AnswerContext, 'snapshot'>,
  needed: 'proofs' | 'state roots',
): ForwardWanted {
  if (snapshot.hasHoles) return coldState()
  const message = `this replica keeps no state trie (--trie), and only that has ${needed}`
  return new ForwardWanted({ error: { code: CODE.server, message } })
}

/** Thrown by a method: some master announced this block, and it is not served here yet. */
export class NotHereYet extends Error {
  override name = 'NotHereYet'
  readonly number: number

  constructor(number: number) {
    super(`block ${number} is announced but not served yet`)
    this.number = number
  }
}

/**
 * Thrown by the pace of an answer thread: the call has used up its time there, and is run again in a compute
 * thread.
 */
export class TooHeavy extends Error {
  override name = 'TooHeavy'
}

/** Thrown by any pace: the call's time is over, or its client is gone. */
export class TimeOver extends Error {
  override name = 'TimeOver'
}

/**
 * Thrown by a method: the state of the served head's safe or finalized block is gone here. A client would
 * resolve these tags to other blocks.
 */
export class MarkGone extends Error {
  override name = 'MarkGone'

  constructor(number: number) {
    super(`the state of block ${number} is not kept here any more, try again`)
  }
}

/** Thrown if a call has run so long that the store has left its head meanwhile. */
export class HeadGone extends Error {
  override name = 'HeadGone'

  constructor({ number, hash }: BlockRef) {
    super(`block ${number} (${hash}) is not held any more`)
  }
}

/** Thrown by a method: the block is beside the chain, and the call is to be run in this view of its branch. */
export class Beside extends Error {
  override name = 'Beside'
  readonly context: AnswerContext

  constructor(context: AnswerContext) {
    super('the block is beside the chain')
    this.context = context
  }
}

export interface AnswerContext {
  readonly snapshot: Snapshot
  readonly head: HeadContext
  readonly announcedNumber: number
  readonly config: ChainConfig
  /** Called with the state that this replica lacks. Present if the replica fetches such state. */
  readonly missed?: ((cold: ColdKeys) => void) | undefined
  /** Present if a trace may wait for missing state. */
  readonly supplied?: Supplied | undefined
  /** Present if a long trace may go into a file. */
  readonly spools?: Spools | undefined
  readonly client?: ClientKey
  readonly cache: ResultCache
  /** Gas and time of one call. */
  readonly gasMax: bigint
  readonly timeMaxMs: number
  /** For limits of time that a request names itself. */
  readonly nowMs: () => number
  /** Present if a long result may come in pages; else it is whole. */
  readonly paging?: Paging | undefined
  /**
   * Call it in each iteration of every loop over blocks, transactions, keys, slots or logs. It may renew the
   * snapshot, so finish reading borrowed rows first.
   * @throws TooHeavy, TimeOver, HeadGone
   */
  readonly pace: Pace
  /**
   * Present in an answer thread that can hand over calls. A method asks it as soon as it knows that the call is long. @throws TooHeavy
   */
  readonly leave?: (() => never) | undefined
}

/**
 * A block of the view by its place, or undefined if the view has none and no master announced it.
 * @throws NotHereYet, ForwardWanted, Beside
 */
export function findNumber(context: AnswerContext, place: BlockPlace): number | undefined {
  const { head } = context.head
  switch (place.kind) {
    case 'hash': {
      const { snapshot } = context
      const number = snapshot.numberOf(place.hash)
      if (number !== undefined) return number <= head.number ? stored(context, number) : undefined
      const branch = branchTo(place.hash, head, context)
      if (branch === undefined && snapshot.hasHoles && snapshot.chainFrom > 0) throw coldState() // it may be older than all blocks here
      if (branch === undefined) return undefined
      if (place.requireCanonical) throw failed('server', 'hash is not currently canonical')
      throw new Beside(inBranch(context, branch))
    }
    case 'number':
      return withinHead(context, place.number)
    case 'tag':
      return stored(context, tagNumber(context, place.tag))
  }
}

/** @throws ForwardWanted below the oldest block that is kept */
function stored(context: AnswerContext, number: number): number {
  if (number < context.snapshot.chainFrom) throw prunedHistory(context)
  return number
}

function inBranch(context: AnswerContext, { snapshot, head }: Branch): AnswerContext {
  const { config, cache, gasMax, timeMaxMs, nowMs, pace, announcedNumber, missed, supplied } = context
  const { paging, spools, client, leave } = context
  return {
    ...{ snapshot, head: { ...context.head, head }, announcedNumber },
    ...{ config, cache, gasMax, timeMaxMs, nowMs, pace, missed, supplied, paging, spools, client, leave },
  }
}

function withinHead(context: AnswerContext, number: number): number | undefined {
  const { head, announcedNumber } = context
  if (number <= head.head.number) return stored(context, number)
  if (number <= announcedNumber) throw new NotHereYet(number)
  return undefined
}

function tagNumber({ head, snapshot }: AnswerContext, tag: Tag): number {
  switch (tag) {
    case 'latest':
      return head.head.number
    case 'earliest':
      return earliestNumber(snapshot)
    case 'safe':
    case 'finalized': {
      if (isUnmarked({ head }, { kind: 'tag', tag })) throw failed('server', `${tag} block not found`)
      return head[tag].number
    }
    case 'pending':
      throw new ForwardWanted({ error: { code: -32000, message: 'pending block is not available' } })
  }
}

/**
 * True for `safe` or `finalized` before any finality is reported. Both marks are at block 0 then. A client
 * that calls block 0 final looks the same.
 */
export function isUnmarked({ head }: Pick<AnswerContext, 'head'>, place: BlockPlace): boolean {
  return (
    place.kind === 'tag' &&
    (place.tag === 'safe' || place.tag === 'finalized') &&
    head[place.tag].number === 0
  )
}

/** The first block of the chain, which may have begun before the store. */
export function earliestNumber({ hasHoles, chainFrom }: Snapshot): number {
  return hasHoles ? 0 : chainFrom
}

export function headerAt({ snapshot }: Pick<AnswerContext, 'snapshot'>, number: number): Header {
  const header = snapshot.header(number)
  assert(header !== undefined, 'every block from the base to the head has its header')
  return header
}

export function onlyClient(what: string): ForwardWanted {
  const message = `on this chain only an execution client has ${what}: ask a gateway that is linked to a master`
  return new ForwardWanted({ error: { code: CODE.server, message } })
}

/** @throws ForwardWanted if the chain's rule set leaves the method to the execution client */
export function forwardByRules(context: AnswerContext, method: Rules['set']['forwarded'][number]): void {
  const { number, timestamp } = headerAt(context, context.head.head.number)
  if (context.config.rulesAt(number, timestamp).set.forwarded.includes(method)) throw onlyClient(method)
}

export interface StatePlace {
  readonly view: StateView
  readonly header: Header
  readonly rules: Rules
}

/** State at a place, and what code that runs there sees of its block. @throws as viewAt does */
export function stateAt(context: AnswerContext, place: BlockPlace): StatePlace {
  const number = stateNumber(context, place)
  const header = headerAt(context, number)
  const rules = context.config.rulesAt(number, header.timestamp)
  return { view: viewOf(context, number), header, rules }
}

/** State at a place. @throws RpcFailure (header not found …), NotHereYet, ForwardWanted, MarkGone, TooHeavy */
export function viewAt(context: AnswerContext, place: BlockPlace): StateView {
  return viewOf(context, stateNumber(context, place))
}

function viewOf(context: AnswerContext, number: number): StateView {
  const { snapshot, missed, leave } = context
  // No pace interrupts the read of one key. The call leaves at its first read, because until then it may be forwarded.
  if (leave !== undefined && number < context.head.head.number && snapshot.seeksAt(number) > SEEKS_MAX)
    return { account: leave, slot: leave, code: leave, blockHash: leave }
  const view = snapshot.stateAt(number)
  const place = missed && coldPlace(context)
  return place === undefined || missed === undefined ? view : new ColdView(view, place, missed)
}

/**
 * The block at which missing state is fetched; undefined if none can be. A key that is missing at an old
 * block has not changed since. Clients prune old states, but still know its value at the head.
 */
export function coldPlace(context: AnswerContext): Omit<ColdKeys, 'keys'> | undefined {
  const { snapshot, head } = context
  if (!snapshot.hasHoles) return undefined
  const { hash: block, stateRoot } = headerAt(context, head.head.number)
  // anvil's block 0 names the root of an empty state, which proves nothing.
  if (equalBytes(stateRoot, EMPTY_ROOT)) return undefined
  return { first: (snapshot.baseMark()?.block ?? snapshot.first()).hash, block, stateRoot }
}

function stateNumber(context: AnswerContext, place: BlockPlace): number {
  if (place.kind === 'tag' && place.tag === 'pending') {
    throw new ForwardWanted({ error: { code: -32000, message: 'pending state is not available' } })
  }
  const number = restoredNumber(context, place) ?? findNumber(context, place)
  if (number === undefined) {
    throw failed('server', place.kind === 'hash' ? 'header for hash not found' : 'header not found')
  }
  const { snapshot, head } = context
  if (number < snapshot.historyFrom) {
    if (place.kind === 'tag' && place.tag !== 'earliest') throw new MarkGone(number)
    if (number < snapshot.headersFrom) throw coldState() // a copied block has no state here
    const range = `${snapshot.historyFrom} to ${head.head.number}`
    const why =
      snapshot.historyFrom > head.head.number
        ? 'its branch begins below the horizon'
        : `this replica holds the state of blocks ${range}`
    const message = `historical state of block ${number} is not available: ${why}`
    throw new BelowHorizon({ error: { code: -32000, message } })
  }
  return number
}

/** A restored store has the state of its snapshot's block before it has the body of that block. */
function restoredNumber({ snapshot }: AnswerContext, place: BlockPlace): number | undefined {
  if (place.kind === 'tag' || snapshot.historyFrom >= snapshot.chainFrom) return undefined
  const number = place.kind === 'number' ? place.number : snapshot.numberOf(place.hash)
  return number === snapshot.historyFrom && number === snapshot.baseMark()?.block.number ? number : undefined
}

/** The head is on this snapshot's chain and its state is kept, so that the snapshot can answer at it. */
export function holds(snapshot: Snapshot, head: BlockRef): boolean {
  if (snapshot.catchingUpTo !== undefined) return false // no head is held during a switch
  if (sameBlock(snapshot.heads.head, head)) return true
  // The store is far beyond this head. A client asked for "latest" instead would answer at its own head.
  if (head.number < snapshot.historyFrom) return false
  return head.number < snapshot.heads.head.number && hashIs(snapshot.hashAt(head.number), head.hash)
}

function hashIs(found: BlockHash | undefined, wanted: BlockHash): boolean {
  return found === wanted
}
