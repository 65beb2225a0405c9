/**
 * Detects an unresponsive node. The connection to a hung node can stay open for a long time, so
 * its state alone is not enough.
 */
import { faultCode } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { masterLimits } from '#master/limits.ts'

const SILENT_MS = masterLimits.clientStallTimeoutMs.value

export interface WatchedClient extends ExecutionClient {
  /** Returns whether a call has waited longer than the limit with no response to any call since. */
  isSilent(): boolean
}

/** Wraps the connection to a node and adds `isSilent`, which reports that it has stopped responding to calls. */
export function watchClient(client: ExecutionClient, clock: Clock): WatchedClient {
  let waiting = 0
  /** Since when a response has been outstanding. Only a response resets this; a timeout does not. */
  let sinceMs: number | undefined

  const watched = async <T>(call: () => Promise<T>): Promise<T> => {
    sinceMs ??= clock.nowMs()
    waiting++

    let hasResponded = false
    try {
      const result = await call()
      hasResponded = true
      return result
    } catch (error) {
      hasResponded = faultCode(error) === 'master/client-error'
      throw error
    } finally {
      waiting--
      if (hasResponded) sinceMs = waiting === 0 ? undefined : clock.nowMs()
    }
  }

  const silentMs = (): number => (sinceMs === undefined ? 0 : clock.nowMs() - sinceMs)

  return {
    request: (method, params, form) => watched(() => client.request(method, params, form)),
    call: (method, params, form) => watched(() => client.call(method, params, form)),
    connected: client.connected,
    disconnectReason: () => client.disconnectReason?.(),
    ...(client.connection && { connection: client.connection }),
    ...(client.requestBatch && { requestBatch: client.requestBatch }),
    run: client.run,
    silentMs,
    isSilent: () => silentMs() > SILENT_MS,
  }
}
