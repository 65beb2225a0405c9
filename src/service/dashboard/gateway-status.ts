/** Fetches a gateway's status, and facts about the chain through the gateway. */
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { httpRequest, jsonOf } from '#service/runtime/ports/http-request.ts'
import type { ChainFacts } from '#gateway/status/chain-facts.ts'

const TIMEOUT_MS = 5_000
const CHAIN_TIMEOUT_MS = 2_000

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
 * Fetches the chain's scheduled forks and, given a block's hash, its timestamp. Returns undefined if that fails, in which
 * case the status shows why, or if the gateway is of release 0.3.0.
 */
export function fetchChainFacts(url: string, blockHash?: string): Promise<ChainFacts | undefined> {
  const page = new URL(`/status/chain${blockHash === undefined ? '' : `?block=${blockHash}`}`, url)
  return httpRequest(page, { timeoutMs: CHAIN_TIMEOUT_MS })
    .then((response) => jsonOf(response) as ChainFacts)
    .catch(() => undefined)
}
