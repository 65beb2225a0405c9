/**
 * Calls to the node that the master can do without, and cancels if they take too long. An example is
 * `eth_createAccessList`, which never returns for some transactions.
 *
 * They use a dedicated connection, because closing it makes the node stop working on them. On the master's
 * main connection, an abandoned call would keep one of the node's CPU cores busy.
 */
import { faultCode } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { ExecutionClient } from './client.ts'

export interface BestEffortCalls {
  /**
   * Calls `method` once per parameter list. A result is undefined if the node rejected that call or did not
   * respond in time.
   */
  request(
    method: string,
    calls: readonly (readonly unknown[])[],
    timeMaxMs: number,
  ): Promise<readonly unknown[]>
}

/**
 * Creates a sender of best-effort batches. Each batch runs on its own connection, which closes when all calls
 * have completed or the timeout expires.
 *
 * @param connect creates a connection, which has its own timeout for each single call
 * @param isPersistent false over HTTP, where each call has its own connection
 */
export function createBestEffortCalls(
  connect: () => ExecutionClient,
  { isPersistent, clock }: { readonly isPersistent: boolean; readonly clock: Clock },
): BestEffortCalls {
  return {
    async request(method, calls, timeMaxMs) {
      if (calls.length === 0) return []

      const stop = new AbortController()
      const timer = clock.after(timeMaxMs, () => stop.abort())
      const ended = new Promise<void>((end) => stop.signal.addEventListener('abort', () => end()))

      const client = connect()
      const results: unknown[] = calls.map(() => undefined)
      const requestAll = async (): Promise<void> => {
        await Promise.all(
          calls.map(async (params, i) => {
            results[i] = await resultOrUndefined(client, method, params)
          }),
        )
      }

      const running = isPersistent ? openConnection(client, stop.signal) : undefined
      await Promise.race([ended, (running?.connected ?? Promise.resolve()).then(requestAll)])

      timer.cancel()
      stop.abort()
      await running?.ended
      return [...results]
    },
  }
}

/** Runs a connection until the signal is aborted. Returns promises of when it first connects, and when it ends. */
function openConnection(
  client: ExecutionClient,
  signal: AbortSignal,
): { connected: Promise<void>; ended: Promise<void> } {
  const { promise: connected, resolve } = Promise.withResolvers<void>()
  return { connected, ended: client.run(() => resolve(), signal) }
}

/** Returns the result of a call, or undefined if the node rejects it or the connection fails. */
async function resultOrUndefined(
  client: ExecutionClient,
  method: string,
  params: readonly unknown[],
): Promise<unknown> {
  try {
    const outcome = await client.request(method, params)
    return 'result' in outcome ? outcome.result : undefined
  } catch (error) {
    if (faultCode(error) === undefined) throw error
    return undefined
  }
}
