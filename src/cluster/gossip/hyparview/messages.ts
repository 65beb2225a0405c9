/**
 * The events, effects and options of the state machine for HyParView, the protocol that chooses a gossip
 * member's neighbours (Leitão, Pereira and Rodrigues, DSN 2007: "the paper"). A message is an effect at its
 * sender and an event at its receiver.
 *
 * Each member, which the paper calls a node, has an *active set* of neighbours and a *passive set* of backup
 * peers. Once per *cycle* it starts a *shuffle*, in which it trades a sample of both sets with a random node.
 */

/** A sample of peers. `ages[i]` is the number of cycles since some node last saw `peers[i]` alive. */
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
  /** Timer events. `cycle` shuffles and refills the active set, and `probe` sends keep-alives. */
  | { readonly kind: 'cycle' | 'probe' }

export type PeerEffect<P> =
  | PeerMessage<P>
  | { readonly kind: 'neighbourUp' | 'neighbourDown'; readonly peer: P }
  /**
   * Requests a peer to join through, because the node may be isolated. The code that runs the state machine
   * responds with `contactFound`.
   */
  | { readonly kind: 'findContact' }

export interface PeerOptions {
  readonly activeMax: number
  readonly passiveMax: number
  /** Active random walk length (ARWL): the number of hops of a join or a shuffle. */
  readonly activeWalk: number
  /**
   * Passive random walk length (PRWL): a join with this many hops left adds the joiner to the passive set.
   */
  readonly passiveWalk: number
  /** ka and kp in the paper: how many entries of each set a shuffle carries. */
  readonly shuffleActive: number
  readonly shufflePassive: number
  /** Not in the paper: passive entries older than this are dropped instead of forwarded. */
  readonly ageCyclesMax: number
}

/** The default options, which are the values of the paper's evaluation, except for `ageCyclesMax`. */
export const PEER_OPTIONS: PeerOptions = {
  activeMax: 5,
  passiveMax: 30,
  activeWalk: 6,
  passiveWalk: 3,
  shuffleActive: 3,
  shufflePassive: 4,
  ageCyclesMax: 40,
}
