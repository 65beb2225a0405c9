/**
 * Demultiplexes the streamed responses of one link connection. A long response arrives in pieces, interleaved
 * with those of other responses. This file routes each piece to the reader of its response.
 */
import type { BufferPool } from '#base/lib/buffer-pool.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { encodeToServer, type ToCaller } from '#cluster/link/codec/link.ts'
import { type Piece, readStreamStart } from '#cluster/link/codec/response.ts'
import { BlockMemo, type Mutable } from '#cluster/link/codec/bytes.ts'
import type { ResponseItem, RpcResponse } from '#ethereum/rpc/server/response.ts'
import { createIncomingStream, type IncomingStream } from './incoming-stream.ts'

type RequestMessage = Extract<ToCaller, { readonly id: number }>

export interface IncomingStreams {
  /** Opens a stream if `piece` starts a response that is too long to buffer. Otherwise returns undefined. */
  tryOpen(piece: Piece, bufferedBytesMax: number): RpcResponse | undefined
  /** Delivers a message to its stream. Returns false if it belongs to no open stream. */
  deliver(message: RequestMessage): boolean
  abortAll(reason: string): void
  /** Returns the number of open streams. */
  count(): number
}

export function createIncomingStreams(
  connection: Connection,
  deps: { readonly clock: Clock; readonly chunks: BufferPool },
): IncomingStreams {
  const open = new Map<number, IncomingStream>()
  const memo = new BlockMemo()

  return {
    tryOpen({ id, last, bytes }, bufferedBytesMax) {
      const start = last ? undefined : readStreamStart(bytes, memo, bufferedBytesMax)
      if (start === undefined) return undefined

      const stream = createIncomingStream(deps, {
        onConsumed: (taken) => connection.send(encodeToServer({ kind: 'consumed', id, bytes: taken })),
        onCancel() {
          open.delete(id)
          connection.send(encodeToServer({ kind: 'cancel', id }))
        },
      })
      open.set(id, stream)
      stream.push(start.bytes, false)

      const item: Mutable<ResponseItem> = { kind: 'streamed', stream }
      if (start.usedClient) item.usedClient = true
      if (start.isPortable) item.isPortable = true
      return { ...start.head, items: [item] }
    },
    deliver(message) {
      const stream = open.get(message.id)
      if (stream === undefined) return false

      const hasMore = message.kind === 'piece' && !message.last
      if (!hasMore) open.delete(message.id)
      if (message.kind === 'piece') stream.push(message.bytes, message.last)
      else stream.abort('member failed to complete a streamed response')
      return true
    },
    abortAll(reason) {
      for (const stream of open.values()) stream.abort(reason)
      open.clear()
    },
    count: () => open.size,
  }
}
