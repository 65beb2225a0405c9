/** The way from a gateway to its upstreams and private relays. */
import { createHttpClient } from '#io/node/http/client.ts'
import type { OptionValues } from '#lib/options.ts'
import type { Scope } from '#lib/scope.ts'
import type { GatewayDeps } from '#gateway/gateway.ts'
import type { routeOptions } from '#gateway/forward/options.ts'

export function outsideFor(values: OptionValues<typeof routeOptions>, scope: Scope): GatewayDeps['outside'] {
  const http = createHttpClient()
  scope.defer(() => http.close())
  return { upstream: values.upstreams, relay: values.privateRelays, http }
}
