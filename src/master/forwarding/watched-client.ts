/** Notices that an execution client answers no call at all. The connection to a client that hangs may stay open for long. */
import type { Clock } from '#io/clock.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { masterLimits } from '#master/limits.ts'

const SILENT_MS = masterLimits.clientStallTimeoutMs.value

export interface WatchedClient extends ExecutionClient {
  /** A call has waited for longer than the limit, and no answer has come since. */
  isSilent(): boolean
}

export function watchClient(client: ExecutionClient, clock: Clock): WatchedClient {
  let waiting = 0
  /** The time since which an answer is due. Only an answer ends the silence, not a timeout. */
  let sinceMs: number | undefined

  const watched = async <T>(call: () => Promise<T>): Promise<T> => {
    sinceMs ??= clock.nowMs()
    waiting++
    let answered = false
    try {
      const answer = await call()
      answered = true
      return answer
    } finally {
      waiting--
      if (answered) sinceMs = waiting === 0 ? undefined : clock.nowMs()
    }
  }
  return {
    ask: (method, params) => watched(() => client.ask(method, params)),
    call: (method, params) => watched(() => client.call(method, params)),
    connected: client.connected,
    whyLost: () => client.whyLost?.(),
    run: client.run,
    isSilent: () => sinceMs !== undefined && clock.nowMs() - sinceMs > SILENT_MS,
  }
}
