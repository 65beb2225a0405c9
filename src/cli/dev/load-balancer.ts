/** The load balancer in front of several dev gateways: round robin by connection, with health checks on `/ready`. */
import { setTimeout as sleep } from 'node:timers/promises'
import { httpRequest } from '#service/runtime/ports/http-request.ts'
import type { Scope } from '#base/lib/scope.ts'
import { startProxy } from './proxy.ts'

const CHECK_EVERY_MS = { ready: 1_000, notReady: 200 }
const CHECK_TIMEOUT_MS = 2_000

/**
 * Balances the connections to `port` over the gateways until `scope` closes. Gateways that are not ready are
 * tried last and not skipped, because they may still serve a request, or else return an error that explains
 * why not.
 *
 * @param gateways the loopback ports of the gateways
 * @throws Fault net/port-in-use, net/listen-failed
 */
export async function startLoadBalancer(
  port: number,
  gateways: readonly number[],
  scope: Scope,
): Promise<void> {
  const ready = new Set<number>()
  const rotation = [...gateways]
  const close = await startProxy(port, () => {
    rotation.push(rotation.shift() as number)
    return [...rotation.filter((one) => ready.has(one)), ...rotation.filter((one) => !ready.has(one))]
  })
  scope.defer(close)

  for (const gateway of gateways)
    scope.spawn('check a gateway', async (signal) => {
      for (;;) {
        const url = `http://127.0.0.1:${gateway}/ready`
        const response = await httpRequest(url, { timeoutMs: CHECK_TIMEOUT_MS }).catch(() => undefined)
        if (response?.status === 200) ready.add(gateway)
        else ready.delete(gateway)

        await sleep(CHECK_EVERY_MS[ready.has(gateway) ? 'ready' : 'notReady'], undefined, { signal })
      }
    })
}
