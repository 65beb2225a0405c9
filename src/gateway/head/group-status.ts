/** What a gateway reports about its group. */

/** The state of a gateway group, as one gateway reports it in `/status`. */
export interface GroupStatus {
  readonly name: string
  /** The coordinator's `--id` and incarnation id. */
  readonly coordinator: string | null
  readonly isCoordinator: boolean
  readonly term: number | null
  /** The gateways whose promises the coordinator needs, and which may replace it. Named like `coordinator`. */
  readonly voters: readonly string[]
  readonly voterAddresses: readonly { readonly id: string; readonly address: string }[]
  /** The voters whose promise the coordinator lacks. While there are any, it issues no leases. */
  readonly missingPromises: readonly string[]
  /** True if this gateway has obtained a read lease within the last lease duration. */
  readonly hasLease: boolean
  readonly noLeaseReason: string | null
  /**
   * False if the control store does not respond. If no gateway reaches it, the group serves only while all
   * voters stay connected.
   */
  readonly isStoreReachable: boolean
  /** The gateway through which this one reaches the coordinator. */
  readonly relay: string | null
  /** The longest round trip between the coordinator and another gateway, which the group's timers follow. */
  readonly roundTripMs: number
  /** The feed of the served head. */
  readonly feed: string | null
  readonly feeds: readonly FeedSummary[]
}

export interface FeedSummary {
  readonly feed: string
  /** Number of the block that could be served from this feed. */
  readonly head: number | null
  /** Number of replicas that have that block. */
  readonly replicas: number
}
