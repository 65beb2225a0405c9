/** The load balancer in front of several dev gateways: round robin by connection, with health checks on `/ready`. */
import { setTimeout as sleep } from 'node:timers/promises'
import { httpRequest } from '#service/runtime/ports/http-request.ts'
import type { Scope } from '#base/lib/scope.ts'
import { startProxy } from './proxy.ts'

const CHECK_EVERY_MS = { ready: 1_000, notReady: 200 }
const CHECK_TIMEOUT_MS = 2_000

/**
 * Balances the connections to `port` until `scope` closes. Gateways that are not ready are tried last, because they may
 * still serve, or else explain why not.
 *
 * @param gateways their loopback ports
 * @throws Fault net/port-in-use, net/listen-failed
 */
export async function startLoadBalancer(
  port: number,
  gateways: readonly number[],
  scope: Scope,
): Promise<void> {
  const ready = new Set<number>()
  const inTurn = [...gateways]
  const close = await startProxy(port, () => {
    inTurn.push(inTurn.shift() as number)
    return inTurn.toSorted((a, b) => Number(ready.has(b)) - Number(ready.has(a)))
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
