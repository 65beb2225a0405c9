/** The replica in a gateway's own thread. */

export interface LocalReplica {
  /** The id that this thread's link server sends in its handshakes (`Member.streamId`). */
  readonly streamId: string
}
