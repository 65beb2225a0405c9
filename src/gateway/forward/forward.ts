/**
 * Forwards the reads that no replica can serve to masters: pending transactions, pending state, and history
 * older than the state history window.
 *
 * Requests are hedged: the first master is tried, then the next one after 250 ms or as soon as the first
 * fails, and the first response wins. A lookup in all transaction pools goes to all masters at once.
 * Upstreams are tried only for chain reads that no master could serve.
 */
import { firstOf } from '#lib/abort.ts'
import type { Clock, Timer } from '#io/clock.ts'
import type { Link } from '#link/client.ts'
import type { Asker } from '#link/requests.ts'
import { methodOf } from '#rpc/method-table.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { FORWARD_HEDGE_MS } from '#gateway/limits.ts'
import { askMaster, bodyOf, type Forwarded, type ToForward } from './ask-master.ts'
import type { CallLimits } from './endpoint.ts'
import { type Masters, masterStatus } from './masters.ts'
import { isAbsent, isUnknowable } from './not-in-a-block.ts'
import type { AskUpstreams } from './upstreams.ts'

export interface Forward {
  /**
   * Forwards a call and returns the first response, or undefined if no master is available. A read of
   * `pending` never goes to an execution client that is behind the served head.
   */
  ask(
    call: ToForward,
    limits: { readonly untilMs: number; readonly asker: Asker },
  ): Promise<Forwarded | undefined>
  /** The answers of all clients at the head. After the first one that can tell, the others have FORWARD_HEDGE_MS. */
  askAll(call: ToForward, limits: CallLimits): Promise<readonly Forwarded[]>
}

export function createForward(parts: {
  readonly masters: Masters
  readonly upstreams: AskUpstreams
  readonly clock: Clock
  readonly metrics: GatewayMetrics
  /** Reports memory pressure, during which no upstream is queried. */
  readonly isShort?: () => boolean
}): Forward {
  const { masters, clock, metrics } = parts

  return {
    async ask(call, { untilMs, asker }) {
      const { method, params, at } = call
      const isPending = readsPending(method, params)
      const chosen = await masters.wait(isPending ? masters.atHead : masters.ordered, untilMs, asker.signal)
      const body = bodyOf(method, params, at)
      const way = call.isForAllPools ? searched : hedged
      let answers = 0
      const answer = await way(chosen, { asker, clock }, async (link, each) => {
        asker.explain?.(`asked ${link.member.name} to forward ${method} to its execution client`)
        const said = await askMaster(link, body, { untilMs, asker: each, clock })
        const { number = Infinity } = masterStatus(link.heard()?.status)?.client ?? {}
        if (said === undefined || (isAbsent(said) && number + 1 < (call.chainFrom ?? 0))) return undefined
        answers++
        return said
      })
      if (answer !== undefined) metrics.forwardedCalls.add(1)
      if (isPending || (answer !== undefined && canTell(answer))) return answer
      if (parts.isShort?.()) return undefined
      const outside = await parts.upstreams(call, { untilMs, asker })
      if (outside !== undefined) return outside === 'unreachable' ? undefined : outside
      // The execution client of a master that did not respond may have the transaction or the block.
      const needed = isUnknowable(method) ? masters.count() : answer?.isElsewhere ? chosen.length : 0
      return answers < needed ? undefined : answer
    },
    async askAll({ method, params }, { untilMs, asker }) {
      const chosen = await masters.wait(masters.atHead, untilMs, asker.signal)
      asker.explain?.(`queried the transaction pools of ${chosen.length} masters`)
      const answers = await gathered(chosen, { asker, clock }, (link, each) =>
        askMaster(link, bodyOf(method, params), { untilMs, asker: each, clock }),
      )
      if (answers.length > 0) metrics.forwardedCalls.add(1)
      return answers
    },
  }
}

/**
 * Returns false if the execution client lacks the method or the block, so that its response decides nothing.
 */
function canTell({ isElsewhere, isUnknown }: Forwarded): boolean {
  return !isElsewhere && !isUnknown
}

/**
 * Queries all masters and returns the first response that has the transaction, else the first conclusive one,
 * else any.
 */
async function searched(...[links, parts, ask]: Parameters<typeof hedged>): Promise<Forwarded | undefined> {
  const isFound = (answer: Forwarded): boolean => answer.kind === 'result' && !isAbsent(answer)
  const answers = await gathered(links, { ...parts, isEnough: isFound }, ask)
  return answers.find(isFound) ?? answers.find(canTell) ?? answers[0]
}

interface Gathering {
  readonly asker: Asker
  readonly clock: Clock
  /** Returns true for a response that makes it unnecessary to wait for the other masters. */
  readonly isEnough?: (answer: Forwarded) => boolean
}

async function gathered(
  links: readonly Link[],
  { asker, clock, isEnough }: Gathering,
  ask: Parameters<typeof hedged>[2],
): Promise<Forwarded[]> {
  const over = new AbortController()
  const each = { signal: firstOf(asker.signal, over.signal), client: asker.client }
  let timer: Timer | undefined
  const asked = links.map(async (link) => {
    const answer = await ask(link, each)
    if (answer === undefined) return []
    if (isEnough?.(answer)) over.abort()
    else if (canTell(answer)) timer ??= clock.after(FORWARD_HEDGE_MS, () => over.abort())
    return answer
  })
  const answers = await Promise.all(asked)
  timer?.cancel()
  over.abort()
  return answers.flat()
}

/**
 * Returns true if a call reads the transaction pool or any state at `pending`. No other parameter contains
 * that string.
 */
function readsPending(method: string, params: unknown): boolean {
  return methodOf(method)?.where === 'master' || (JSON.stringify(params) ?? '').includes('"pending"')
}

/** The first answer of these links, each asked FORWARD_HEDGE_MS after the one before, or as soon as that one fails. The others are cancelled. */
async function hedged(
  links: readonly Link[],
  { asker, clock }: { readonly asker: Asker; readonly clock: Clock },
  ask: (link: Link, asker: Asker) => Promise<Forwarded | undefined>,
): Promise<Forwarded | undefined> {
  const found = Promise.withResolvers<Forwarded | undefined>()
  /**
   * A response that the execution client lacks the block or the method. It is returned if no other client
   * does better.
   */
  let without: Forwarded | undefined
  const others = new AbortController()
  const cancel = (): void => others.abort()
  const each = { signal: others.signal, client: asker.client }
  const rest = [...links]
  let running = 0
  const next = (): void => {
    timer?.cancel()
    const link = others.signal.aborted ? undefined : rest.shift()
    if (link === undefined) {
      if (running === 0) found.resolve(without)
      return
    }
    running++
    timer = clock.after(FORWARD_HEDGE_MS, next)
    ask(link, each).then((answer) => {
      running--
      if (answer !== undefined && !canTell(answer)) without = answer
      if (answer === undefined || answer === without) next()
      else found.resolve(answer)
    }, found.reject)
  }
  let timer: Timer | undefined
  asker.signal.addEventListener('abort', cancel)
  next()
  try {
    return await found.promise
  } finally {
    timer?.cancel()
    asker.signal.removeEventListener('abort', cancel)
    cancel()
  }
}
