/** Assembles the sources of reads: replicas (`routing/`), nodes and upstreams (`forward/`), and their `cache/`. */
import { coalesceForwards } from './cache/coalesce-forwards.ts'
import { Responses } from './cache/responses.ts'
import type { Environment, GatewaySettings } from './deps.ts'
import { EarlierHead } from './forward/earlier-head.ts'
import { Endpoint } from './forward/endpoint.ts'
import { Forwarder } from './forward/forward.ts'
import { createHolds } from './forward/hold.ts'
import { InternalReader } from './forward/internal-reads.ts'
import { Upstream } from './forward/upstreams.ts'
import type { Head, HeadView } from './head/head.ts'
import type { Members } from './members.ts'
import { RouteLoop } from './routing/route-loop.ts'
import { Router } from './routing/router.ts'

interface Deps extends Environment {
  readonly members: Members
  readonly head: Head
  readonly stopping: AbortSignal
}

export type Reads = ReturnType<typeof createReads>

/** Creates two ways to read: at the `served` head, and at the `local` one, which needs no read lease. */
export function createReads(options: GatewaySettings, deps: Deps) {
  const { outside, members, stopping, checksum, isShort, clock, log, metrics } = deps
  const { links, masters, coverage } = members
  const endpoints = (kind: 'upstream' | 'relay'): Endpoint[] =>
    outside?.[kind].map(
      (url, index) => new Endpoint(url, { kind, index }, { ...outside, clock, log, metrics }),
    ) ?? []
  const upstreams = endpoints('upstream').map((one) => new Upstream(one, { links, clock, log, metrics }))
  const responses = new Responses(options.cacheBytes ?? 0)
  const coalesce = options.cacheBytes ? coalesceForwards(responses, clock) : undefined
  const loop = new RouteLoop({ clock, watchNodes: masters.watch })
  const { preconfirmations } = options
  const forwarder = new Forwarder({ masters, upstreams, coverage, loop, clock, coalesce, preconfirmations })
  const readsAt = (head: HeadView, earlier?: EarlierHead) => {
    const { standIns } = forwarder
    const router = new Router({ ...members, head, loop, standIns, checksum, clock, metrics, log })
    const sources = { ...members, head, router, loop, forwarder, earlier, options, isShort, metrics }
    const reader = new InternalReader(sources)
    const read = reader.requester({ timeMaxMs: options.requestTimeMaxMs, isShared: false }, clock)
    const openHold = createHolds({ head, loop, read, clock, metrics, stopping })
    return { router, loop, sources, reader, read, openHold }
  }
  const local = readsAt(deps.head.local)
  const earlier = new EarlierHead({ local: deps.head.local, router: local.router, forwarder, clock })
  return { forwarder, responses, relays: endpoints('relay'), served: readsAt(deps.head, earlier), local }
}
