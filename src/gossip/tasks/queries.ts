/**
 * Cluster-wide queries: collects a current health report from every member.
 *
 * The query is broadcast, and members respond directly. Halfway to the timeout the caller contacts the
 * missing members individually, so a tree under repair hides no member. Late responses are counted in a
 * metric.
 */
import { Fault } from '#lib/fault.ts'
import type { Timer } from '#io/clock.ts'
import { type Answers, silentIn } from '#gossip/membership/answers.ts'
import { noAnswer } from '#gossip/net/asks.ts'
import { MEMBERS_MAX, type Pulse } from '#gossip/codec/facts.ts'
import type { FrameOf, News } from '#gossip/codec/frames.ts'
import type { WorkParts } from './parts.ts'

/** Concurrent queries that a member sends, and as many that it serves. */
const QUERIES_MAX = 8
/** Responses are spread over time so that they do not overload the caller's listener. */
const SPREAD_MS_PER_MEMBER = 1
const CALLS_MAX = 128

export function createQueries(
  pulse: () => Pulse,
  { knowledge, overlay, ask, send, clock, random, metrics }: WorkParts,
) {
  const open = new Map<string, { take(peer: string, answer: Pulse): void; end(): void }>()
  const answering = new Set<Timer>()
  return {
    /** Runs a query. It resolves early once all members have responded. @throws Fault member/busy */
    async query(timeoutMs: number): Promise<Answers> {
      if (open.size >= QUERIES_MAX)
        throw new Fault('member/busy', `${QUERIES_MAX} queries are already in progress: retry later`)
      const id = overlay.newId()
      const answers = new Map<string, Pulse>()
      const silent = new Set(silentIn(knowledge.members(), answers).map(({ owner }) => owner))
      const { promise, resolve: end } = Promise.withResolvers<void>()
      const take = (peer: string, answer: Pulse): void => {
        if (open.has(id) && answers.size < MEMBERS_MAX) answers.set(peer, answer)
        silent.delete(peer)
        if (silent.size === 0) end()
      }
      const callSilent = (): void => {
        const members = silentIn([...knowledge.others('alive'), ...knowledge.others('failing')], answers)
        for (const { owner } of members.slice(0, CALLS_MAX))
          void ask(owner, { kind: 'report' }).then((answer) => take(owner, answer), noAnswer)
      }
      const timers = [clock.after(timeoutMs / 2, callSilent), clock.after(timeoutMs, end)]
      open.set(id, { take, end })
      take(knowledge.self, pulse())
      overlay.broadcast({ kind: 'query', asker: knowledge.self, id, timeoutMs })
      await promise
      for (const timer of timers) timer.cancel()
      open.delete(id)
      return answers
    },
    onQuery({ asker, id, timeoutMs }: News & { readonly kind: 'query' }): void {
      if (asker === knowledge.self || answering.size >= QUERIES_MAX) return
      const spreadMs = Math.min(timeoutMs / 3, SPREAD_MS_PER_MEMBER * knowledge.table.rows.size)
      const timer = clock.after(random.unit() * spreadMs, () => {
        answering.delete(timer)
        send(asker, { kind: 'answer', id, report: pulse() })
      })
      answering.add(timer)
    },
    onAnswer(peer: string, answer: FrameOf<'answer'>): void {
      const query = open.get(answer.id)
      if (query === undefined) metrics.lateResponses.add(1)
      else query.take(peer, answer.report)
    },
    close(): void {
      for (const timer of answering) timer.cancel()
      for (const query of open.values()) query.end()
    },
  }
}
