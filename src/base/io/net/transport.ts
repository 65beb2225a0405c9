/**
 * Message transport between processes: length-prefixed messages over TCP or a Unix socket, or the simulated
 * network.
 */
import { Fault } from '#base/lib/fault.ts'
import type { PortKind } from './ports.ts'

/** The maximum size of a message on any connection. */
export const MESSAGE_BYTES_MAX = 64 * 1024 * 1024

export interface Transport {
  /**
   * Listens on `host:port` (port 0 picks a free one) or `unix:PATH`.
   *
   * @throws Fault net/port-in-use, net/listen-failed
   */
  listen(address: string, onConnection: (connection: Connection) => void, kind?: PortKind): Promise<Listener>
  /**
   * Connects to `host:port` or `unix:PATH`, or to a thread behind such an address (`threadAddress`). It resolves the
   * host name each time. Only the connection manager (`cluster/net/dial.ts`) calls this.
   *
   * @throws Fault net/unreachable, handshake/tls, or net/timeout if the peer accepts the connection but stays silent
   */
  connect(address: string, options: ConnectOptions): Promise<Connection>
}

export interface ConnectOptions {
  /** Time for the TCP handshake with one address. */
  readonly timeoutMs: number
  /**
   * The name of the service that the caller will ask for once it is connected, such as `head-switch`. Several
   * services share a port, and the server uses the name to choose the thread that gets the connection.
   */
  readonly service?: string | undefined
  /** Ends the attempt early. It has no effect on an established connection. */
  readonly signal?: AbortSignal | undefined
}

/**
 * Returns the address of the nth thread behind a port. Number 0 has the port's own address.
 */
export function threadAddress(address: string, thread: number): string {
  return thread === 0 ? address : `${address}#${thread}`
}

/** Splits the result of `threadAddress` into its arguments. */
export function splitThread(full: string): { readonly address: string; readonly thread: number } {
  const [, address = full, thread = 0] = /^(.+)#([1-9]\d{0,3})$/.exec(full) ?? []
  return { address, thread: Number(thread) }
}

export interface Listener {
  /** The bound address, with the actual port in place of 0. */
  readonly address: string
  /** Releases the address and stops accepting connections. Open connections are not affected. */
  stopListening(): Promise<void>
  /** Stops listening, and closes the open connections with `linger`. */
  close(): Promise<void>
}

/**
 * Delivers each message once and in order, or reports the connection as lost. Set the handlers as soon as the
 * connection is established, before any message arrives.
 */
export interface Connection {
  readonly peer: string
  /** True if this end has dialled a process on its own host. */
  readonly isSameHost?: boolean
  /**
   * Queues one message of at most 64 MiB, the concatenation of `parts`. Messages queued in the same event
   * loop turn are written together. Large parts are not copied, so they must not be modified until
   * `drained` resolves. A message on a lost connection is dropped; `onLost` reports the loss.
   */
  send(...parts: readonly Uint8Array[]): void
  /**
   * Writes the queued messages now instead of at the end of the turn. Optional for transports that do not
   * buffer.
   */
  flush?(): void
  /** Returns the bytes that are queued but not yet accepted by the operating system, for backpressure. */
  queuedBytes(): number
  /**
   * Returns the bytes received so far, including those of an incomplete message. Optional for transports that
   * deliver a message all at once.
   */
  receivedBytes?(): number
  /**
   * Resolves when the operating system has accepted all currently queued bytes, or the connection is lost.
   */
  drained(): Promise<void>
  /**
   * Sets the message handler, replacing any previous one. If the handler throws a Fault, the connection
   * closes with that cause. Any other error is a bug and terminates the process.
   *
   * @param bytes `borrowed`: the message is valid only until the handler returns, and is then overwritten.
   *   Otherwise the handler may retain it.
   * @param bytesMax a longer message closes the connection before any of it is buffered
   */
  onMessage(handler: (message: Uint8Array) => void, bytes?: 'borrowed', bytesMax?: number): void
  /** Sets a handler that is called once when the connection ends for any reason, and never synchronously. */
  onLost(handler: (cause: unknown) => void): void
  /**
   * Closes the connection. Queued messages are still sent for a limited time; `dropQueued` discards them
   * immediately. `linger` is for a server that stops: it also waits, for a few seconds, until the peer has read
   * what the operating system has accepted. The handlers see the connection as lost at once.
   */
  close(how?: 'dropQueued' | 'linger'): void
}

/** Returns true if only processes on this machine can reach the address (`host:port` or `unix:PATH`). */
export function isLocal(full: string): boolean {
  const { address } = splitThread(full)
  return address.startsWith('unix:') || /^(localhost|127(\.\d{1,3}){3}|::1|\[::1\]):\d+$/.test(address)
}

/**
 * Wraps a message handler so that a Fault is passed to `onFault` and no further messages are delivered. Other
 * errors are rethrown. Every transport wraps its handlers with it.
 */
export function guardHandler(
  handler: (message: Uint8Array) => void,
  onFault: (fault: Fault) => void,
): (message: Uint8Array) => void {
  let isLost = false
  return (message) => {
    if (isLost) return
    try {
      handler(message)
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      isLost = true
      onFault(error)
    }
  }
}

/** Creates the Fault that closes a connection whose peer announces an oversized message. */
export function messageTooLong(peer: string, bytes: number, bytesMax: number): Fault {
  return new Fault(
    'net/protocol',
    `${peer} sent a message of ${bytes} bytes, over the limit of ${bytesMax}`,
    { peer },
  )
}
