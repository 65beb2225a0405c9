/** Fetches a gateway's status, and facts about the chain through the gateway. */
import { Fault, messageOf } from '#base/lib/fault.ts'
import { redactUrl } from '#base/lib/url-format.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { httpRequest, jsonOf } from '#service/runtime/ports/http-request.ts'
import type { ChainFacts } from '#gateway/status/chain-facts.ts'

const STATUS_TIMEOUT_MS = 5_000
const CHAIN_TIMEOUT_MS = 2_000

/**
 * Fetches `/status` from the gateway at `url`.
 *
 * @throws Fault status/no-gateway
 */
export async function fetchStatus(url: string): Promise<GatewayStatus> {
  try {
    const response = await httpRequest(new URL('/status', url), { timeoutMs: STATUS_TIMEOUT_MS })
    return jsonOf(response) as GatewayStatus
  } catch (cause) {
    throw noGateway(url, cause)
  }
}

/** Creates the error for a gateway whose status cannot be fetched. */
export function noGateway(url: string, cause: unknown): Fault {
  return new Fault(
    'status/no-gateway',
    `cannot get status from the gateway at ${redactUrl(url)}: ${messageOf(cause)}. Check that it is running and that --gateway is correct; if it has an --admin-port, use that port`,
    {},
    { cause },
  )
}

/**
 * Fetches the chain's scheduled forks and, given a block's hash, that block's timestamp.
 *
 * @returns undefined if the request fails. The gateway's status then shows the cause, unless the gateway runs
 * release 0.3.0, which lacks this page.
 */
export function fetchChainFacts(url: string, blockHash?: string): Promise<ChainFacts | undefined> {
  const query = blockHash === undefined ? '' : `?block=${blockHash}`
  const page = new URL(`/status/chain${query}`, url)
  return httpRequest(page, { timeoutMs: CHAIN_TIMEOUT_MS })
    .then((response) => jsonOf(response) as ChainFacts)
    .catch(() => undefined)
}
