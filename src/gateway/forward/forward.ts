/**
 * Forwards the reads that no replica can serve to masters: pending transactions, pending state, and history
 * older than the state history window.
 *
 * The nearest master is tried, then the next one as soon as the first fails or stalls, and the first response wins.
 * A light call is also hedged once it is slow. Any other is not, because a slow call would occupy every execution
 * client. Nor is a read of history, whose masters have their own order (history-masters.ts). A lookup in all
 * transaction pools goes to all masters, but to one first if the transaction may be old. Upstreams are tried only for chain reads
 * that no master could serve. If nobody responds, the read waits for a master to recover (master-selector.ts).
 *
 * A call that may have side effects is executed by at most one execution client.
 */
import { anySignal } from '#lib/abort.ts'
import type { Clock, Timer } from '#io/clock.ts'
import type { Link } from '#link/client.ts'
import type { Caller } from '#link/requests.ts'
import { isMissingData } from '#rpc/dialect/client-errors.ts'
import { CODE } from '#rpc/errors.ts'
import { METHODS, methodOf } from '#rpc/method-table.ts'
import {
  requestMaster,
  encodeCall,
  ON_OTHER_CHAIN,
  toForwardResponse,
  UPSTREAM_DOWN,
  type ForwardResponse,
  type ForwardRequest,
} from './master-request.ts'
import type { CallLimits } from './endpoint.ts'
import {
  finalizedFor,
  type History,
  hasPrunedAsMuch,
  historyOf,
  orderForHistory,
  SKEW_BLOCKS,
} from './history-masters.ts'
import { type MasterSelector, masterStatus, slowAfterMs, STALL_POLL_MS } from './master-selector.ts'
import { isAbsent, needsMasterToConfirmAbsence } from './transaction-lookup.ts'
import type { QueryUpstreams } from './upstreams.ts'

const UNKNOWN_BLOCK = toForwardResponse({
  error: { code: CODE.server, message: 'header for hash not found' },
})

export interface Forwarder {
  /**
   * Forwards a call and returns the first response, or undefined if no master is available. A call with `at`
   * may get `ON_OTHER_CHAIN` instead. A read of `pending` never goes to an execution client that is behind the served head.
   */
  request(
    call: ForwardRequest,
    limits: { readonly untilMs: number; readonly caller: Caller },
  ): Promise<ForwardResponse | undefined>
  /**
   * Queries all execution clients that are at the head. After the first conclusive response, the others have
   * `slowAfterMs` to respond.
   */
  requestAll(call: ForwardRequest, limits: CallLimits): Promise<readonly ForwardResponse[]>
}

export function createForwarder(deps: {
  readonly masters: MasterSelector
  readonly upstreams: QueryUpstreams
  readonly clock: Clock
  /** Reports memory pressure, during which no upstream is queried. */
  readonly isShort?: () => boolean
}): Forwarder {
  const { masters, clock } = deps

  /** Sends a call to the chosen masters, and then to the upstreams. */
  const attempt = async (
    call: ForwardRequest,
    { chosen, send, history }: Round,
    { untilMs, caller }: CallLimits,
  ): Promise<ForwardResponse | undefined> => {
    const { method, params } = call
    /** The result if no server decides the call. */
    let undecided: ForwardResponse | undefined
    const strategy = call.isForAllPools ? searchAll : hedged
    const isLight = Object.hasOwn(METHODS, method) && methodOf(method)?.costClass === 'light'
    const mayHedge = (slow: Link): boolean =>
      isRepeatable(method) && ((isLight && history === undefined) || masters.stalled().includes(slow))
    /** The masters whose results may be incomplete. */
    const pruned: Link[] = []
    const hasNoMore = (link: Link): boolean =>
      pruned.some((one) => one === link || (history !== undefined && hasPrunedAsMuch(link, one, history)))
    const asked = new Set<Link>()
    /** The masters whose clients are too far behind to wait for. Like those that are down, they are not needed. */
    const syncing = new Set<Link>()
    const options = { caller, clock, mayHedge, mayBeOld: history !== undefined && !call.isTracked }
    const reply = await strategy(chosen, options, async (link, each) => {
      if (hasNoMore(link)) return undefined
      caller.explain?.(`forwarded ${method} to the execution client of ${link.member.name}`)
      const response = await send(link, each)
      if (response?.isShared) caller.explain?.("from the master's history cache")
      const { number = Infinity } = masterStatus(link.lastStatus()?.status)?.client ?? {}
      if (response === ON_OTHER_CHAIN) {
        undecided = response
        if (number + SKEW_BLOCKS < Number(call.at?.number)) syncing.add(link)
      }
      if (response === undefined || response === ON_OTHER_CHAIN) return undefined
      if (isAbsent(response) && number + 1 < (call.chainFrom ?? 0)) return undefined
      asked.add(link)
      if (response.isIncomplete) pruned.push(link)
      // The block exists, so null only means that this client lacks it. reth and Besu respond in this way.
      return call.held === true && response.json === 'null' ? UNKNOWN_BLOCK : response
    })
    if (readsPending(method, params) || (reply !== undefined && isConclusive(reply))) return reply
    if (deps.isShort?.()) return undefined
    const outside = await deps.upstreams(call, { untilMs, caller })
    if (outside === 'unreachable') {
      // Only a call that a replica has passed on has a reason. The gateway's own calls expect no such response.
      const isLastResort = call.reason !== undefined && (reply !== undefined || masters.count() === 0)
      return undecided ?? (isLastResort && !call.hasFallback ? UPSTREAM_DOWN : undefined)
    }
    if (outside !== undefined) return outside
    // Pruned logs look like none, so that result must wait for every client that may have more.
    if (reply?.isIncomplete) {
      const covered = masters.alive().filter((link) => asked.has(link) || hasNoMore(link))
      return covered.length < masters.count() ? undecided : reply
    }
    // The execution client of a master that did not respond may have the transaction or the block.
    const needed = needsMasterToConfirmAbsence(method)
      ? masters.count()
      : isMissingData(reply?.errorKind)
        ? chosen.length - syncing.size
        : 0
    return asked.size < needed ? undecided : (reply ?? undecided)
  }

  /**
   * Runs `round` with the available masters. If none responds, runs it again once another one has recovered. A client
   * that went down during the call gets it only once more, because the call may have been the cause, and not at
   * all if the call may have side effects. A round stops waiting for a stalled master once one outside it is available.
   */
  const withMasters = async <T>(
    { method, params, hasFallback, ...forMaster }: ForwardRequest,
    {
      choose,
      history,
      untilMs,
      caller,
    }: CallLimits & Pick<Round, 'history'> & { readonly choose: () => readonly Link[] },
    round: (masters: Round) => Promise<T | undefined>,
  ): Promise<T | undefined> => {
    const isAtMostOnce = !isRepeatable(method)
    const tried = new Set<Link>()
    const repeated = new Set<Link>()
    let hasResponse = false
    const send: Round['send'] = async (link, each) => {
      tried.add(link)
      const body = encodeCall(method, params, {
        ...forMaster,
        finalized: history && finalizedFor(link, history),
      })
      const onDeferred = (): void => void tried.delete(link)
      const request = (caller: Caller) =>
        requestMaster(link, body, { untilMs, caller, clock, isAtMostOnce, onDeferred })
      const mayBeReplaced = !isAtMostOnce && chosen.length < masters.count()
      const isReplaced = (): boolean =>
        masters.stalled().includes(link) && untried().some((other) => !chosen.includes(other))
      const response = await (mayBeReplaced
        ? cancelWhen(isReplaced, { caller: each, clock }, request)
        : request(each))
      hasResponse ||= response !== undefined
      if (response === undefined || !isAtMostOnce || !isMissingData(response.errorKind)) return response
      // The client has run the call, so its error is final.
      return { ...response, errorKind: 'rejected' }
    }
    const untried = (): Link[] => choose().filter((link) => !tried.has(link))
    let chosen = await masters.wait(choose, untilMs, caller.signal)
    do {
      const result = await round({ chosen, send, history })
      if (result !== undefined || hasResponse || hasFallback) return result
      const failed = [...tried].filter((link) => !repeated.has(link))
      for (const link of await masters.wentDown(failed, { untilMs, caller })) {
        tried.delete(link)
        repeated.add(link)
      }
      chosen = await masters.waitForRecovery(untried, { untilMs, caller })
    } while (chosen.length > 0)
    return undefined
  }

  return {
    request(call, limits) {
      const isPending = readsPending(call.method, call.params)
      const history = isPending ? undefined : historyOf(call)
      const usual = isPending ? masters.atHead : masters.ordered
      const choose = history === undefined ? usual : () => orderForHistory(usual(), history)
      return withMasters(call, { ...limits, choose, history }, (round) => attempt(call, round, limits))
    },
    async requestAll(call, { untilMs, caller }) {
      const limits = { untilMs, caller, choose: masters.atHead }
      const responses = await withMasters(call, limits, async ({ chosen, send }) => {
        caller.explain?.(`queried the transaction pools of ${chosen.length} masters`)
        const found = await gather(chosen, { caller, clock }, send)
        return found.length > 0 ? found : undefined
      })
      return responses ?? []
    },
  }
}

function isRepeatable(method: string): boolean {
  return methodOf(method)?.repeatable === true
}

/** Runs `request`, and cancels it as soon as a poll of `condition` returns true. */
async function cancelWhen<T>(
  condition: () => boolean,
  { caller, clock }: { readonly caller: Caller; readonly clock: Clock },
  request: (caller: Caller) => Promise<T>,
): Promise<T> {
  const over = new AbortController()
  const poll = (): void => {
    if (condition()) over.abort()
    else timer = clock.after(STALL_POLL_MS, poll)
  }
  let timer = clock.after(STALL_POLL_MS, poll)
  try {
    return await request({ signal: anySignal(caller.signal, over.signal), client: caller.client })
  } finally {
    timer.cancel()
    over.abort()
  }
}

/** The masters to try, and the function that sends the call to one of them. */
interface Round {
  readonly chosen: readonly Link[]
  readonly send: Parameters<typeof hedged>[2]
  readonly history?: History | undefined
}

/**
 * Returns false if the execution client lacks the method or the block, so that its response decides nothing.
 */
function isConclusive({ errorKind, isIncomplete }: ForwardResponse): boolean {
  return !isIncomplete && !isMissingData(errorKind) && errorKind !== 'unsupported'
}

/**
 * Queries all masters. Returns the first response that has the transaction, else the first conclusive one, else any.
 *
 * @param deps.mayBeOld queries the others only if the first master is slow or lacks the transaction
 */
async function searchAll(
  links: readonly Link[],
  deps: GatherOptions & { readonly mayBeOld: boolean },
  send: Round['send'],
): Promise<ForwardResponse | undefined> {
  const isFound = (reply: ForwardResponse): boolean => reply.kind === 'result' && !isAbsent(reply)
  const needsOthers = Promise.withResolvers<boolean>()
  const timer = deps.clock.after(slowAfterMs(links.slice(0, 1)), () => needsOthers.resolve(true))
  const responses = await gather(links, { ...deps, isEnough: isFound }, async (link, each) => {
    if (deps.mayBeOld && link !== links[0]) return (await needsOthers.promise) ? send(link, each) : undefined
    const reply = await send(link, each)
    needsOthers.resolve(!each.signal.aborted && (reply === undefined || !isFound(reply)))
    return reply
  })
  timer.cancel()
  return responses.find(isFound) ?? responses.find(isConclusive) ?? responses[0]
}

interface GatherOptions {
  readonly caller: Caller
  readonly clock: Clock
  /** Returns true for a response that makes it unnecessary to wait for the other masters. */
  readonly isEnough?: (reply: ForwardResponse) => boolean
}

async function gather(
  links: readonly Link[],
  { caller, clock, isEnough }: GatherOptions,
  send: Parameters<typeof hedged>[2],
): Promise<ForwardResponse[]> {
  const over = new AbortController()
  const each = { signal: anySignal(caller.signal, over.signal), client: caller.client }
  let timer: Timer | undefined
  const pending = links.map(async (link) => {
    const reply = await send(link, each)
    if (reply === undefined) return []
    if (isEnough?.(reply)) over.abort()
    else if (isConclusive(reply)) timer ??= clock.after(slowAfterMs(links), () => over.abort())
    return reply
  })
  const responses = await Promise.all(pending)
  timer?.cancel()
  over.abort()
  return responses.flat()
}

/**
 * Returns true if a call reads the transaction pool or any state at `pending`. No other parameter contains
 * that string.
 */
export function readsPending(method: string, params: unknown): boolean {
  return methodOf(method)?.where === 'master' || (JSON.stringify(params) ?? '').includes('"pending"')
}

/**
 * Sends a hedged request: each link is tried as soon as the previous one fails, or once that one is slow and
 * `mayHedge` allows it. Returns the first response and cancels the rest.
 */
async function hedged(
  links: readonly Link[],
  {
    caller,
    clock,
    mayHedge,
  }: { readonly caller: Caller; readonly clock: Clock; readonly mayHedge: (slow: Link) => boolean },
  send: (link: Link, caller: Caller) => Promise<ForwardResponse | undefined>,
): Promise<ForwardResponse | undefined> {
  const found = Promise.withResolvers<ForwardResponse | undefined>()
  /**
   * A response that the execution client lacks the block or the method. It is returned if no other client
   * does better.
   */
  let inconclusive: ForwardResponse | undefined
  const others = new AbortController()
  const cancel = (): void => others.abort()
  const each = { signal: others.signal, client: caller.client }
  const rest = [...links]
  let running = 0
  const next = (): void => {
    timer?.cancel()
    const link = others.signal.aborted ? undefined : rest.shift()
    if (link === undefined) {
      if (running === 0) found.resolve(inconclusive)
      return
    }
    running++
    const hedge = (): void => {
      if (mayHedge(link)) next()
      else timer = clock.after(slowAfterMs([link]), hedge)
    }
    if (rest.length > 0) timer = clock.after(slowAfterMs([link]), hedge)
    send(link, each).then((reply) => {
      running--
      if (reply !== undefined && isConclusive(reply)) return found.resolve(reply)
      // An error that says that the data is pruned is better than a result that hides it.
      if (reply !== undefined && !(reply.isIncomplete && isMissingData(inconclusive?.errorKind)))
        inconclusive = reply
      next()
    }, found.reject)
  }
  let timer: Timer | undefined
  caller.signal.addEventListener('abort', cancel)
  next()
  try {
    return await found.promise
  } finally {
    timer?.cancel()
    caller.signal.removeEventListener('abort', cancel)
    cancel()
  }
}
