/**
 * Reads the cluster status from a running `drover dashboard`, either once or as a stream of server-sent
 * events.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { Fault, messageOf } from '#lib/fault.ts'
import type { ClusterStatus } from '#dashboard/contract.ts'
import { httpRequest, jsonOf, openResponse } from '#cli/shared/http-request.ts'

const REQUEST_TIMEOUT_MS = 5_000
const RECONNECT_DELAY_MS = 1_000
/**
 * Time without an event after which the stream counts as stalled. The dashboard sends at least one per
 * second.
 */
const IDLE_TIMEOUT_MS = 3_000
const EVENT = /^data: (.*)\n\n/

/**
 * Fetches the current cluster status from the dashboard at `url`.
 *
 * @throws Fault dashboard/unreachable
 */
export async function fetchDashboardStatus(url: string, token?: string): Promise<ClusterStatus> {
  try {
    const response = await httpRequest(new URL('/status.json', url), {
      headers: headersFor(token),
      timeoutMs: REQUEST_TIMEOUT_MS,
    })
    if (response.status === 401)
      throw new Error('missing or invalid access token: check --dashboard-token-file')
    if (response.status !== 200) throw new Error(`HTTP ${response.status} ${response.text.slice(0, 200)}`)
    return jsonOf(response) as ClusterStatus
  } catch (cause) {
    throw new Fault(
      'dashboard/unreachable',
      `cannot get status from the dashboard at ${url}: ${messageOf(cause)}. Omit --dashboard to query the gateway directly`,
      {},
      { cause },
    )
  }
}

/**
 * Calls `onStatus` with each streamed status until `signal` is aborted. Reconnects when the stream ends or
 * stalls.
 */
export async function followDashboardStatus(
  url: string,
  onStatus: (status: ClusterStatus) => void,
  { signal, token }: { readonly signal: AbortSignal; readonly token?: string | undefined },
): Promise<void> {
  while (!signal.aborted) {
    const idle = new AbortController()
    const timer = setTimeout(() => idle.abort(), IDLE_TIMEOUT_MS)
    try {
      const body = await openResponse(new URL('/stream', url), {
        headers: headersFor(token),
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
      // Meanwhile the display shows that its data is stale.
    } finally {
      clearTimeout(timer)
    }
    await sleep(RECONNECT_DELAY_MS, undefined, { signal }).catch(() => {}) // aborted: the loop ends
  }
}

function headersFor(token: string | undefined): Record<string, string> {
  return token === undefined ? {} : { authorization: `Bearer ${token}` }
}

/**
 * Returns the last status, with a "disconnected" verdict if no update has arrived for too long. A stale
 * "healthy" verdict would be worse than none.
 */
export function markIfStale(last: ClusterStatus, idleMs: number): ClusterStatus {
  if (idleMs < IDLE_TIMEOUT_MS) return last
  const seconds = Math.round(idleMs / 1_000)
  return {
    ...last,
    verdict: {
      level: 'critical',
      title: 'Disconnected from the dashboard server',
      since: null,
      effect: `The data below was last updated ${seconds} s ago.`,
      advice: 'Reconnecting. To query the cluster directly, run drover status --watch --gateway URL.',
    },
  }
}
