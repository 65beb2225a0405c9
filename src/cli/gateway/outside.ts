/** The way from a gateway to its upstreams and private relays. */
import { Fault } from '#lib/fault.ts'
import { createHttpClient } from '#io/node/http/client.ts'
import type { OptionValues } from '#lib/options.ts'
import type { Scope } from '#lib/scope.ts'
import type { GatewayDeps } from '#gateway/gateway.ts'
import type { routeOptions } from '#gateway/forward/options.ts'

/** @throws Fault options/invalid */
export function outsideFor(values: OptionValues<typeof routeOptions>, scope: Scope): GatewayDeps['outside'] {
  const upstream = checked(values.upstreams, '--upstreams')
  const relay = checked(values.privateRelays, '--private-relays')
  const http = createHttpClient()
  scope.defer(() => http.close())
  return { upstream, relay, http }
}

function checked(urls: readonly string[], flag: string): readonly string[] {
  const at = urls.findIndex((url) => !/^https?:\/\//.test(url) || !URL.canParse(url))
  // Not the text itself, which may hold a key.
  if (at >= 0)
    throw new Fault('options/invalid', `entry ${at + 1} of ${flag} must be a URL with http:// or https://`)
  return urls
}
