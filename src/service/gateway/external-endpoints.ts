/**
 * Connects a gateway to servers outside the cluster: its upstreams, and the private relays that keep
 * transactions out of the public mempool.
 */
import { createHttpClient } from '#base/io/node/http/client.ts'
import type { OptionValues } from '#base/lib/options.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { GatewayDeps } from '#gateway/deps.ts'
import type { routeOptions } from '#gateway/forward/options.ts'
import type { memoryOptions } from '#base/io/memory-guard.ts'
import { createThreadMemoryCheck } from '#base/io/node/memory/memory.ts'
import type { responseSizeOptions } from '#base/io/storage/spools.ts'

/** Returns the URLs of the upstreams and relays, with an HTTP client that closes with `scope`. */
export function openExternalEndpoints(
  values: OptionValues<typeof routeOptions & typeof responseSizeOptions & typeof memoryOptions>,
  scope: Scope,
): GatewayDeps['outside'] {
  const http = createHttpClient()
  scope.defer(() => http.close())
  const sizeLimits = {
    responseBytesMax: values.responseBytesMax,
    hasFreeMemory: createThreadMemoryCheck(values.memoryMaxBytes),
  }
  return { upstream: values.upstreams, relay: values.privateRelays, http, sizeLimits }
}
