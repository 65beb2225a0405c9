/**
 * What the masters have reported for portable calls (docs/internals/portable-calls.md):
 * - the call profile of each block;
 * - *facts*, which are behaviours that a node has confirmed or failed to confirm, such as a precompile's
 * output;
 * - the *refuted* keys, which name the calls for which samples have differed from the nodes' results.
 *
 * Profiles and facts hold for one *fingerprint*, which identifies the EVM behaviour of a node. A replica's
 * main thread and each of its RPC and compute threads keep a copy, and apply the same updates.
 */
import { LRUCache } from 'lru-cache'
import { type CallProfile, type Fact, RENEWAL_MS } from '#ethereum/chain/call-profile.ts'
import type { Clock } from '#base/io/clock.ts'

/**
 * The number of block profiles that are cached. Calls at these blocks need no further request to a master.
 */
const PROFILES_MAX = 4_096
/**
 * The number of facts that are cached. Callers can cause any number of facts to be checked, so the least
 * recently used one is evicted.
 */
const FACTS_MAX = 16_384

/** A profile, with the link address of the master whose node it describes. */
export type SourcedProfile = CallProfile & { readonly master: string }

export interface KnowledgeUpdate {
  /** Undefined while portable calls are off. Otherwise the fingerprints that the nodes have now. */
  readonly fingerprints: readonly string[] | undefined
  readonly profiles?: readonly SourcedProfile[]
  /** The hash of a block that a master cannot probe. */
  readonly unprobeable?: string | undefined
  readonly facts?: readonly (Fact & { readonly fingerprint: string })[]
  /** All refuted keys, if they have changed. */
  readonly refuted?: readonly string[]
}

/** An `expiring` fact still holds, but should be confirmed again. */
export type FactState = 'confirmed' | 'expiring' | 'failed' | 'unknown'

interface StoredFact {
  readonly fingerprint: string
  readonly key: string
  readonly isConfirmed: boolean
  readonly untilMs: number
}

/** One copy of the profiles, the facts and the refuted keys. */
export class Knowledge {
  readonly #clock: Clock
  readonly #profiles = new LRUCache<string, SourcedProfile>({ max: PROFILES_MAX })
  readonly #unprobeable = new LRUCache<string, true>({ max: PROFILES_MAX })
  readonly #facts = new LRUCache<string, StoredFact>({ max: FACTS_MAX })
  #fingerprints: readonly string[] | undefined = []
  #refuted: ReadonlySet<string> = new Set()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** See {@link KnowledgeUpdate}. */
  get fingerprints(): readonly string[] | undefined {
    return this.#fingerprints
  }

  get refuted(): ReadonlySet<string> {
    return this.#refuted
  }

  apply({ fingerprints, profiles = [], unprobeable, facts = [], refuted }: KnowledgeUpdate): void {
    this.#fingerprints = fingerprints
    if (refuted !== undefined) this.#refuted = new Set(refuted)
    for (const profile of profiles) this.#profiles.set(profile.block.hash, profile)
    if (unprobeable !== undefined) this.#unprobeable.set(unprobeable, true)

    // Forget all facts while portable calls are off, so that an operator can reset them by turning the calls
    // off and on.
    if (fingerprints === undefined) return this.#facts.clear()

    const nowMs = this.#clock.nowMs()
    for (const { fingerprint, key, isConfirmed, ttlMs } of facts)
      this.#facts.set(fingerprint + key, { fingerprint, key, isConfirmed, untilMs: nowMs + ttlMs })
  }

  /** Returns the update that turns an empty copy into this one. */
  snapshot(): KnowledgeUpdate {
    const nowMs = this.#clock.nowMs()
    const facts = [...this.#facts.rvalues()] as StoredFact[]
    return {
      fingerprints: this.#fingerprints,
      profiles: [...this.#profiles.rvalues()] as SourcedProfile[],
      facts: facts.map(({ untilMs, ...fact }) => ({ ...fact, ttlMs: untilMs - nowMs })),
      refuted: [...this.#refuted],
    }
  }

  /** Returns the profile of a block, if a node still has its fingerprint. */
  profileOf(hash: string): SourcedProfile | undefined {
    const profile = this.#profiles.get(hash)
    return profile !== undefined && this.#fingerprints?.includes(profile.fingerprint) ? profile : undefined
  }

  /** Returns false if a master has reported that a block will get no profile. */
  mayBeProbed(hash: string): boolean {
    return !this.#unprobeable.has(hash)
  }

  /** Lists the profiles with a fingerprint, without their masters' addresses. */
  profilesWith(fingerprint: string): CallProfile[] {
    const profiles = [...this.#profiles.rvalues()] as SourcedProfile[]
    return profiles
      .filter((one) => one.fingerprint === fingerprint)
      .map(({ master: _, ...profile }) => profile)
  }

  stateOf({ fingerprint }: CallProfile, key: string): FactState {
    const fact = this.#facts.get(fingerprint + key)
    if (fact === undefined) return 'unknown'

    const leftMs = fact.untilMs - this.#clock.nowMs()
    if (leftMs <= 0) return 'unknown'
    if (!fact.isConfirmed) return 'failed'
    return leftMs > RENEWAL_MS ? 'confirmed' : 'expiring'
  }
}
