/**
 * What the nodes have confirmed for portable calls (docs/internals/portable-calls.md), as one RPC or compute thread knows
 * it. The replica's main thread owns this knowledge (confirmer.ts), and sends every change to every thread.
 */
import { LRUCache } from 'lru-cache'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { CallCheck, CallProfile } from '#ethereum/chain/call-profile.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { type GuardedBlock, guardBlock } from '#ethereum/evm/portable/guard.ts'
import type { Clock } from '#base/io/clock.ts'
import { Channel, type ChannelMailbox } from '#base/io/channel.ts'
import type { Random } from '#base/io/random.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'

/** The newest blocks at which calls can stay local without another request to a master. */
export const PROFILES_MAX = 4_096
/** One served call in so many is sampled, on average, and at least one in this time. */
const SAMPLING = { calls: 100, intervalMs: 1_000 }
/** The delay before a profile or a fact is requested again doubles from `firstMs` to `maxMs`. */
const BACKOFF = { firstMs: 100, maxMs: 60_000, keysMax: 4_096 }
/** How long after the first request for a new head's profile calls may wait for it. */
const PROFILE_WAIT_MS = 100

/** A profile, with the link address of the master whose node it describes. */
export type SourcedProfile = CallProfile & { readonly master: string }

export interface Fact {
  readonly fingerprint: string
  readonly key: string
  readonly untilMs: number
}

export interface EvidenceUpdate {
  /** Undefined while portable calls are off. Otherwise the fingerprints that the nodes have now. */
  readonly fingerprints: readonly string[] | undefined
  readonly profiles?: readonly SourcedProfile[]
  readonly confirmed?: readonly Fact[]
  readonly dropped?: readonly Fact[]
  /** The keys of all refuted facts. */
  readonly refuted?: readonly string[]
}

export interface CheckList {
  readonly profile: SourcedProfile
  readonly checks: readonly CallCheck[]
  readonly caller: CallerKey
}

/** The methods of the main thread. Their results arrive as updates. */
export interface ConfirmerMethods {
  fetchProfile(block: BlockRef): void
  check(list: CheckList): void
}

export interface EvidenceMethods {
  update(change: EvidenceUpdate): void
}

/** One thread's copy of the profiles and facts, and its way to request more of them. */
export class Evidence {
  readonly #channel: Channel<EvidenceMethods, ConfirmerMethods>
  readonly #deps: { readonly clock: Clock; readonly random: Random }
  readonly #profiles = new LRUCache<string, { readonly profile: SourcedProfile; block?: GuardedBlock }>({
    max: PROFILES_MAX,
  })
  /** The keys of the facts, by fingerprint. */
  readonly #facts = new Map<string, Set<string>>()
  readonly #backoffs = new LRUCache<string, { readonly untilMs: number; readonly delayMs: number }>({
    max: BACKOFF.keysMax,
  })
  /** By the hash of a recent head. `done` is there while calls wait for its profile. */
  readonly #awaited = new LRUCache<string, { done: PromiseWithResolvers<void> | undefined }>({ max: 16 })
  #refuted: ReadonlySet<string> = new Set()
  #fingerprints: readonly string[] | undefined = []
  #sample = { afterCalls: 0, atMs: 0 }

  constructor(mailbox: ChannelMailbox, deps: { readonly clock: Clock; readonly random: Random }) {
    this.#channel = new Channel(mailbox)
    this.#deps = deps
    this.#channel.serve({ update: (change) => this.#update(change) })
  }

  #update({ fingerprints, profiles = [], confirmed = [], dropped = [], refuted }: EvidenceUpdate): void {
    this.#fingerprints = fingerprints
    for (const profile of profiles) this.#profiles.set(profile.block.hash, { profile })
    for (const { fingerprint, key } of dropped) {
      const keys = this.#facts.get(fingerprint)
      if (keys?.delete(key) && keys.size === 0) this.#facts.delete(fingerprint)
    }
    for (const { fingerprint, key } of confirmed)
      this.#facts.set(fingerprint, (this.#facts.get(fingerprint) ?? new Set<string>()).add(key))
    if (refuted !== undefined) this.#refuted = new Set(refuted)
    for (const { block } of profiles) this.#awaited.peek(block.hash)?.done?.resolve()
  }

  get isOff(): boolean {
    return this.#fingerprints === undefined
  }

  /** True once a node's probe has succeeded. */
  get isInUse(): boolean {
    return Boolean(this.#fingerprints?.length)
  }

  /** Returns the profile of a block. If there is none, requests it for later calls. */
  blockAt(header: Header): GuardedBlock | undefined {
    const known = this.#profiles.get(header.hash)
    if (known !== undefined && this.#fingerprints?.includes(known.profile.fingerprint))
      return (known.block ??= guardBlock(known.profile, header))
    this.#requestProfile(header)
    return undefined
  }

  /**
   * Requests the profile of a new head, which its master has usually made already. Returns a promise if calls should wait
   * a moment for it, because at short block times the node would otherwise get a large part of them.
   */
  awaitProfile(head: BlockRef, isWithoutRules: () => boolean): Promise<void> | undefined {
    if (this.#profiles.has(head.hash)) return undefined
    const known = this.#awaited.get(head.hash)
    if (known !== undefined) return known.done?.promise
    const awaited = { done: isWithoutRules() ? Promise.withResolvers<void>() : undefined }
    this.#awaited.set(head.hash, awaited)
    const { done } = awaited
    if (done === undefined) return undefined
    this.#requestProfile(head)
    const timer = this.#deps.clock.after(PROFILE_WAIT_MS, done.resolve)
    void done.promise.then(() => {
      timer.cancel()
      awaited.done = undefined
    })
    return done.promise
  }

  /** Returns those of the facts that are not confirmed. */
  unknown({ fingerprint }: CallProfile, facts: readonly string[]): string[] {
    const keys = this.#facts.get(fingerprint)
    return facts.filter((fact) => !keys?.has(fact))
  }

  isRefuted(fact: string): boolean {
    return this.#refuted.has(fact)
  }

  /** Returns true if it is time to request something again. */
  isDue(key: string): boolean {
    return this.#deps.clock.nowMs() >= (this.#backoffs.get(key)?.untilMs ?? -Infinity)
  }

  /** Starts the next, longer delay after a request. */
  backOff(key: string): void {
    const nowMs = this.#deps.clock.nowMs()
    const last = this.#backoffs.get(key)
    const isRetry = last !== undefined && nowMs < last.untilMs + BACKOFF.maxMs
    const delayMs = isRetry ? Math.min(2 * last.delayMs, BACKOFF.maxMs) : BACKOFF.firstMs
    this.#backoffs.set(key, { untilMs: nowMs + delayMs, delayMs })
  }

  /**
   * Counts a served call, and returns true if it should be repeated at the node. A node may have pruned an older block,
   * so only a call at a recent one uses up the sample of each second.
   */
  takesSample(isRecent: boolean): boolean {
    const { clock, random } = this.#deps
    if (--this.#sample.afterCalls > 0 && (!isRecent || clock.nowMs() < this.#sample.atMs)) return false
    // The gaps are geometric, so that no pattern of calls can avoid them.
    const afterCalls = -Math.log(1 - random.unit()) * SAMPLING.calls
    this.#sample = { afterCalls, atMs: isRecent ? clock.nowMs() + SAMPLING.intervalMs : this.#sample.atMs }
    return true
  }

  /** Has the checks made in the background, in order, as far as the node's budget allows. */
  check({ profile }: GuardedBlock, checks: readonly CallCheck[], caller: CallerKey): void {
    if (checks.length > 0)
      this.#channel.notify('check', { profile: profile as SourcedProfile, checks, caller })
  }

  #requestProfile({ number, hash }: BlockRef): void {
    if (!this.isDue(hash)) return
    this.backOff(hash)
    this.#channel.notify('fetchProfile', { number, hash })
  }
}
