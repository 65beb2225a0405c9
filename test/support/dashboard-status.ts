/**
 * Reads the cluster status from a running `drover dashboard`, either once or as a stream of server-sent
 * events.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { ClusterStatus } from '#cluster/status/contract.ts'
import { httpRequest, jsonOf, openResponse } from '#service/runtime/ports/http-request.ts'

const REQUEST_TIMEOUT_MS = 5_000
const RECONNECT_DELAY_MS = 1_000
/**
 * Time without an event after which the stream counts as stalled. The dashboard sends at least one per
 * second.
 */
const IDLE_TIMEOUT_MS = 3_000
const EVENT = /^data: (.*)\n\n/

/** Fetches the current cluster status from the dashboard at `url`. */
export async function fetchDashboardStatus(url: string): Promise<ClusterStatus> {
  return jsonOf(
    await httpRequest(new URL('/status.json', url), { timeoutMs: REQUEST_TIMEOUT_MS }),
  ) as ClusterStatus
}

/**
 * Calls `onStatus` with each streamed status until `signal` is aborted. Reconnects when the stream ends or
 * stalls.
 */
export async function followDashboardStatus(
  url: string,
  onStatus: (status: ClusterStatus) => void,
  { signal }: { readonly signal: AbortSignal },
): Promise<void> {
  while (!signal.aborted) {
    const idle = new AbortController()
    const timer = setTimeout(() => idle.abort(), IDLE_TIMEOUT_MS)
    try {
      const body = await openResponse(new URL('/stream', url), {
        signal: AbortSignal.any([signal, idle.signal]),
      })
      let text = ''
      for await (const chunk of body) {
        text += chunk
        for (let event = EVENT.exec(text); event !== null; event = EVENT.exec(text)) {
          text = text.slice(event[0].length)
          timer.refresh()
          onStatus(JSON.parse(event[1] as string) as ClusterStatus)
        }
      }
    } catch {
      // The stream is opened again.
    } finally {
      clearTimeout(timer)
    }
    await sleep(RECONNECT_DELAY_MS, undefined, { signal }).catch(() => {}) // aborted: the loop ends
  }
}
