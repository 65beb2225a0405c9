/** Whole messages over a stream between processes: length-prefixed frames on TCP or a Unix socket, or the simulated network. */
import { Fault } from '#lib/fault.ts'

/** The longest message of any connection. */
export const MESSAGE_BYTES_MAX = 64 * 1024 * 1024

export interface Transport {
  /** Listens on `host:port` (port 0: any) or `unix:PATH`.
   *  @throws Fault net/port-in-use, net/refused */
  listen(address: string, onConnection: (connection: Connection) => void): Promise<Listener>
  /** @throws Fault net/unreachable, door/tls */
  connect(address: string, options: { readonly timeoutMs: number }): Promise<Connection>
}

export interface Listener {
  /** The address for callers, with the real port in place of 0. */
  readonly address: string
  /** Leaves the address and accepts no further connection; open connections stay. */
  stopListening(): Promise<void>
  close(): Promise<void>
}

/** Messages arrive in order, once, or the connection is lost. Handlers are set right after it is made, before any message. */
export interface Connection {
  readonly peer: string
  /**
   * Queues one message (at most 64 MiB), in one part or in several that stand in a row; messages of one loop turn leave together. Parts
   * must stay as they are: large ones are not copied. A message to a lost connection is dropped; onLost tells of the loss.
   */
  send(...parts: readonly Uint8Array[]): void
  /** Sends the queued messages before the rest of this turn's work. A transport that holds none back may lack it. */
  flush?(): void
  /** Bytes queued here and not yet taken by the operating system: for back-pressure. */
  queuedBytes(): number
  /** Resolves when the operating system has taken all bytes that are queued now, or when the connection is lost. */
  drained(): Promise<void>
  /**
   * The last handler that was set gets each message. A fault that it throws ends the connection and is the cause of the loss; any other
   * error is a bug and ends the process.
   * @param bytes `lent`: the message is valid until the handler returns, and is overwritten then; otherwise the handler may keep it
   * @param bytesMax a longer message ends the connection before any of it is stored
   */
  onMessage(handler: (message: Uint8Array) => void, bytes?: 'lent', bytesMax?: number): void
  /** Called once, however the connection ended, and never before onLost has returned. */
  onLost(handler: (cause: unknown) => void): void
  /** Queued messages still leave, for a while. `dropQueued` frees their memory at once. */
  close(how?: 'dropQueued'): void
}

/** True for an address (`host:port`, `unix:PATH`) that only processes of this machine reach. */
export function isLocal(address: string): boolean {
  return address.startsWith('unix:') || /^(localhost|127(\.\d{1,3}){3}|::1|\[::1\]):\d+$/.test(address)
}

/** For transports without buffers of their own: overwrites a lent message after the handler, so that a test sees a handler that keeps it. */
export function lending(handler: (message: Uint8Array) => void): (message: Uint8Array) => void {
  return (message) => {
    handler(message)
    message.fill(TAKEN_BACK)
  }
}
const TAKEN_BACK = 0xdb

/** Every transport passes its handlers through here: a fault goes to `lose`, and no further message reaches the handler. */
export function losing(
  handler: (message: Uint8Array) => void,
  lose: (fault: Fault) => void,
): (message: Uint8Array) => void {
  let isLost = false
  return (message) => {
    if (isLost) return
    try {
      handler(message)
    } catch (thrown) {
      if (!(thrown instanceof Fault)) throw thrown
      isLost = true
      lose(thrown)
    }
  }
}

/** What ends a connection whose peer announces a message over the limit. */
export function tooLong(peer: string, bytes: number, bytesMax: number): Fault {
  return new Fault('net/protocol', `${peer} sent a message of ${bytes} bytes, over ${bytesMax}`, { peer })
}
