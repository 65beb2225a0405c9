/**
 * The *evidence* for portable calls, as one RPC or compute thread uses it (docs/internals/portable-calls.md).
 * Evidence is the call profile of each block, and *facts*: behaviours that a node has confirmed, such as the
 * output of a precompile. A block without a profile of its own *borrows* that of a recent ancestor.
 *
 * A thread gets more evidence by having a master run *checks* at its node. A check either confirms facts, or
 * is a *sample*, which repeats a served call to compare the results. The replica's main thread (confirmer.ts)
 * passes these requests to the masters, and sends every change of the evidence here.
 */
import { LRUCache } from 'lru-cache'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { CallProfile, Confirmation } from '#ethereum/chain/call-profile.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { isUnlisted } from '#ethereum/chain/listed-profile.ts'
import {
  BORROWED_BLOCKS,
  borrowBlock,
  type GuardedBlock,
  guardBlock,
} from '#ethereum/evm/portable/guarded-block.ts'
import { type SampledCall, SUSPENDED } from '#ethereum/evm/portable/samples.ts'
import type { Rerun } from '#cluster/link/findings/refutation.ts'
import type { Clock } from '#base/io/clock.ts'
import { Channel, type ChannelMailbox } from '#base/io/channel.ts'
import type { Random } from '#base/io/random.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { type FactState, Knowledge, type KnowledgeUpdate, type SourcedProfile } from './knowledge.ts'

/** How long a call that cannot be served without a profile or a fact waits for it, before it is forwarded. */
export const WAIT_MS = 250
/** How long calls wait for a new head's profile, from its first request, before they borrow an ancestor's. */
const HEAD_WAIT_MS = 100
/**
 * On average, one in `calls` served calls is repeated at the node as a sample, and at least one per
 * `intervalMs`.
 */
const SAMPLING = { calls: 100, intervalMs: 1_000 }
/** The delay before a profile or a fact is requested again doubles from `firstMs` to `maxMs`. */
const BACKOFF = { firstMs: 100, maxMs: 60_000, keysMax: 4_096 }
/**
 * The number of *prepared* blocks that are kept. A prepared block is a header and a profile, with the EVM
 * environment built from them.
 */
const PREPARED_MAX = 256

/** The block and the master at which checks run, and the caller on whose behalf they do. */
interface CheckTarget {
  readonly profile: Pick<SourcedProfile, 'block' | 'fingerprint' | 'master'>
  readonly caller: CallerKey
}

export type CheckList = CheckTarget & { readonly checks: readonly Confirmation[] }
export type SampleRequest = CheckTarget & SampledCall

/** A call that the main thread wants a sample of. */
export type RerunRequest = Rerun & { readonly id: number }

/** The methods of the main thread. Their results arrive as updates. */
export interface ConfirmerMethods {
  fetchProfile(block: BlockRef): void
  sample(request: SampleRequest): void
  /** `sampled` is undefined if the call is not portable. */
  reran(result: {
    readonly id: number
    readonly block: BlockRef
    readonly sampled: SampledCall | undefined
  }): void
  confirm(list: CheckList): void
  settled(argument: undefined): Promise<void>
}

export interface EvidenceMethods {
  update(change: KnowledgeUpdate): void
  /** Replaces the calls that wait to be run again. */
  reruns(calls: RerunRequest[]): void
}

/** Returns the header of a block on the caller's chain, if it is stored. */
export type HeaderAt = (number: number) => Header | undefined

/** The last request for a profile or for facts. */
interface Attempt {
  readonly atMs: number
  readonly delayMs: number
  /** True if no check could be built, so that nothing was sent. */
  readonly isUncheckable: boolean
}

/** One thread's copy of the profiles and facts, and its way to request more of them. */
export class Evidence {
  readonly #channel: Channel<EvidenceMethods, ConfirmerMethods>
  readonly #deps: { readonly clock: Clock; readonly random: Random }
  readonly #knowledge: Knowledge

  /** The prepared blocks by hash, each with the profile that it was made from. */
  readonly #prepared = new LRUCache<string, { readonly from: CallProfile; readonly block: GuardedBlock }>({
    max: PREPARED_MAX,
  })
  readonly #attempts = new LRUCache<string, Attempt>({ max: BACKOFF.keysMax })
  /** The recent heads whose profile was missing, by hash. `done` is set while calls wait for the profile. */
  readonly #awaited = new LRUCache<string, { done: PromiseWithResolvers<void> | undefined }>({ max: 16 })

  /** The next sample is due after this many more calls, or at this time. */
  #sample = { afterCalls: 0, atMs: 0 }
  #reruns: RerunRequest[] = []

  constructor(mailbox: ChannelMailbox, deps: { readonly clock: Clock; readonly random: Random }) {
    this.#channel = new Channel(mailbox)
    this.#deps = deps
    this.#knowledge = new Knowledge(deps.clock)
    this.#channel.serve({
      update: (change) => {
        this.#knowledge.apply(change)
        for (const { block } of change.profiles ?? []) this.#awaited.peek(block.hash)?.done?.resolve()
      },
      reruns: (calls) => {
        this.#reruns = calls
      },
    })
  }

  /** True while portable calls are turned off. */
  get isOff(): boolean {
    return this.#knowledge.fingerprints === undefined
  }

  /** True while any master's node is on a chain or fork that is not listed, so that callers get no portable call. */
  get isUnlisted(): boolean {
    return this.#knowledge.fingerprints?.some(isUnlisted) === true
  }

  /**
   * True once a node's probe has succeeded, which yields a *fingerprint*: a hash of that node's behaviour.
   */
  get isInUse(): boolean {
    return Boolean(this.#knowledge.fingerprints?.length)
  }

  /** True while all calls are refuted, and none is needed to run a recheck. */
  get isSuspended(): boolean {
    const { refuted } = this.#knowledge
    return refuted.size > 0 && refuted.has(SUSPENDED) && !this.hasRerun
  }

  /** True if the next served call should also run one for the main thread, which has no state. */
  get hasRerun(): boolean {
    return this.#reruns.length > 0
  }

  /** Removes the next call that the main thread wants a sample of. Pass the outcome to `reran`. */
  takeRerun(): RerunRequest | undefined {
    return this.#reruns.shift()
  }

  reran({ id }: RerunRequest, { profile }: GuardedBlock, sampled: SampledCall | undefined): void {
    this.#channel.notify('reran', { id, block: profile.block, sampled })
  }

  /** The keys of the calls for which samples have differed from the nodes' results. */
  get refuted(): ReadonlySet<string> {
    return this.#knowledge.refuted
  }

  /**
   * Returns a prepared block with its own profile. If it has none, requests one, and borrows an ancestor's
   * meanwhile.
   */
  blockAt(header: Header, headerAt: HeaderAt): GuardedBlock | undefined {
    const own = this.#ownBlock(header)
    if (own !== undefined) return own

    this.#requestProfile(header)
    const lender = this.newestProbed(header.number - 1, headerAt)
    return lender && this.#prepare(header, lender.profile, () => borrowBlock(lender, header))
  }

  /** Returns the newest block that has its own profile among the `BORROWED_BLOCKS` blocks up to `number`. */
  newestProbed(number: number, headerAt: HeaderAt): GuardedBlock | undefined {
    for (let at = number; at > number - BORROWED_BLOCKS && at >= 0; at--) {
      const header = headerAt(at)
      const block = header && this.#ownBlock(header)
      if (block !== undefined) return block
    }
    return undefined
  }

  /**
   * Requests the profile of a new head, which its master has usually made already. Returns a promise if calls should wait
   * a moment for it, because a borrowed profile may be wrong at a fork.
   */
  awaitProfile(head: BlockRef, isWithoutRules: () => boolean): Promise<void> | undefined {
    if (this.isUnlisted || this.#knowledge.profileOf(head.hash) !== undefined) return undefined
    const known = this.#awaited.get(head.hash)
    if (known !== undefined) return known.done?.promise

    const awaited = { done: isWithoutRules() ? Promise.withResolvers<void>() : undefined }
    this.#awaited.set(head.hash, awaited)
    const { done } = awaited
    if (done === undefined) return undefined

    this.#requestProfile(head)
    const timer = this.#deps.clock.after(HEAD_WAIT_MS, done.resolve)
    void done.promise.then(() => {
      timer.cancel()
      awaited.done = undefined
    })
    return done.promise
  }

  /** Resolves when the replica's requests for profiles and facts have ended, or after `WAIT_MS`. */
  settled(): Promise<void> {
    return this.#channel.request('settled', undefined)
  }

  /** Returns false if a master has reported that a block will get no profile. */
  mayBeProbed(hash: string): boolean {
    return this.#knowledge.mayBeProbed(hash)
  }

  /** Returns whether the fact `key` is confirmed for a node that behaves as `profile` describes. */
  stateOf(profile: CallProfile, key: string): FactState {
    return this.#knowledge.stateOf(profile, key)
  }

  /**
   * Returns true if the backoff for a *subject* has passed, so that it may be requested again. A subject is a
   * block's hash, which stands for its profile, or a name for a set of facts.
   */
  isDue(subject: string): boolean {
    const last = this.#attempts.get(subject)
    return last === undefined || this.#deps.clock.nowMs() >= last.atMs + last.delayMs
  }

  /**
   * Returns `pending` if the last request for a subject may still be in flight, `uncheckable` if no check could
   * be built for it, and otherwise `over`.
   */
  progressOf(subject: string): 'pending' | 'uncheckable' | 'over' {
    const last = this.#attempts.peek(subject)
    if (last?.isUncheckable) return 'uncheckable'
    return last !== undefined && this.#deps.clock.nowMs() < last.atMs + WAIT_MS ? 'pending' : 'over'
  }

  /**
   * Asks a master to run the checks at a block, in order, as far as its budget for calls to the node allows.
   *
   * @param request.checks undefined if the facts cannot be checked
   */
  confirm(
    subject: string,
    { profile }: GuardedBlock,
    { checks, caller }: { readonly checks: readonly Confirmation[] | undefined; readonly caller: CallerKey },
  ): void {
    this.#recordAttempt(subject, { isUncheckable: checks === undefined })
    if (checks !== undefined) this.#channel.notify('confirm', { profile: targetOf(profile), checks, caller })
  }

  /**
   * Counts a served call, and returns true if it should be repeated at the node: after a random number of
   * calls, or once `SAMPLING.intervalMs` has passed. Only a call at a recent block qualifies by time, because
   * the node may have pruned an older block.
   */
  wantsSample(isRecent: boolean): boolean {
    return --this.#sample.afterCalls <= 0 || (isRecent && this.#deps.clock.nowMs() >= this.#sample.atMs)
  }

  /**
   * Asks a master to repeat a served call at the node, and draws the number of calls until the next sample.
   */
  sample(
    { profile }: GuardedBlock,
    sampled: SampledCall,
    { isRecent, caller }: { readonly isRecent: boolean; readonly caller: CallerKey },
  ): void {
    const { clock, random } = this.#deps

    // Draw from a geometric distribution, so that no pattern of calls can avoid being sampled.
    const afterCalls = -Math.log(1 - random.unit()) * SAMPLING.calls
    const atMs = isRecent ? clock.nowMs() + SAMPLING.intervalMs : this.#sample.atMs
    this.#sample = { afterCalls, atMs }

    this.#channel.notify('sample', { ...sampled, profile: targetOf(profile), caller })
  }

  #ownBlock(header: Header): GuardedBlock | undefined {
    const profile = this.#knowledge.profileOf(header.hash)
    return profile && this.#prepare(header, profile, () => guardBlock(profile, header))
  }

  /**
   * Returns the cached block for a profile, or makes and caches it, so that the EVM need not load its
   * environment for each call.
   */
  #prepare(
    header: Header,
    from: CallProfile,
    make: () => GuardedBlock | undefined,
  ): GuardedBlock | undefined {
    const known = this.#prepared.get(header.hash)
    if (known?.from === from) return known.block

    const block = make()
    if (block !== undefined) this.#prepared.set(header.hash, { from, block })
    return block
  }

  #requestProfile({ number, hash }: BlockRef): void {
    if (!this.isDue(hash)) return
    this.#recordAttempt(hash, { isUncheckable: false })
    this.#channel.notify('fetchProfile', { number, hash })
  }

  /**
   * Records a request, and doubles the delay before the next one. The backoff starts over after a long pause.
   */
  #recordAttempt(subject: string, { isUncheckable }: Pick<Attempt, 'isUncheckable'>): void {
    const atMs = this.#deps.clock.nowMs()
    const last = this.#attempts.get(subject)
    const isRetry = last !== undefined && atMs < last.atMs + last.delayMs + BACKOFF.maxMs
    const delayMs = isRetry ? Math.min(2 * last.delayMs, BACKOFF.maxMs) : BACKOFF.firstMs
    this.#attempts.set(subject, { atMs, delayMs, isUncheckable })
  }
}

/**
 * Returns the fields of a profile that identify where a check runs. The other fields are not worth copying to
 * the main thread.
 */
function targetOf(profile: CallProfile): CheckList['profile'] {
  const { block, fingerprint, master } = profile as SourcedProfile
  return { block, fingerprint, master }
}
