/** WebSocketClient over the Unix socket of an execution client (`geth.ipc`). Both sides send JSON texts, each with a line end behind it. */
import { connect, type Socket } from 'node:net'
import { Fault, messageOf } from '#lib/fault.ts'
import type { WebSocketClient, WebSocketConnection } from '#io/net/web-socket.ts'
import { createTextJoiner } from './text-joiner.ts'

const LINE_END = 10

/** Takes addresses `ipc:PATH`. */
export function createTextSocketClient(): WebSocketClient {
  return {
    async connect(url, { timeoutMs, messageBytesMax }) {
      const path = url.replace(/^ipc:/, '')
      const { promise, resolve, reject } = Promise.withResolvers<void>()
      const socket = connect({ path })
      const failed = (cause: Error): void => reject(unreachable(path, cause))
      const timer = setTimeout(() => socket.destroy(new Error(`no answer within ${timeoutMs} ms`)), timeoutMs)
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

/** Reading starts with the message handler. Until then the system keeps the bytes that arrive. */
function connectionOf(socket: Socket, messageBytesMax: number): WebSocketConnection {
  let cause: unknown
  let lost = false
  let onLost: ((cause: unknown) => void) | undefined
  socket.on('error', (thrown) => {
    cause = thrown // always followed by close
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
    onMessage(handler) {
      const take = lineReader(messageBytesMax, handler)
      socket.on('data', (bytes: Buffer) => {
        if (!take(bytes))
          socket.destroy(new Fault('net/response-too-large', `a text over ${messageBytesMax} bytes`))
      })
    },
    onLost(handler) {
      onLost = handler
      if (lost) queueMicrotask(() => handler(cause))
    },
    close: () => void socket.destroy(),
  }
}

/** @returns takes the next piece; false where a line over the limit is no response to a call */
function lineReader(bytesMax: number, onLine: (line: string) => void): (piece: Buffer) => boolean {
  const line = createTextJoiner(bytesMax, onLine)
  return (piece) => {
    let from = 0
    for (let end = piece.indexOf(LINE_END); end >= 0; end = piece.indexOf(LINE_END, from)) {
      if (!line.add(piece.subarray(from, end))) return false
      line.end()
      from = end + 1
    }
    return from === piece.length || line.add(piece.subarray(from))
  }
}

function unreachable(path: string, cause: NodeJS.ErrnoException): Fault {
  const why = WHY[cause.code ?? ''] ?? messageOf(cause)
  return new Fault('net/unreachable', `the socket ${path} cannot be opened: ${why}`, { path }, { cause })
}

const WHY: Readonly<Record<string, string>> = {
  ENOENT: 'there is no such file. Start the client, and give the path that it logs ("IPC endpoint opened")',
  EACCES:
    "this process may not open it. Start it as the client's user, because geth gives its socket mode 0600",
  ECONNREFUSED: 'no process listens there. The client has ended, or it still starts',
  ENOTSOCK: 'it is no socket',
}
