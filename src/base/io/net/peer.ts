/** Outbound devp2p connections to a node's peer port (rlpx.md). Drover only dials; it never listens. */
export interface PeerDialer {
  /** The local public key, 64 bytes. */
  readonly id: Uint8Array
  /**
   * Connects to a peer. The signal aborts the attempt, or later the connection.
   *
   * @throws Fault peer/lost, with the detail `localHost` if the peer has closed the connection; peer/protocol
   */
  dial(address: PeerAddress, signal: AbortSignal): Promise<PeerConnection>
}

export interface PeerAddress {
  /** The node's public key, 64 bytes. Only the holder of that key can complete the handshake. */
  readonly id: Uint8Array
  readonly host: string
  readonly port: number
}

export interface PeerMessage {
  /** The message ID, below 128. */
  readonly code: number
  /** The RLP-encoded payload. */
  readonly data: Uint8Array
}

/**
 * An open connection to a peer. The first message in each direction must be a Hello of version 5, because all
 * later ones are compressed (EIP-706).
 */
export interface PeerConnection {
  /** The IP address from which the connection was made. */
  readonly localHost?: string | undefined
  send(message: PeerMessage): void
  /**
   * Receives the next message. One call at a time.
   *
   * @throws Fault peer/lost, peer/protocol
   */
  receive(): Promise<PeerMessage>
}
