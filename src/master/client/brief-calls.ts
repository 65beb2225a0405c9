/**
 * Calls that are given up after a moment, on a connection of their own. Closing it tells the client to stop
 * working on them. On the common connection an abandoned call would keep a core of the client busy.
 */
import { faultCode } from '#lib/fault.ts'
import { aborted, firstOf } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import type { RpcOutcome } from './calls.ts'
import type { ExecutionClient } from './client.ts'

export interface BriefCalls {
  /** A result for each call; undefined if the client refused it or did not answer in time. */
  ask(method: string, calls: readonly (readonly unknown[])[], timeMaxMs: number): Promise<readonly unknown[]>
}

/**
 * @param connect a client whose calls have the short time limit
 * @param isDialled false over HTTP, where each call has a connection
 */
export function createBriefCalls(
  connect: () => ExecutionClient,
  { isDialled, clock }: { readonly isDialled: boolean; readonly clock: Clock },
): BriefCalls {
  return {
    async ask(method, calls, timeMaxMs) {
      if (calls.length === 0) return []
      const stop = new AbortController()
      const timer = clock.after(timeMaxMs, () => stop.abort())
      const ended = new Promise<void>((end) => stop.signal.addEventListener('abort', () => end()))
      const client = connect()
      const answers: unknown[] = calls.map(() => undefined)
      const askAll = async (): Promise<void> => {
        await Promise.all(
          calls.map(async (params, i) => {
            answers[i] = await answerOf(client, method, params)
          }),
        )
      }
      const running = isDialled ? dialled(client, stop.signal) : undefined
      await Promise.race([ended, (running?.connected ?? Promise.resolve()).then(askAll)])
      timer.cancel()
      stop.abort()
      await running?.ended
      return [...answers]
    },
  }
}

/** As `ExecutionClient.ask`, but the client stops working when the signal is aborted or the time is over. */
export type AskApart = (
  method: string,
  params: readonly unknown[],
  signal: AbortSignal,
) => Promise<RpcOutcome>

/** For IPC and WebSockets. Over HTTP, geth ends a call by itself. */
export function createAskApart(connect: () => ExecutionClient, timeMaxMs: number, clock: Clock): AskApart {
  return async (method, params, signal) => {
    const stop = new AbortController()
    const timer = clock.after(timeMaxMs, () => stop.abort())
    const until = firstOf(signal, stop.signal)
    const client = connect()
    const running = dialled(client, until)
    try {
      await Promise.race([running.connected, aborted(until)])
      return await client.ask(method, params) // it fails without the connection
    } finally {
      timer.cancel()
      stop.abort()
      await running.ended
    }
  }
}

function dialled(
  client: ExecutionClient,
  signal: AbortSignal,
): { connected: Promise<void>; ended: Promise<void> } {
  const { promise: connected, resolve } = Promise.withResolvers<void>()
  return { connected, ended: client.run(() => resolve(), signal) }
}

async function answerOf(
  client: ExecutionClient,
  method: string,
  params: readonly unknown[],
): Promise<unknown> {
  try {
    const outcome = await client.ask(method, params)
    return 'result' in outcome ? outcome.result : undefined
  } catch (thrown) {
    if (faultCode(thrown) === undefined) throw thrown
    return undefined
  }
}
