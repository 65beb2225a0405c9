/**
 * Server side of one link connection: serves a caller's requests from the end of the handshake until the
 * connection closes.
 *
 * Responses are split into pieces and interleaved, so a large response never delays small ones. Every request
 * has a deadline and can be cancelled, and the number of requests in flight is limited.
 */
import type { ByteStream } from '#lib/byte-stream.ts'
import { messageOf } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import type { Connection } from '#io/net/transport.ts'
import type { Answer } from '#rpc/answer.ts'
import {
  decodeToPort,
  encodeToCaller,
  type LinkRequest,
  type Refusal,
  type ToCaller,
  type ToPort,
} from '#link/codec/link.ts'
import { COLLECTED_BYTES_MAX, encodeAnswer, PIECE_BYTES_MAX } from '#link/codec/response.ts'
import { BlockMemo } from '#link/codec/bytes.ts'
import { createHeadMemo } from '#link/codec/head.ts'
import { createMoveTeller } from './moves.ts'
import { createOutbox } from './outbox.ts'
import type { Answered, Answering, LinkPortParts, PendingReader } from './server-deps.ts'
import { traced } from './traced.ts'
import { LinkWork } from './work.ts'

/** Concurrent requests per link, until their responses are fully sent; more are rejected as overloaded. */
export const REQUESTS_PER_LINK_MAX = 1_024
/** Queued responses per link; then large ones are rejected. Below what the other end buffers. */
export const OUTBOX_BYTES_MAX = 48 * 1024 * 1024
/** Unread bytes at which a link is closed. More than all head changes that a replica keeps. */
export const UNREAD_BYTES_MAX = 8 * 1024 * 1024
/** Unread bytes at which a link stops receiving pending transactions. */
const PENDING_UNREAD_BYTES_MAX = 1024 * 1024

export interface LinkCaller {
  inFlight(): number
  /** Returns true if no request is running and no response is waiting to be sent. */
  isIdle(): boolean
  status(message: Uint8Array): void
  close(): void
}

type CallerParts = LinkPortParts & {
  readonly isDraining: () => boolean
  readonly ended: () => void
}

/**
 * Starts serving requests on a connection whose handshake is complete.
 *
 * @param name the caller's name, for the log
 */
export function createLinkCaller(connection: Connection, name: string, parts: CallerParts): LinkCaller {
  const { clock, log } = parts
  const running = new Map<number, LinkWork<unknown>>()
  const outbox = createOutbox(connection, clock)
  const moves = createMoveTeller(connection, parts)
  const memo = createHeadMemo()
  const blockMemo = new BlockMemo()
  const tell = (message: Exclude<ToCaller, { kind: 'piece' }>): void =>
    connection.send(encodeToCaller(message))

  let endPending = (): void => {}
  const followPending = (isWanted: boolean): void => {
    endPending()
    endPending = (isWanted && parts.pending?.follow({ take: takePending })) || (() => {})
  }
  const takePending: PendingReader['take'] = (transactions) => {
    if (connection.queuedBytes() > PENDING_UNREAD_BYTES_MAX) return false
    tell({ kind: 'pending', transactions })
    return true
  }

  const end = (): void => {
    outbox.clear()
    for (const work of running.values()) work.abort('caller disconnected')
    running.clear()
    endPending()
    parts.ended()
  }

  const refusal = (id: number): Refusal | undefined => {
    if (parts.isDraining()) return 'draining'
    const full = running.size + outbox.answers() >= REQUESTS_PER_LINK_MAX
    return full || running.has(id) || parts.isShort?.() === true ? 'overloaded' : undefined
  }

  const send = (id: number, answer: Answered, work?: LinkWork<unknown>): void => {
    if ('kind' in answer)
      return tell(
        answer.kind === 'notHeld' ? { kind: 'notHeld', id } : { kind: 'refused', id, why: 'overloaded' },
      )
    const [item] = answer.items
    if (item?.kind === 'streamed') return sendStream(id, answer, item.stream)
    const parts = encodeOwn(answer, blockMemo)
    const length = parts.reduce((sum, part) => sum + part.length, 0)
    // Exceeding the caller's buffer limit would close the connection and fail every response on it. The
    // caller buffers batches and the responses of masters, which carry no block.
    const isCollected = answer.items.length > 1 || answer.block === undefined
    if (isCollected && length > COLLECTED_BYTES_MAX) return tell({ kind: 'refused', id, why: 'failed' })
    // Always send short responses. Otherwise one user who reads a long response slowly would block the link
    // for everyone.
    if (length > PIECE_BYTES_MAX && outbox.answers() > 0 && outbox.bytes() + length > OUTBOX_BYTES_MAX)
      return tell({ kind: 'refused', id, why: 'overloaded' })
    outbox.add(id, { parts, length }, work?.takePlace())
  }
  /**
   * If the stream fails, the caller receives `failed` instead of the last piece and aborts its own response.
   */
  const sendStream = (id: number, answer: Answer, stream: ByteStream): void =>
    outbox.addStream(
      id,
      { head: encodeAnswer(answer, blockMemo), stream },
      { broke: (thrown) => failed(id, thrown) },
    )
  const failed = (id: number, thrown: unknown): void => {
    // One failed request must not affect the others. The caller retries on another member.
    log.error('a request failed', { caller: name, error: messageOf(thrown) })
    tell({ kind: 'refused', id, why: 'failed' })
  }
  const finish = async (id: number, answer: Promise<Answered>, work: LinkWork<unknown>): Promise<void> => {
    try {
      const settled = await answer
      if (!work.isOver) send(id, settled, work)
    } catch (thrown) {
      if (!work.isOver) failed(id, thrown)
    } finally {
      work.end()
      if (running.get(id) === work) running.delete(id)
    }
  }
  const run = <Head>(message: LinkRequest, head: Head, answering: Answering<Head> | undefined): void => {
    const { id, body, deadlineMs } = message
    const why = answering === undefined ? 'failed' : refusal(id)
    if (why !== undefined || answering === undefined)
      return tell({ kind: 'refused', id, why: why ?? 'failed' })
    const work = new LinkWork(head, message.client)
    try {
      const answer = traced(answering, message, parts.tracer)(body, work)
      if (!(answer instanceof Promise)) return send(id, answer)
      running.set(id, work)
      work.endWithin(deadlineMs, clock)
      void finish(id, answer, work)
    } catch (thrown) {
      failed(id, thrown)
    }
  }

  const take = (message: ToPort): void => {
    if (message.kind === 'request')
      if (message.head === undefined) run(message, undefined, parts.forward)
      else run(message, message.head, parts.answer)
    else if (message.kind === 'cancel') {
      running.get(message.id)?.abort('request cancelled by caller')
      running.delete(message.id)
      outbox.drop(message.id)
    } else if (message.kind === 'taken') outbox.taken(message.id, message.bytes)
    else if (message.kind === 'wantMoves') moves.begin()
    else if (message.kind === 'wantPending') followPending(message.isWanted)
    else if (parts.feedEnd !== undefined)
      void tellFeedEnd(message.nonce, { log, feedEnd: parts.feedEnd }, tell)
  }

  connection.onLost(end)
  connection.onMessage((bytes) => {
    try {
      take(decodeToPort(bytes, memo))
    } catch (thrown) {
      log.warn('cannot decode link message from caller, closing connection', {
        caller: name,
        error: messageOf(thrown),
      })
      connection.close()
    }
  }, 'lent')
  return {
    inFlight: () => running.size,
    isIdle: () => running.size === 0 && outbox.answers() === 0,
    status(message) {
      if (connection.queuedBytes() > UNREAD_BYTES_MAX) return connection.close()
      moves.tell()
      connection.send(message)
    },
    close: () => connection.close(),
  }
}

/**
 * Encodes a response and copies its borrowed buffers, because no event signals when the caller has received
 * them.
 */
function encodeOwn(answer: Answer, memo: BlockMemo): readonly Uint8Array[] {
  const parts = encodeAnswer(answer, memo)
  if (answer.free === undefined) return parts
  const own = parts.map((part) => part.slice())
  answer.free()
  return own
}

async function tellFeedEnd(
  nonce: number,
  { feedEnd, log }: { readonly feedEnd: () => Promise<number>; readonly log: Logger },
  tell: (message: ToCaller & { kind: 'feedEnd' }) => void,
): Promise<void> {
  try {
    tell({ kind: 'feedEnd', nonce, next: await feedEnd() })
  } catch (thrown) {
    // The gateway retries, and treats the end of the feed as unknown until then.
    log.warn("cannot read the feed's end position for a starting gateway", { error: messageOf(thrown) })
  }
}
