/**
 * The requests under way on one stream, at the end that asks. Each ends with exactly one outcome, also when its deadline passes, its asker
 * leaves or the stream is lost.
 */
import type { Burst } from '#chain/block/head-context.ts'
import type { Chunks } from '#lib/chunks.ts'
import type { ClientKey } from '#lib/fairness/room.ts'
import { TransientMap } from '#lib/transient-map.ts'
import type { Clock } from '#io/clock.ts'
import type { MemoryGuard } from '#io/memory-guard.ts'
import { type Connection, MESSAGE_BYTES_MAX } from '#io/net/transport.ts'
import { encodeToPort, type Refusal, type ToCaller } from '#link/codec/link.ts'
import { createAnswerCollector, type LinkAnswer, type Piece } from '#link/codec/response.ts'
import { createHeadMemo, type LinkHead } from '#link/codec/head.ts'
import { watchDeadlines } from './deadlines.ts'
import { createIncomingStreams } from '#link/streaming/incoming-streams.ts'
import { WINDOW_BYTES } from './limits.ts'

/** Requests in flight per link. Below the server's limit, so a burst is rejected without a round trip. */
const REQUESTS_PER_LINK_MAX = 1_000
/** A body may grow when it is written again for a master. The rest of a message is short. */
const BODY_BYTES_MAX = MESSAGE_BYTES_MAX - 65_536
const IDS = 4_294_967_296
/** After this long we check whether the asker still waits. */
export const PATIENCE_MS = 20

export type Outcome =
  | { readonly kind: 'answer'; readonly answer: LinkAnswer }
  | { readonly kind: 'notHeld' }
  | { readonly kind: 'refused'; readonly why: Refusal }
  /** The stream is lost, or the asker does not wait any more. */
  | { readonly kind: 'lost' }
  /** The member stopped responding, and the request was abandoned. */
  | { readonly kind: 'silent' }
  | { readonly kind: 'late' }

/**
 * The caller that waits for an answer. `signal` is expensive to create, so it is read only if the answer is
 * slow.
 */
export interface Asker {
  readonly burst?: Burst | undefined
  readonly signal: AbortSignal
  /** Where the request is traced. */
  readonly traceparent?: string | undefined
  readonly client?: ClientKey
  /** Present if the user wants to see the route of the request. Each call adds one step. */
  readonly explain?: ((step: string) => void) | undefined
  /** Transactions of this user go to private relays only. */
  readonly isPrivate?: boolean | undefined
  /** One read for all subscribers. Its answer is collected also while memory is short. */
  readonly isShared?: boolean | undefined
}

/** Never rejects. A request for a master names no head, and its answer is whole: the gateway reads it. */
export type Ask = (
  request: {
    readonly head?: LinkHead
    readonly body: Uint8Array
    readonly deadlineMs: number
    readonly onSlow?: OnSlow | undefined
  },
  asker: Asker,
) => Promise<Outcome>

/** Called once if a request still waits after PATIENCE_MS. `end` cancels the request and gives it another outcome. */
type OnSlow = (end: (outcome: Outcome) => void) => void

interface Waiting {
  readonly onSlow: OnSlow | undefined
  readonly settle: (outcome: Outcome) => void
  readonly asker: Asker
  readonly endsMs: number
  /** First the end of PATIENCE_MS, then `endsMs`. */
  dueMs: number
  /** A long answer is passed on as it comes. The gateway reads what a master answers, so it needs all of it at once. */
  readonly takesStream: boolean
  /** Set once we have checked whether the asker still waits. */
  gone: (() => void) | undefined
}

export interface RequestParts {
  readonly clock: Clock
  readonly chunks: Chunks
  /** While memory is short, an answer that would have to be collected ends as `overloaded`. */
  readonly memory?: MemoryGuard
}

/** The requests under way on one stream. */
export function createRequests(connection: Connection, { clock, chunks, memory }: RequestParts) {
  const waiting = new TransientMap<number, Waiting>()
  const collector = createAnswerCollector(chunks)
  const streams = createIncomingStreams(connection, { clock, chunks })
  let nextId = 0
  let ended = false

  const memo = createHeadMemo()

  const settle = (id: number, outcome: Outcome): void => {
    const request = waiting.get(id)
    if (request === undefined) return
    waiting.delete(id)
    if (request.gone !== undefined) request.asker.signal.removeEventListener('abort', request.gone)
    request.settle(outcome)
  }
  const abandon = (id: number, outcome: Outcome): void => {
    if (!waiting.has(id)) return
    connection.send(encodeToPort({ kind: 'cancel', id }))
    collector.drop(id)
    settle(id, outcome)
  }
  /** Cancels a slow request when its asker leaves. Most requests are answered before this runs. */
  const watch = (id: number, request: Waiting): void => {
    const { signal } = request.asker
    if (signal.aborted) return abandon(id, { kind: 'lost' })
    request.gone = () => abandon(id, { kind: 'lost' })
    signal.addEventListener('abort', request.gone)
    request.dueMs = request.endsMs
    request.onSlow?.((outcome) => abandon(id, outcome))
  }
  const deadlines = watchDeadlines(waiting, clock, (id, request) => {
    if (request.gone === undefined && request.endsMs > clock.nowMs()) watch(id, request)
    else abandon(id, { kind: 'late' })
  })
  /** A long answer is under way until its last piece has come. */
  const count = (): number => waiting.size + streams.count()
  const ask: Ask = (request, asker) => {
    // The choice of this link may be older than its loss.
    if (ended) return Promise.resolve({ kind: 'lost' })
    if (count() >= REQUESTS_PER_LINK_MAX || request.body.length > BODY_BYTES_MAX)
      return Promise.resolve({ kind: 'refused', why: 'overloaded' })
    const id = nextId
    nextId = (nextId + 1) % IDS
    const { promise, resolve } = Promise.withResolvers<Outcome>()
    const nowMs = clock.nowMs()
    const endsMs = nowMs + request.deadlineMs
    const { head, body, onSlow } = request
    const dueMs = Math.min(endsMs, nowMs + PATIENCE_MS)
    const takesStream = head !== undefined
    waiting.set(id, { settle: resolve, asker, endsMs, dueMs, onSlow, takesStream, gone: undefined })
    deadlines.expect(dueMs)
    const deadlineMs = Math.ceil(request.deadlineMs)
    const { traceparent, client } = asker
    connection.send(encodeToPort({ kind: 'request', id, head, body, deadlineMs, traceparent, client }, memo))
    return promise
  }
  const collect = (piece: Piece, { isShared }: Asker): LinkAnswer | undefined => {
    const keptBytes = collector.bytesOf(piece.id)
    // After its last piece an answer may be copied once more.
    if (keptBytes > 0 && !isShared && memory?.isShort(piece.last ? keptBytes : piece.bytes.length)) {
      abandon(piece.id, { kind: 'refused', why: 'overloaded' })
      return undefined
    }
    const answer = collector.add(piece)
    // The sender may be ahead by one window. A short answer fits into it and needs no acknowledgement.
    if (answer === undefined && collector.bytesOf(piece.id) > WINDOW_BYTES / 2)
      connection.send(encodeToPort({ kind: 'taken', id: piece.id, bytes: piece.bytes.length }))
    return answer
  }
  const endAll = (kind: 'lost' | 'silent'): void => {
    for (const id of waiting.keys()) abandon(id, { kind })
  }
  return {
    ask,
    count,
    endAll,
    /** The stream is gone: a later request would never be answered. */
    end() {
      ended = true
      endAll('lost')
      streams.breakAll('the link was lost in the middle of an answer')
      deadlines.close()
    },
    take(
      message: Exclude<ToCaller, { kind: 'status' | 'masterStatus' | 'feedEnd' | 'headMoved' | 'pending' }>,
    ): void {
      if (streams.take(message)) return
      const request = waiting.get(message.id)
      if (request === undefined) return // cancelled or late
      if (message.kind === 'piece') {
        const mayBegin = request.takesStream && !collector.has(message.id)
        const answer = (mayBegin ? streams.begin(message) : undefined) ?? collect(message, request.asker)
        if (answer !== undefined) settle(message.id, { kind: 'answer', answer })
      } else if (message.kind === 'notHeld') settle(message.id, { kind: 'notHeld' })
      else settle(message.id, { kind: 'refused', why: message.why })
    },
  }
}
