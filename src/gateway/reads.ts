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
import { clientOf } from './routing/members.ts'
import { RouteLoop } from './routing/route-loop.ts'
import { Router } from './routing/router.ts'

interface Deps extends Environment {
  readonly members: Members
  readonly head: Head
  readonly stopping: AbortSignal
}

export type Reads = ReturnType<typeof createReads>

/**
 * Creates the forwarder to the nodes and upstreams, the response cache, and two sets of the components that
 * read at a head. The set `served` reads at the served head. The set `local` reads at the newest head that
 * this gateway's own replicas have, which needs no read lease.
 */
export function createReads(options: GatewaySettings, deps: Deps) {
  const { outside, members, stopping, checksum, isLowOnMemory, clock, log, metrics } = deps
  const { links, masters, coverage, standIn, silentLoad, settings } = members
  const { preconfirmations } = options

  /** Creates the endpoints outside the cluster: the upstreams, or the relays for private transactions. */
  const createEndpoints = (kind: 'upstream' | 'relay'): Endpoint[] => {
    if (outside === undefined) return []

    const { http, sizeLimits } = outside
    return outside[kind].map(
      (url, index) => new Endpoint(url, { kind, index }, { http, sizeLimits, clock, log, metrics }),
    )
  }

  const blockTimeMs = (): number | undefined =>
    links
      .all('master')
      .map((link) => clientOf(link)?.chain?.blockTimeMs)
      .find(Boolean)

  // Both sets share the loop that sends and retries requests, and the forwarder to the nodes and upstreams.
  const upstreams = createEndpoints('upstream').map(
    (endpoint) => new Upstream(endpoint, { links, blockTimeMs, clock, log, metrics }),
  )
  const responses = new Responses(options.cacheBytes ?? 0)
  const coalesce = options.cacheBytes ? coalesceForwards(responses, clock) : undefined
  const loop = new RouteLoop({ clock, watchNodes: masters.watch })
  const forwarder = new Forwarder({ masters, upstreams, coverage, loop, clock, coalesce, preconfirmations })

  /**
   * Creates one set: the router to the replicas, the reader for the gateway's own reads, and `openHold`, which
   * delays a node's response until `head` has caught up with that node.
   *
   * @param earlier lets replicas serve calls about their own blocks while `head` is a node head above them
   */
  const createReadersAt = (head: HeadView, earlier?: EarlierHead) => {
    const router = new Router({
      links,
      coverage,
      silentLoad,
      head,
      loop,
      standIns: forwarder.standIns,
      checksum,
      clock,
      metrics,
      log,
    })
    const sources = {
      masters,
      coverage,
      standIn,
      settings,
      head,
      router,
      loop,
      forwarder,
      earlier,
      options,
      isLowOnMemory,
      metrics,
    }

    const reader = new InternalReader(sources)
    const read = reader.requester({ timeMaxMs: options.requestTimeMaxMs, isShared: false }, clock)
    const openHold = createHolds({ head, loop, read, clock, metrics, stopping })
    return { router, loop, sources, reader, read, openHold }
  }

  const local = createReadersAt(deps.head.local)
  const earlier = new EarlierHead({ local: deps.head.local, router: local.router, forwarder, clock })
  const relays = createEndpoints('relay')
  const served = createReadersAt(deps.head, earlier)
  return { forwarder, responses, relays, served, local }
}
