/** Connections to the peer port of an execution client (devp2p, rlpx.md). Drover dials, and never listens. */
export interface PeerDialer {
  /** The public key of this end, 64 bytes. */
  readonly id: Uint8Array
  /**
   * The signal ends the attempt, and later the connection.
   * @throws Fault peer/lost, peer/protocol
   */
  dial(address: PeerAddress, signal: AbortSignal): Promise<PeerConnection>
}

export interface PeerAddress {
  /** The node's public key, 64 bytes. Only the node with that key can answer. */
  readonly id: Uint8Array
  readonly host: string
  readonly port: number
}

export interface PeerMessage {
  /** Below 128. */
  readonly code: number
  /** RLP. */
  readonly data: Uint8Array
}

/** The first message in each direction must be a Hello of version 5: all later ones are compressed (EIP-706). */
export interface PeerConnection {
  send(message: PeerMessage): void
  /** One call at a time. @throws Fault peer/lost, peer/protocol */
  receive(): Promise<PeerMessage>
}
