/**
 * Passes accepted sockets from the thread that listens to a worker thread, which then runs TLS and Drover's
 * handshake itself. The listening thread has already read each socket's first bytes, which name the wanted
 * thread. Whatever it has read beyond them is the socket's `head`, and is passed along.
 *
 * If Drover's native addon is available, the worker gets a duplicate of the file descriptor, and the
 * listening thread is not involved again. Without it, the listening thread relays the bytes to a Unix socket
 * of the worker. Node's own transfer of sockets does not work here, because it needs a TCP socket from which
 * nothing has been read.
 */
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { connect, createServer, Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { MessageChannel, type MessagePort } from 'node:worker_threads'
import type { Scope } from '#base/lib/scope.ts'
import { type Arrival, handleOf } from './preamble.ts'

/** The most descriptors that may wait for a worker that is not responding. Further sockets are not sent. */
export const WAITING_SOCKETS_MAX = 256

/** Part of the native addon (`crates/native/src/process.rs`). */
export interface DescriptorDuplicator {
  /** Returns -1 if the process has no free descriptor. */
  duplicateDescriptor(descriptor: number): number
}

/** The worker's end of a channel: a port for descriptors, or the path at which it must listen. */
export type ChannelEnd = MessagePort | string

export interface ThreadChannel {
  readonly end: ChannelEnd
  /** Returns false if the worker cannot take the socket, which then still belongs to the caller. */
  send(arrival: Arrival): boolean
  /** Closes the sockets that the worker has not taken. Call it once the worker has exited. */
  close(): void
}

interface SentSocket {
  readonly fd: number
  readonly head: Uint8Array
  /**
   * A flag in shared memory. The worker sets it to 1 before it takes the descriptor, so that exactly one
   * thread closes it.
   */
  readonly isTaken: Int32Array
}

/** Creates a channel to one worker thread. */
export function createThreadChannel(addon: DescriptorDuplicator | undefined): ThreadChannel {
  return addon === undefined ? createRelay() : createDescriptorChannel(addon)
}

/** Receives the sockets or descriptors of a channel in the worker thread, until the scope closes. */
export async function receiveSockets(
  end: ChannelEnd,
  receive: (socket: Socket | number, head: Uint8Array) => void,
  scope: Pick<Scope, 'defer'>,
): Promise<void> {
  if (typeof end === 'string') {
    const server = createServer((socket) => receive(socket, new Uint8Array()))
    await once(server.listen(end), 'listening')
    return scope.defer(() => void server.close())
  }

  end.on('message', ({ fd, head, isTaken }: SentSocket) => {
    Atomics.store(isTaken, 0, 1)
    receive(fd, head)
  })
  scope.defer(() => end.close())
}

function createDescriptorChannel(addon: DescriptorDuplicator): ThreadChannel {
  const { port1, port2 } = new MessageChannel()
  let sent: SentSocket[] = []
  let isClosed = false

  /** Forgets the sockets that the worker has taken, and returns the remaining ones. */
  const waiting = (): SentSocket[] => {
    sent = sent.filter(({ isTaken }) => Atomics.load(isTaken, 0) === 0)
    return sent
  }

  return {
    end: port2,
    send({ socket, head }) {
      if (isClosed || waiting().length >= WAITING_SOCKETS_MAX) return false
      const fd = addon.duplicateDescriptor(handleOf(socket).fd)
      if (fd < 0) return false
      socket.destroy()

      const message = { fd, head, isTaken: new Int32Array(new SharedArrayBuffer(4)) }
      sent.push(message)
      port1.postMessage(message)
      return true
    },
    close() {
      isClosed = true
      port1.close()
      // Close through a socket, because in a worker thread `closeSync` warns of a descriptor that it has not opened.
      for (const { fd } of waiting().splice(0)) new Socket({ fd }).destroy()
    },
  }
}

/** Creates a channel that relays each socket's bytes to and from a Unix socket of the worker. */
function createRelay(): ThreadChannel {
  const directory = mkdtempSync(join(tmpdir(), 'drover-'))
  const path = join(directory, 'thread')
  let isClosed = false

  return {
    end: path,
    send({ socket, head }) {
      if (isClosed) return false
      const worker = connect(path)
      worker.write(head)
      relay(socket, worker)
      relay(worker, socket)
      return true
    },
    close() {
      isClosed = true
      rmSync(directory, { recursive: true, force: true })
    },
  }
}

function relay(from: Socket, to: Socket): void {
  from.on('error', () => to.destroy()).on('close', () => to.destroySoon())
  from.pipe(to)
}
