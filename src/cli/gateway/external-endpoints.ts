/** Connects a gateway to servers outside the cluster: its upstreams and private relays. */
import { createHttpClient } from '#io/node/http/client.ts'
import type { OptionValues } from '#lib/options.ts'
import type { Scope } from '#lib/scope.ts'
import type { GatewayDeps } from '#gateway/gateway.ts'
import type { routeOptions } from '#gateway/forward/options.ts'

/** Returns the URLs of the upstreams and relays, with an HTTP client that closes with `scope`. */
export function openExternalEndpoints(
  values: OptionValues<typeof routeOptions>,
  scope: Scope,
): GatewayDeps['outside'] {
  const http = createHttpClient()
  scope.defer(() => http.close())
  return { upstream: values.upstreams, relay: values.privateRelays, http }
}
