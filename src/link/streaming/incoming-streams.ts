/**
 * Demultiplexes the streamed responses of one link connection: routes each piece to the reader of its
 * response.
 */
import type { Chunks } from '#lib/chunks.ts'
import type { Clock } from '#io/clock.ts'
import type { Connection } from '#io/net/transport.ts'
import { encodeToPort, type ToCaller } from '#link/codec/link.ts'
import { type LinkAnswer, type Piece, readBegun } from '#link/codec/response.ts'
import { BlockMemo } from '#link/codec/bytes.ts'
import { createIncomingStream, type IncomingStream } from './incoming-stream.ts'

type OfRequest = Extract<ToCaller, { readonly id: number }>

export interface IncomingStreams {
  /** Opens a stream if `piece` starts a response that is too long to buffer. Otherwise returns undefined. */
  begin(piece: Piece): LinkAnswer | undefined
  /** Delivers a message to its stream. Returns false if it belongs to no open stream. */
  take(message: OfRequest): boolean
  breakAll(why: string): void
  /** Returns the number of open streams. */
  count(): number
}

export function createIncomingStreams(
  connection: Connection,
  parts: { readonly clock: Clock; readonly chunks: Chunks },
): IncomingStreams {
  const open = new Map<number, IncomingStream>()
  const memo = new BlockMemo()
  return {
    begin({ id, last, bytes }) {
      const begun = last ? undefined : readBegun(bytes, memo)
      if (begun === undefined) return undefined
      const stream = createIncomingStream(parts, {
        taken: (taken) => connection.send(encodeToPort({ kind: 'taken', id, bytes: taken })),
        cancelled() {
          open.delete(id)
          connection.send(encodeToPort({ kind: 'cancel', id }))
        },
      })
      open.set(id, stream)
      stream.push(begun.bytes, false)
      return { ...begun.head, items: [{ kind: 'streamed', stream }] }
    },
    take(message) {
      const stream = open.get(message.id)
      if (stream === undefined) return false
      const goesOn = message.kind === 'piece' && !message.last
      if (!goesOn) open.delete(message.id)
      if (message.kind === 'piece') stream.push(message.bytes, message.last)
      else stream.breakOff('member failed to complete a streamed response')
      return true
    },
    breakAll(why) {
      for (const stream of open.values()) stream.breakOff(why)
      open.clear()
    },
    count: () => open.size,
  }
}
