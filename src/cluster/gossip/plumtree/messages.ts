/**
 * The events, effects and options of the state machine for Plumtree, the gossip broadcast protocol. A message
 * is an effect at its sender and an event at its receiver.
 *
 * A *node* here is a gossip member, and a *link* its connection to a neighbour. A node pushes a broadcast's
 * payload over its *eager* links, which form a spanning tree, and only announces it over its *lazy* links.
 * `graft` makes a link eager, and `prune` makes it lazy.
 */

/**
 * The highest round, which counts a broadcast's hops. The counter saturates here, so a node can always
 * forward a message that it has accepted.
 */
export const ROUND_MAX = 255

/** The metadata of a broadcast, as one node forwards it. */
export interface Notice {
  /**
   * The broadcast's id. It derives from the origin and a counter, so two equal payloads are two broadcasts.
   */
  readonly id: string
  /** The name of the spanning tree on which the broadcast travels. By default, each origin has its own. */
  readonly tree: string
  /** Hops from the origin to the receiver. */
  readonly round: number
}

export type TreeMessage<P, T> = { readonly from: P; readonly to: P } & (
  | { readonly kind: 'gossip'; readonly notice: Notice; readonly payload: T }
  /** Announces broadcasts without their payloads. */
  | { readonly kind: 'ihave'; readonly notices: readonly Notice[] }
  /** Makes the link eager in these trees, and requests these payloads. */
  | { readonly kind: 'graft'; readonly trees: readonly string[]; readonly ids: readonly string[] }
  | { readonly kind: 'prune'; readonly tree: string }
)

export type TreeEvent<P, T> =
  | TreeMessage<P, T>
  | { readonly kind: 'broadcast'; readonly id: string; readonly payload: T }
  | { readonly kind: 'neighbourUp' | 'neighbourDown'; readonly peer: P }
  | { readonly kind: 'woken' }

export type TreeEffect<P, T> =
  | TreeMessage<P, T>
  | { readonly kind: 'deliver'; readonly payload: T; readonly round: number }
  /** Schedules a `woken` event, replacing any earlier timer. */
  | { readonly kind: 'wake'; readonly atMs: number }
  /**
   * Reports that an announced payload could not be fetched. The member must then get its content by comparing
   * its data with its neighbours' (anti-entropy).
   */
  | { readonly kind: 'repair' }

/**
 * Chooses the tree on which a node sends a payload. `incoming` is the tree on which it arrived; undefined at
 * the origin.
 */
export type TreeRule = (self: string, incoming: string | undefined) => string

export interface TreeOptions {
  readonly rule: TreeRule
  /**
   * Maximum number of trees. Beyond it the least recently used tree is evicted, so that tree's next payload
   * is pushed to all neighbours.
   */
  readonly treesMax: number
  /** How long notices to one neighbour are batched. */
  readonly batchMs: number
  /** Maximum number of notices in one batch. */
  readonly batchMax: number
  /** How long to wait for an announced payload before the first graft, plus up to 50 % jitter. */
  readonly graftAfterMs: number
  /**
   * How long to wait for a grafted payload, before requesting it from the next neighbour that has announced
   * it.
   */
  readonly graftAgainMs: number
  /** A lazy link replaces the eager one if its path from the origin is shorter by this many hops. */
  readonly shorterByRounds: number
  /** Payloads more recent than this are announced to a new neighbour. */
  readonly recentMs: number
  /** Maximum number of payloads that are kept for neighbours that request them. */
  readonly payloadsMax: number
  /**
   * Maximum number of ids that are kept to detect duplicates. It is larger than `payloadsMax`, because a late
   * duplicate of a forgotten id would be broadcast again.
   */
  readonly idsMax: number
  /** Maximum number of announced payloads that a node waits for. */
  readonly missingMax: number
}

/** The default options, with one tree for each origin (sim/gossip/README.md). */
export const TREE_OPTIONS: TreeOptions = {
  rule: (self, incoming) => incoming ?? self,
  treesMax: 2_048,
  batchMs: 50,
  batchMax: 128,
  graftAfterMs: 100,
  graftAgainMs: 50,
  shorterByRounds: 7,
  recentMs: 1_000,
  payloadsMax: 1_024,
  idsMax: 16_384,
  missingMax: 1_024,
}
