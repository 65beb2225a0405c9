/** The events and effects of Plumtree. A message is an effect of its sender and an event of its receiver. */

/** Rounds count no further, so that each node can pass on what it has taken. */
export const ROUND_MAX = 255

/** A broadcast as one node passes it on. */
export interface Notice {
  /** Names the origin and its count, never the content: two equal payloads are two broadcasts. */
  readonly id: string
  readonly tree: string
  /** Hops from the origin to the receiver. */
  readonly round: number
}

export type TreeMessage<P, T> = { readonly from: P; readonly to: P } & (
  | { readonly kind: 'gossip'; readonly notice: Notice; readonly payload: T }
  | { readonly kind: 'ihave'; readonly notices: readonly Notice[] }
  /** Makes the link eager in the trees, and asks for the payloads. */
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
  /** Asks for `woken`. It replaces the request before. */
  | { readonly kind: 'wake'; readonly atMs: number }
  /** A payload was announced and cannot be had. Anti-entropy must bring its news. */
  | { readonly kind: 'repair' }

/** Names the tree on which a node sends. `came` is the tree on which the payload came; undefined at its origin. */
export type TreeRule = (self: string, came: string | undefined) => string

export interface TreeOptions {
  readonly rule: TreeRule
  /** Beyond it the tree that was used longest ago is forgotten. Its next payload goes to all neighbours. */
  readonly treesMax: number
  /** Notices wait this long for others to the same neighbour. */
  readonly batchMs: number
  readonly batchMax: number
  /** The wait for an announced payload before the first graft, plus up to half as much of jitter. */
  readonly graftAfterMs: number
  /** The wait before the next announcer is asked. */
  readonly graftAgainMs: number
  /** A lazy link replaces the eager one if it is shorter by this many rounds. */
  readonly shorterByRounds: number
  /** A new neighbour is told of payloads that are younger. */
  readonly recentMs: number
  readonly payloadsMax: number
  /** More than payloads: a late copy of a forgotten id would go round again. */
  readonly idsMax: number
  readonly missingMax: number
}

/** One tree for each origin (docs/decisions/0020). */
export const TREE_OPTIONS: TreeOptions = {
  rule: (self, came) => came ?? self,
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
