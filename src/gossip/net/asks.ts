/**
 * Request/response over gossip connections. A request goes to one peer, and ends with a result, a rejection,
 * the loss of the peer or a timeout.
 */
import { Fault, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import { PROBE_TIMEOUT_MS } from '#gossip/limits.ts'
import { type Frame, type FrameOf, parseResult, type Request, type Result } from '#gossip/codec/frames.ts'

export type Send = (peer: string, frame: Frame) => void
/**
 * Sends a request and resolves with its result. @throws Fault member/rejected, member/malformed, net/lost,
 * net/timeout
 */
export type Ask = <R extends Request>(peer: string, request: R) => Promise<Result<R['kind']>>

export function createAsks(send: Send, clock: Clock) {
  const waiting = new Map<number, PromiseWithResolvers<unknown> & { readonly peer: string }>()
  let lastId = 0
  let closed: Fault | undefined
  const ask: Ask = async (peer, request) => {
    if (closed !== undefined) throw closed
    const id = ++lastId
    const asked = { peer, ...Promise.withResolvers<unknown>() }
    const timer = clock.after(timeFor(request), () =>
      asked.reject(new Fault('net/timeout', `request to ${peer} timed out`)),
    )
    waiting.set(id, asked)
    send(peer, { kind: 'ask', id, request })
    try {
      return parseResult<(typeof request)['kind']>(request.kind, await asked.promise)
    } finally {
      timer.cancel()
      waiting.delete(id)
    }
  }
  return {
    ask,
    isAwaited: (peer: string): boolean => [...waiting.values()].some((asked) => asked.peer === peer),
    take(peer: string, frame: FrameOf<'result' | 'refusal'>): void {
      const asked = waiting.get(frame.id)
      if (asked?.peer !== peer) return
      if (frame.kind === 'result') asked.resolve(frame.result)
      else asked.reject(new Fault('member/rejected', `${peer} rejected the request: ${frame.why}`))
    },
    lost(peer: string, cause: unknown): void {
      for (const asked of waiting.values())
        if (asked.peer === peer)
          asked.reject(new Fault('net/lost', `${peer} is not connected: ${messageOf(cause)}`))
    },
    close(): void {
      closed = new Fault('net/lost', 'this member has left the gossip network')
      for (const asked of waiting.values()) asked.reject(closed)
    },
  }
}

/**
 * Swallows a Fault in a `catch`, because a failing peer is expected. Any other error is a bug and is
 * rethrown.
 */
export function noAnswer(thrown: unknown): undefined {
  if (!(thrown instanceof Fault)) throw thrown
}

function timeFor(request: Request): number {
  if (request.kind === 'query') return request.timeoutMs + PROBE_TIMEOUT_MS
  return request.kind === 'scan' || request.kind === 'pulse' ? PROBE_TIMEOUT_MS : 5 * PROBE_TIMEOUT_MS
}
