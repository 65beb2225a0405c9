/**
 * Cluster-wide queries: collects a current health report from every member.
 *
 * The query is broadcast through gossip, and each member responds directly to the *caller*, the member that
 * sent it. Halfway to the timeout the caller contacts the missing members individually, because a broadcast
 * may miss some while a failure is being repaired. Late responses are counted in a metric.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Timer } from '#base/io/clock.ts'
import { type QueryResponses, nonResponders } from '#cluster/gossip/membership/query-results.ts'
import { ignoreFault } from '#cluster/gossip/net/requests.ts'
import { MEMBERS_MAX, type HealthReport } from '#cluster/gossip/codec/facts.ts'
import type { FrameOf, BroadcastPayload } from '#cluster/gossip/codec/frames.ts'
import type { TaskDeps } from './deps.ts'

/** Maximum number of concurrent queries that a member sends. It serves as many from other members. */
const QUERIES_MAX = 8
/**
 * Each member delays its response by a random time, of up to this long multiplied by the number of members,
 * so that the responses do not overload the caller's listener.
 */
const SPREAD_MS_PER_MEMBER = 1
/** Maximum number of missing members that the caller contacts individually. */
const DIRECT_REQUESTS_MAX = 128

/** Creates the part of a member that runs its own queries, and responds to those of other members. */
export function createQueries(
  healthReport: () => HealthReport,
  { membership, gossip, sendRequest, send, clock, random, metrics }: TaskDeps,
) {
  const open = new Map<string, { collect(peer: string, response: HealthReport): void; end(): void }>()
  const responseTimers = new Set<Timer>()

  return {
    /** Runs a query. It resolves early once all members have responded. @throws Fault member/busy */
    async query(timeoutMs: number): Promise<QueryResponses> {
      if (open.size >= QUERIES_MAX)
        throw new Fault('member/busy', `${QUERIES_MAX} queries are already in progress: retry later`)

      const id = gossip.newId()
      const responses = new Map<string, HealthReport>()
      const outstanding = new Set(nonResponders(membership.members(), responses).map(({ owner }) => owner))
      const { promise, resolve: end } = Promise.withResolvers<void>()

      const collect = (peer: string, response: HealthReport): void => {
        if (open.has(id) && responses.size < MEMBERS_MAX) responses.set(peer, response)
        outstanding.delete(peer)
        if (outstanding.size === 0) end()
      }

      const requestMissing = (): void => {
        const members = nonResponders(
          [...membership.others('alive'), ...membership.others('failing')],
          responses,
        )
        for (const { owner } of members.slice(0, DIRECT_REQUESTS_MAX))
          void sendRequest(owner, { kind: 'report' }).then(
            (response) => collect(owner, response),
            ignoreFault,
          )
      }

      const timers = [clock.after(timeoutMs / 2, requestMissing), clock.after(timeoutMs, end)]
      open.set(id, { collect, end })
      collect(membership.self, healthReport())
      gossip.broadcast({ kind: 'query', caller: membership.self, id, timeoutMs })
      await promise

      for (const timer of timers) timer.cancel()
      open.delete(id)
      return responses
    },

    /** Responds to another member's query after a random delay. */
    onQuery({ caller, id, timeoutMs }: BroadcastPayload & { readonly kind: 'query' }): void {
      if (caller === membership.self || responseTimers.size >= QUERIES_MAX) return

      const spreadMs = Math.min(timeoutMs / 3, SPREAD_MS_PER_MEMBER * membership.table.rows.size)
      const timer = clock.after(random.unit() * spreadMs, () => {
        responseTimers.delete(timer)
        send(caller, { kind: 'queryResponse', id, report: healthReport() })
      })
      responseTimers.add(timer)
    },

    onResponse(peer: string, response: FrameOf<'queryResponse'>): void {
      const query = open.get(response.id)
      if (query === undefined) metrics.lateResponses.add(1)
      else query.collect(peer, response.report)
    },

    close(): void {
      for (const timer of responseTimers) timer.cancel()
      for (const query of open.values()) query.end()
    },
  }
}
