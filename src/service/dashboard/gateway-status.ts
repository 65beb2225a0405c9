/** Fetches a gateway's status, and facts about the chain through the gateway. */
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { httpRequest, jsonOf } from '#service/runtime/http-request.ts'
import type { ScheduledFork } from '#ethereum/chain/fork/rules.ts'

const TIMEOUT_MS = 5_000
const FORKS_TIMEOUT_MS = 2_000

/**
 * Fetches `/status` from the gateway at `url`.
 *
 * @throws Fault status/no-gateway
 */
export async function fetchStatus(url: string): Promise<GatewayStatus> {
  try {
    return jsonOf(await httpRequest(new URL('/status', url), { timeoutMs: TIMEOUT_MS })) as GatewayStatus
  } catch (cause) {
    throw noGateway(url, cause)
  }
}

/** Creates the error for a gateway whose status cannot be fetched. */
export function noGateway(url: string, cause: unknown): Fault {
  return new Fault(
    'status/no-gateway',
    `cannot get status from the gateway at ${url}: ${messageOf(cause)}. Check that it is running and that --gateway is correct; if it has an --admin-port, use that port`,
    {},
    { cause },
  )
}

/**
 * Fetches the chain's scheduled forks through the gateway. Returns undefined if that fails; the status itself shows why.
 */
export async function fetchNextForks(url: string): Promise<readonly ScheduledFork[] | undefined> {
  const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'drover_status' })
  const reply = await httpRequest(url, { body, timeoutMs: FORKS_TIMEOUT_MS })
    .then((response) => jsonOf(response) as { result?: { nextForks?: ScheduledFork[] } })
    .catch(() => undefined)
  return reply?.result && (reply.result.nextForks ?? [])
}

/** Fetches the timestamp of a block through the gateway. Returns undefined if that fails. */
export async function fetchTimestamp(url: string, hash: string): Promise<number | undefined> {
  const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_getHeaderByHash', params: [hash] })
  const reply = await httpRequest(url, { body, timeoutMs: FORKS_TIMEOUT_MS })
    .then((response) => jsonOf(response) as { result?: { timestamp?: string } | null })
    .catch(() => undefined)
  return reply?.result?.timestamp === undefined ? undefined : Number(reply.result.timestamp)
}
