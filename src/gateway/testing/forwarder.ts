/**
 * A forwarder of calls to nodes and upstreams, with the loop that sends and retries them, for tests that need
 * no whole gateway.
 */
import { Forwarder } from '#gateway/forward/forward.ts'
import { MasterSelector } from '#gateway/forward/master-selector.ts'
import type { Upstream } from '#gateway/forward/upstreams.ts'
import type { Links } from '#gateway/routing/links.ts'
import { RouteLoop } from '#gateway/routing/route-loop.ts'
import type { Clock } from '#base/io/clock.ts'

const NO_LINKS = { all: () => [], members: () => [] }

export function createTestForwarder(
  clock: Clock,
  links: Pick<Links, 'all' | 'members'> = NO_LINKS,
  upstreams: readonly Upstream[] = [],
) {
  const masters = new MasterSelector({ links, clock })
  const loop = new RouteLoop({ clock, watchNodes: masters.watch })
  const coverage = { expectsMaster: () => false }
  return { masters, loop, forwarder: new Forwarder({ masters, upstreams, coverage, loop, clock }) }
}
