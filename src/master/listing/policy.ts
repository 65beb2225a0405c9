/**
 * Decides at which blocks a master supports portable calls, from `--portable-calls` and the table of known chains
 * (`listing.ts`). `on` supports them at every block, and `auto` at those that are listed.
 *
 * `auto` probes the other blocks too, but marks their profiles. Replicas use those only to bound the size of traces,
 * and for `drover compare`.
 */
import type { CallProfile } from '#ethereum/chain/call-profile.ts'
import type { KnownChain } from '#ethereum/chain/fork/known-chains.ts'
import type { ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import type { ChainPoint } from '#ethereum/chain/fork/trust.ts'
import { type ListedProfile, markUnlisted } from '#ethereum/chain/listed-profile.ts'
import { assert } from '#base/lib/assert.ts'
import { Listing, type ReportedNode, type TrustAtHead } from './listing.ts'

export type PortableMode = 'auto' | 'on' | 'off'

export interface PortableSettings {
  /** Returns the current value of `--portable-calls`. */
  readonly mode: () => PortableMode
  readonly knownChains: readonly KnownChain[]
}

/** A node's latest report about itself. */
export interface NodeReport extends ReportedNode {
  readonly head: ChainPoint
  /** True if the node has reconnected since, and so may have been upgraded. */
  readonly isStale: boolean
  /** How many blocks `head` is behind the cluster's head. */
  readonly behind: number
  /** True for a dev node, which can change its state without a block. */
  readonly isDevNode: boolean
}

/**
 * Whether a master supports portable calls at its node's head. `off` and `unlisted` apply to the whole
 * cluster. A master that is `undecided` does not know enough about its node, and leaves them to the others.
 */
export type Support =
  { readonly kind: 'on' | 'off' | 'undecided' } | { readonly kind: 'unlisted'; readonly reason: string }

/** A node that is further behind than this is syncing, so its forks say nothing about the cluster's head. */
const SYNCING_BLOCKS = 1_024
/** The key of the fork that a profile lists for the very next block, on a chain whose forks may be invisible. */
const INVISIBLE_FORK_KEY = 'invisibleBlock'

/** Applies a master's settings to its node. */
export class PortablePolicy {
  readonly #settings: PortableSettings
  readonly #node: () => NodeReport | undefined
  #cached: { readonly node: NodeReport; readonly listing: Listing } | undefined

  /** @param node returns undefined until the node has been examined */
  constructor(settings: PortableSettings, node: () => NodeReport | undefined) {
    this.#settings = settings
    this.#node = node
  }

  support(): Support {
    const mode = this.#settings.mode()
    const node = this.#node()
    if (mode === 'off' || node?.isDevNode) return { kind: 'off' }

    // Wait for the node's report with `on` too, because it identifies the chain whose refused accounts apply.
    if (node === undefined) return { kind: 'undecided' }
    if (mode === 'on') return { kind: 'on' }

    const reason = this.#listingOf(node).objection(node.head)
    if (node.isStale || (reason !== undefined && node.behind > SYNCING_BLOCKS)) return { kind: 'undecided' }
    return reason === undefined ? { kind: 'on' } : { kind: 'unlisted', reason }
  }

  /** Lists the forks that the node is known to schedule. */
  forks(): readonly ScheduledFork[] {
    return this.#listing()?.forks ?? []
  }

  /** Returns the coming fork at which `auto` will send all calls to the nodes, if there is one. */
  unservedFork(trust: TrustAtHead): ScheduledFork | undefined {
    const node = this.#node()
    if (node === undefined || this.#settings.mode() !== 'auto') return undefined
    return this.#listingOf(node).unservedFork(node.head, trust)
  }

  /**
   * Adds what the table knows to a new profile. It judges the profile's own block, which may be after a
   * fork that the node's last report had not reached.
   */
  complete(profile: CallProfile): ListedProfile {
    const listing = this.#listing()
    assert(listing !== undefined, 'no block is probed before the node has reported')

    const block = { number: profile.block.number, timestamp: Number(profile.environment.TIMESTAMP) }
    const isServed = this.#settings.mode() === 'on' || listing.objection(block) === undefined
    const fingerprint = isServed ? profile.fingerprint : markUnlisted(profile.fingerprint)

    // No block borrows a profile across one of its `laterForks`. Where a fork may begin unannounced, assume one at
    // the next block.
    const { refusedAccounts, areForksVisible } = listing
    const laterForks = areForksVisible
      ? profile.laterForks
      : [{ key: INVISIBLE_FORK_KEY, at: block.number + 1 }]
    return { ...profile, fingerprint, laterForks, ...(refusedAccounts.length > 0 && { refusedAccounts }) }
  }

  #listing(): Listing | undefined {
    const node = this.#node()
    return node && this.#listingOf(node)
  }

  /** Returns the node's listing, which is made again only after a new report. */
  #listingOf(node: NodeReport): Listing {
    const parts = ['head', 'config', 'version'] as const
    if (this.#cached === undefined || parts.some((part) => node[part] !== this.#cached?.node[part]))
      this.#cached = { node, listing: new Listing(node, this.#settings.knownChains) }
    return this.#cached.listing
  }
}
