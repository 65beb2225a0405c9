/**
 * The WebSocketClient implementation for an execution client's IPC socket (`geth.ipc`). Both sides send
 * newline-delimited JSON.
 */
import { connect, type Socket } from 'node:net'
import { Fault, messageOf } from '#lib/fault.ts'
import type { WebSocketClient, WebSocketConnection } from '#io/net/web-socket.ts'

const LINE_END = 10
const RESPONSE = /^\{"jsonrpc":"2\.0","id":(\d+),/
/** Enough bytes for the start of a response, up to its ID. */
const ID_BYTES_MAX = 64
/** geth's error for a result over its size limit. */
const TOO_LARGE = '{"code":-32003,"message":"response too large"}'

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

/** Reading starts when the message handler is set. Until then the OS buffers incoming bytes. */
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
    onMessage(handler, throttle) {
      const take = lineReader(messageBytesMax, handler)
      socket.on('data', (bytes: Buffer) => {
        if (throttle?.(bytes.length)?.then(() => socket.resume())) socket.pause()
        if (!take(bytes))
          socket.destroy(new Fault('net/response-too-large', `message exceeds ${messageBytesMax} bytes`))
      })
    },
    onLost(handler) {
      onLost = handler
      if (lost) queueMicrotask(() => handler(cause))
    },
    close: () => void socket.destroy(),
  }
}

/**
 * Creates a function that consumes the next bytes. It returns false on an oversized line that is not the
 * response to a call.
 */
function lineReader(bytesMax: number, onLine: (line: string) => void): (piece: Buffer) => boolean {
  const line = createMessageAssembler(bytesMax, onLine)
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
  const reason = REASONS[cause.code ?? ''] ?? messageOf(cause)
  return new Fault('net/unreachable', `the socket ${path} cannot be opened: ${reason}`, { path }, { cause })
}

const REASONS: Readonly<Record<string, string>> = {
  ENOENT: 'no such file. Start the execution client and use the IPC path that it logs',
  EACCES: "permission denied. Run this process as the execution client's user, which owns the socket",
  ECONNREFUSED: 'no process is listening. The execution client has exited or is still starting',
  ENOTSOCK: 'not a socket',
}

/**
 * Reassembles the fragments of the messages that an execution client sends on one connection. A witness is
 * many megabytes long, so the fragments are concatenated only once, at the end. An oversized response is
 * skipped and replaced by geth's "response too large" error, so other calls on the connection are not
 * affected.
 */
interface MessageAssembler {
  /** Adds the next fragment. Returns false if the message is oversized and is not the response to a call. */
  add(piece: Buffer): boolean
  /** Completes the current message. */
  end(): void
}

function createMessageAssembler(bytesMax: number, onText: (text: string) => void): MessageAssembler {
  let pieces: Buffer[] = []
  let length = 0
  let isSkipping = false
  return {
    add(piece) {
      if (isSkipping) return true
      pieces.push(piece)
      length += piece.length
      if (length <= bytesMax) return true
      const [, id] = RESPONSE.exec(Buffer.concat(pieces, ID_BYTES_MAX).toString()) ?? []
      if (id !== undefined) onText(`{"jsonrpc":"2.0","id":${id},"error":${TOO_LARGE}}`)
      isSkipping = true
      pieces = []
      return id !== undefined
    },
    end() {
      if (!isSkipping && length > 0) onText(Buffer.concat(pieces).toString())
      isSkipping = false
      pieces = []
      length = 0
    },
  }
}
