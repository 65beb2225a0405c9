/**
 * Request/response over gossip connections. A request goes to one peer, and ends with a result, a rejection,
 * the loss of the peer or a timeout.
 */
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { PROBE_TIMEOUT_MS } from '#cluster/gossip/limits.ts'
import {
  type Frame,
  type FrameOf,
  parseResult,
  type Request,
  type Result,
} from '#cluster/gossip/codec/frames.ts'

export type Send = (peer: string, frame: Frame) => void
/**
 * Sends a request and resolves with its result.
 *
 * @throws Fault member/rejected, member/malformed, net/lost, net/timeout
 */
export type SendRequest = <R extends Request>(peer: string, request: R) => Promise<Result<R['kind']>>

/** Creates the tracker that sends requests with `send`, and matches the responses to them by id. */
export function createRequestTracker(send: Send, clock: Clock) {
  const waiting = new Map<number, PromiseWithResolvers<unknown> & { readonly peer: string }>()
  let lastId = 0
  let closed: Fault | undefined

  const sendRequest: SendRequest = async (peer, request) => {
    if (closed !== undefined) throw closed

    const id = ++lastId
    const pending = { peer, ...Promise.withResolvers<unknown>() }
    const timer = clock.after(timeoutFor(request), () =>
      pending.reject(new Fault('net/timeout', `request to ${peer} timed out`)),
    )

    waiting.set(id, pending)
    send(peer, { kind: 'request', id, request })
    try {
      return parseResult<(typeof request)['kind']>(request.kind, await pending.promise)
    } finally {
      timer.cancel()
      waiting.delete(id)
    }
  }

  return {
    sendRequest,
    /** Returns true if a response from the peer is pending. */
    isAwaited: (peer: string): boolean => [...waiting.values()].some((pending) => pending.peer === peer),

    onResponse(peer: string, frame: FrameOf<'result' | 'rejection'>): void {
      const pending = waiting.get(frame.id)
      if (pending?.peer !== peer) return
      if (frame.kind === 'result') pending.resolve(frame.result)
      else pending.reject(new Fault('member/rejected', `${peer} rejected the request: ${frame.reason}`))
    },

    /** Fails all pending requests to a peer whose connection is lost. */
    lost(peer: string, cause: unknown): void {
      for (const pending of waiting.values())
        if (pending.peer === peer)
          pending.reject(new Fault('net/lost', `${peer} is not connected: ${messageOf(cause)}`))
    },

    close(): void {
      closed = new Fault('net/lost', 'this member has left the gossip network')
      for (const pending of waiting.values()) pending.reject(closed)
    },
  }
}

/**
 * Swallows a Fault in a `catch`, because a failing peer is expected. Any other error is a bug and is
 * rethrown.
 */
export function ignoreFault(error: unknown): undefined {
  if (!(error instanceof Fault)) throw error
}

/**
 * Returns a request's timeout. `scan` and `report` get the short timeout of a check that a member is
 * available, and a `query` gets that on top of its own. Any other request gets five times as long, because it
 * may fetch data.
 */
function timeoutFor(request: Request): number {
  if (request.kind === 'query') return request.timeoutMs + PROBE_TIMEOUT_MS
  return request.kind === 'scan' || request.kind === 'report' ? PROBE_TIMEOUT_MS : 5 * PROBE_TIMEOUT_MS
}
