/**
 * The output of `drover dev --json`: one line that signals to a script that the cluster is ready, and lists
 * its URLs.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { httpRequest } from '#service/runtime/ports/http-request.ts'
import type { DevCluster } from './cluster.ts'
import { call } from './json-rpc.ts'

const RETRY_MS = 50
const DASHBOARD_TIMEOUT_MS = 10_000

/**
 * Waits until a request to every endpoint succeeds, and returns the line. Catching up with a long chain can take any
 * amount of time, so only `signal` ends the wait.
 */
export async function readyLine({ endpoints, config }: DevCluster, signal: AbortSignal): Promise<string> {
  const { rpc, gateways, replicas, dashboard } = endpoints
  const probe = (): Promise<unknown>[] => [
    ...[rpc, ...gateways, ...replicas].map((url) => call(url, 'eth_blockNumber', [])),
    ...(dashboard === undefined ? [] : [fetchPage(dashboard)]),
  ]

  while ((await Promise.allSettled(probe())).some(({ status }) => status === 'rejected'))
    await sleep(RETRY_MS, undefined, { signal })
  return `${JSON.stringify({ ...endpoints, config })}\n`
}

async function fetchPage(url: string): Promise<void> {
  const { status } = await httpRequest(url, { timeoutMs: DASHBOARD_TIMEOUT_MS })
  if (status !== 200) throw new Error(`HTTP ${status}`)
}
