/** The events and effects of HyParView. A message is an effect of its sender and an event of its receiver. */

/** Peers, each with the cycles since some node saw it alive. Both lists have the same length. */
export interface Sample<P> {
  readonly peers: readonly P[]
  readonly ages: readonly number[]
}

export type PeerMessage<P> = { readonly from: P; readonly to: P } & (
  | { readonly kind: 'join' | 'accept' | 'reject' | 'disconnect' | 'keepAlive' }
  | { readonly kind: 'forwardJoin'; readonly joiner: P; readonly ttl: number }
  | { readonly kind: 'neighbour'; readonly priority: 'high' | 'low' }
  | { readonly kind: 'shuffle'; readonly origin: P; readonly ttl: number; readonly sample: Sample<P> }
  | { readonly kind: 'shuffleReply'; readonly sample: Sample<P> }
)

export type PeerEvent<P> =
  | PeerMessage<P>
  | { readonly kind: 'contactFound' | 'peerLost'; readonly peer: P }
  /** `cycle`: time to shuffle and to fill the active set. `probe`: time for keep-alives. */
  | { readonly kind: 'cycle' | 'probe' }

export type PeerEffect<P> =
  | PeerMessage<P>
  | { readonly kind: 'neighbourUp' | 'neighbourDown'; readonly peer: P }
  /** The node may be cut off. The driver answers with `contactFound`. */
  | { readonly kind: 'findContact' }

export interface PeerOptions {
  readonly activeMax: number
  readonly passiveMax: number
  /** ARWL: hops of a join's walk, and of a shuffle's. */
  readonly activeWalk: number
  /** PRWL: with this many hops left, a walk leaves the joiner in a passive set. */
  readonly passiveWalk: number
  /** ka and kp: entries of each set in a shuffle. */
  readonly shuffleActive: number
  readonly shufflePassive: number
  /** Not in the paper: an older passive entry is dropped, not passed on. */
  readonly ageCyclesMax: number
}

/** The values of the paper's evaluation. */
export const PEER_OPTIONS: PeerOptions = {
  activeMax: 5,
  passiveMax: 30,
  activeWalk: 6,
  passiveWalk: 3,
  shuffleActive: 3,
  shufflePassive: 4,
  ageCyclesMax: 40,
}
