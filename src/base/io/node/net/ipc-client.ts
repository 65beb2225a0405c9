/**
 * The WebSocketClient implementation for a node's IPC socket (`geth.ipc`). Both sides send
 * newline-delimited JSON.
 */
import { connect, type Socket } from 'node:net'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { WebSocketClient, WebSocketConnection } from '#base/io/net/web-socket.ts'
import type { MessageSink } from '#base/io/net/http.ts'
import { createMessageAssembler } from './message-assembler.ts'

const LINE_END = 10

/** Creates a client for addresses of the form `ipc:PATH`. */
export function createIpcClient(): WebSocketClient {
  return {
    async connect(url, { timeoutMs, messageBytesMax }) {
      const path = url.replace(/^ipc:/, '')
      const { promise, resolve, reject } = Promise.withResolvers<void>()
      const socket = connect({ path })
      const failed = (cause: Error): void => reject(unreachable(path, cause))
      const timer = setTimeout(
        () => socket.destroy(new Error(`no response within ${timeoutMs} ms`)),
        timeoutMs,
      )
      socket.once('connect', resolve)
      socket.once('error', failed)

      try {
        await promise
      } finally {
        clearTimeout(timer)
      }
      socket.off('error', failed)
      return connectionOf(socket, messageBytesMax)
    },
  }
}

/**
 * Adapts an open socket. Reading starts when the message handler is set, and until then the OS buffers
 * incoming bytes.
 */
function connectionOf(socket: Socket, messageBytesMax: number): WebSocketConnection {
  let cause: unknown
  let lost = false
  let onLost: ((cause: unknown) => void) | undefined

  socket.on('error', (error) => {
    cause = error // always followed by close
  })
  socket.on('close', () => {
    lost = true
    cause ??= new Fault('net/lost', 'the other side closed the connection')
    onLost?.(cause)
  })

  return {
    send(text) {
      if (socket.writable) socket.write(`${text}\n`)
    },
    onMessage(handler, throttle, overflow) {
      const lines = createMessageAssembler(messageBytesMax, handler, overflow)
      socket.on('data', (bytes: Buffer) => {
        const throttled = throttle?.(bytes.length)
        if (throttled) {
          void throttled.then(() => socket.resume())
          socket.pause()
        }

        try {
          splitLines(bytes, lines)
        } catch (error) {
          if (!(error instanceof Fault)) throw error
          socket.destroy(error)
        }
      })
    },
    onLost(handler) {
      onLost = handler
      if (lost) queueMicrotask(() => handler(cause))
    },
    close: () => void socket.destroy(),
  }
}

/** Writes the bytes of one read to `lines`, and ends a message at each newline. */
function splitLines(piece: Buffer, lines: MessageSink): void {
  let from = 0
  for (let end = piece.indexOf(LINE_END); end >= 0; end = piece.indexOf(LINE_END, from)) {
    lines.write(piece.subarray(from, end))
    lines.end()
    from = end + 1
  }
  if (from < piece.length) lines.write(piece.subarray(from))
}

function unreachable(path: string, cause: NodeJS.ErrnoException): Fault {
  const reason = REASONS[cause.code ?? ''] ?? messageOf(cause)
  return new Fault('net/unreachable', `the socket ${path} cannot be opened: ${reason}`, { path }, { cause })
}

const REASONS: Readonly<Record<string, string>> = {
  ENOENT: 'no such file. Start the node and use the IPC path that it logs',
  EACCES: "permission denied. Run this process as the node's user, which owns the socket",
  ECONNREFUSED: 'no process is listening. The node has exited or is still starting',
  ENOTSOCK: 'not a socket',
}
