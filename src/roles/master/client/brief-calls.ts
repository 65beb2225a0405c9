/**
 * Calls that are given up after a moment, on a connection of their own. Closing it tells the client to stop
 * working on them. On the common connection an abandoned call would keep a core of the client busy.
 */
import { faultCode } from '#kernel/fault.ts'
import type { Clock } from '#ports/clock.ts'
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
