/**
 * Simulated operators. A maintenance operator requests a lease from one master as `drover maintain` does,
 * stalls its node for a while, and releases the lease, retrying if a response is lost.
 */
import { signRequest } from '#cluster/net/admin-auth.ts'
import { messageOf } from '#base/lib/fault.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import type { MaintenanceMonitor } from '#sim/checker/exclusive-maintenance.ts'
import { operatorUrl, SECRET } from '#sim/cluster/addresses.ts'
import { createHttpClient } from '#sim/net/http.ts'
import type { Network } from '#sim/net/network.ts'
import type { Incarnation, Program } from '#sim/world/incarnation.ts'

export interface OperatorDeps {
  readonly network: Network
  readonly master: string
  /** Pauses the node until `resume` is called. */
  readonly stall: () => void
  readonly resume: () => void
  readonly monitor: MaintenanceMonitor
  /** While this returns true, the operator starts no new maintenance. */
  readonly isOver: () => boolean
}

const IDLE_MS = { min: 100, max: 900 }
/**
 * Duration of the work. It sometimes exceeds the restart time of a killed master, which the lease must
 * survive.
 */
const WORK_MS = { min: 50, max: 1_800 }
const POLL_INTERVAL_MS = 150
const TIMEOUT_MS = 3_000
const RESPONSE_BYTES_MAX = 100_000

interface MaintenanceResponse {
  readonly status: number
  readonly value: Readonly<Record<string, unknown>>
}

export function operatorProgram(deps: OperatorDeps): Program {
  const { master, monitor } = deps
  return async (incarnation) => {
    const random = incarnation.random.child('maintenance')
    const pause = ({ min, max }: { readonly min: number; readonly max: number }): Promise<void> =>
      incarnation.clock.sleep(min + random.unit() * (max - min), incarnation.signal).catch(() => {}) // aborted: the loop ends
    while (!incarnation.signal.aborted) {
      await pause(IDLE_MS)
      if (deps.isOver()) continue
      const begun = await requestMaintenance(incarnation, deps, {
        action: 'begin',
        reason: 'a test',
        alarmAfterMs: 60_000,
      })
      const lease = begun?.status === 200 ? String(begun.value['lease']) : undefined
      if (lease === undefined) continue
      monitor.onGranted(master)
      if (random.chance(0.7)) deps.stall()
      const untilMs = incarnation.clock.nowMs() + WORK_MS.min + random.unit() * (WORK_MS.max - WORK_MS.min)
      while (incarnation.clock.nowMs() < untilMs && !incarnation.signal.aborted) {
        void requestMaintenance(incarnation, deps, undefined, `?lease=${lease}`)
        await pause({ min: POLL_INTERVAL_MS, max: POLL_INTERVAL_MS })
      }
      deps.resume()
      monitor.onWorkDone(master)
      // Repeat the request until the feed shows the lease as closed: the master may be down or may have lost
      // the request.
      while ((await isOpen(incarnation, deps, lease)) && !incarnation.signal.aborted) {
        await requestMaintenance(incarnation, deps, { action: 'end', lease })
        await pause({ min: POLL_INTERVAL_MS, max: POLL_INTERVAL_MS })
      }
      monitor.onReleased(master)
    }
  }
}

/**
 * Reports whether the lease is open on the feed, as far as the master has read it. Returns true if the master
 * is unreachable or not ready.
 */
async function isOpen(incarnation: Incarnation, deps: OperatorDeps, lease: string): Promise<boolean> {
  const status = await requestMaintenance(incarnation, deps, undefined, `?lease=${lease}`)
  if (status?.value['ready'] !== true) return true
  return (status.value['open'] as readonly { readonly lease: string }[]).some((one) => one.lease === lease)
}

/** Sends a request to the master's maintenance endpoint. Returns undefined if no usable response arrives. */
async function requestMaintenance(
  incarnation: Incarnation,
  deps: OperatorDeps,
  body: object | undefined,
  query = '',
): Promise<MaintenanceResponse | undefined> {
  const response = await send(incarnation, deps, body, `/maintenance${query}`)
  // A master that restarted after issuing the challenge rejects the proof with a plain-text 401.
  return response === undefined || response.status === 401
    ? undefined
    : { status: response.status, value: JSON.parse(response.text) }
}

async function send(
  incarnation: Incarnation,
  { network, master }: Pick<OperatorDeps, 'network' | 'master'>,
  body: object | undefined,
  target: string,
): Promise<{ readonly status: number; readonly text: string } | undefined> {
  const method = body === undefined ? 'GET' : 'POST'
  const text = body === undefined ? '' : JSON.stringify(body)
  const http = createHttpClient(incarnation, network)
  const request = (more: Readonly<Record<string, string>>) =>
    http.request(`${operatorUrl(master)}${target}`, {
      method,
      headers: { 'content-type': 'application/json', ...more },
      ...(body !== undefined && { body: text }),
      timeoutMs: TIMEOUT_MS,
      responseBytesMax: RESPONSE_BYTES_MAX,
    })
  try {
    const { headers } = await request({})
    const signed = { method, target, body: utf8(text) }
    const response = await request({
      authorization: signRequest(headers['www-authenticate'], SECRET, signed) ?? '',
    })
    return { status: response.status, text: fromUtf8(response.body) }
  } catch (error) {
    incarnation.log.debug('request to master failed', { master, reason: messageOf(error) })
    return undefined
  }
}
