/**
 * JSON-RPC dispatcher: splits a body by the role that serves each call, and merges the responses in call
 * order. Calls for replicas are sent as one sub-batch that is bound to one served head, calls for masters are
 * forwarded one by one, and the gateway serves a few itself.
 *
 * A batch is read at one block (P8 in docs/promises.md), ids are returned exactly as written, and an object
 * whose existence is unknown is never reported as absent (P4).
 */
import { bodyOf } from '#rpc/subscriptions/answer-texts.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import type { ResponseText } from '#rpc/answer.ts'
import { type Call, type Calls, isSettled, readCalls } from './forward/calls.ts'
import { createLogCallMaker, readsFilterLogs } from './filters/settle.ts'
import type { Glance } from './forward/glance.ts'
import { joinNeeds, type Needs, needsOf } from './routing/needs.ts'
import type { Routed } from './routing/router.ts'
import { type Limits, type Parts, refusalOfOwn, result, Run } from './run.ts'
import { FORWARD_CONCURRENCY } from './limits.ts'

/** The response objects in the order of the calls, without the notifications. */
export interface Solution {
  readonly batch: boolean
  readonly jsons: readonly ResponseText[]
  /** True if every call failed with an error that callers should retry. */
  readonly retryLater: boolean
  readonly forwarded: Run['forwarded']
  readonly head?: HeadContext | undefined
  readonly verifiedNumber?: number | undefined
  /** Releases the buffers of the responses. Call it after they have been read. */
  readonly free?: (() => void) | undefined
  /** Call it after the responses were written to the caller's connection, and only then. */
  readonly sent?: (() => void) | undefined
}

export interface Solver {
  /** Serves one body. A string result is the response to a body without valid calls. */
  solve(asked: Glance | Calls, limits: Limits): Solution | string | Promise<Solution | string>
}

export function createSolver(parts: Parts): Solver {
  return {
    solve(asked, limits) {
      if (asked.kind === 'calls')
        return solveOwn(parts, asked, limits) ?? solveCalls(parts, asked, { limits })
      if (parts.lastWord.isWanted()) return solveRead(parts, asked, { limits })
      const finish = (routed: Routed): Solution | string | Promise<Solution> => {
        // A response without a block means that the body had no calls.
        const isRead = routed.kind === 'answer' && routed.answer.block !== undefined
        const passed = isRead ? passOn(asked, routed) : undefined
        return passed ?? solveRead(parts, asked, { limits, early: routed })
      }
      const routed = parts.cache.ask(asked, asking(limits, true, asked.needs))
      return routed instanceof Promise ? routed.then(finish) : finish(routed)
    },
  }
}

/**
 * Fast path for a single `eth_blockNumber`, which callers poll. Applies only if a head is available without
 * waiting.
 */
function solveOwn(parts: Parts, { batch, items: [call] }: Calls, limits: Limits): Solution | undefined {
  if (batch || call === undefined || isSettled(call) || call.method !== 'eth_blockNumber') return undefined
  const head = parts.links.identity() && parts.router.boundNow(limits)
  if (head === undefined) return undefined
  const refused = refusalOfOwn(parts, call, limits)
  const { json, retryLater = false } = refused ?? result(call, head.head.number)
  const jsons = json === undefined ? [] : [json]
  return { batch, jsons, retryLater, forwarded: false, head: refused ? undefined : head }
}

function solveRead(parts: Parts, { body }: Glance, how: How): Promise<Solution> | string {
  const calls = readCalls(body)
  return typeof calls === 'string' ? calls : solveCalls(parts, calls, how)
}

interface How {
  readonly limits: Limits
  /** The routing result, if the whole body was already sent to a replica. */
  readonly early?: Routed
}

async function solveCalls(parts: Parts, calls: Calls, { limits, early }: How): Promise<Solution> {
  if (calls.items.some(readsFilterLogs))
    return solveCalls(parts, await withLogCalls(parts, calls, limits), { limits })
  const toReplicas = calls.items.filter((item): item is Call => !isSettled(item) && item.where === 'replica')
  if (toReplicas.length === 0)
    return await solveInParts(parts, calls, { limits, bound: undefined, toReplicas })
  const isConfirmed = toReplicas.some(parts.lastWord.isWanted)
  // Used as `minBlock`, this also releases the body from an older head that its burst was bound to.
  const newest = isConfirmed ? await parts.lastWord.caughtUp(toReplicas, limits) : 0
  const how = asking(
    newest > limits.minBlock ? { ...limits, minBlock: newest } : limits,
    toReplicas.every((call) => call.repeatable),
    toReplicas.map(({ method }) => needsOf(method)).reduce(joinNeeds),
  )
  if (toReplicas.length < calls.items.length)
    return solveInParts(parts, calls, {
      limits,
      bound: parts.router.ask(bodyOf(toReplicas, calls.batch), how),
      toReplicas,
    })
  const routed = early ?? (await parts.router.ask(calls.body, how))
  const passed = isConfirmed ? undefined : passOn(calls, routed)
  return passed ?? solveInParts(parts, calls, { limits, bound: Promise.resolve(routed), toReplicas })
}

async function withLogCalls({ filters }: Parts, calls: Calls, limits: Limits): Promise<Calls> {
  const logCallOf = createLogCallMaker({ ...limits, filters })
  const items = await inTurns(calls.items, (item) => (readsFilterLogs(item) ? logCallOf(item) : item))
  const open = items.filter((item): item is Call => !isSettled(item))
  return { ...calls, items, body: open.length === 0 ? calls.body : bodyOf(open, calls.batch) }
}

function asking({ minBlock, untilMs, asker }: Limits, repeatable: boolean, needs: Needs) {
  return { minBlock, untilMs, asker, repeatable, needs }
}

/** Returns the replica's responses if all of them can be passed through unchanged, otherwise undefined. */
function passOn(
  { batch, count }: Pick<Glance | Calls, 'batch' | 'count'>,
  routed: Routed,
): Solution | undefined {
  if (routed.kind !== 'answer' || routed.answer.items.length !== count) return undefined
  const jsons: ResponseText[] = []
  let retryLater = true
  for (const item of routed.answer.items) {
    if (item.kind === 'forward') return undefined
    if (item.kind === 'silent') continue
    retryLater &&= item.kind === 'retry'
    jsons.push(item.kind === 'encoded' ? item.parts : item.kind === 'streamed' ? item.stream : item.json)
  }
  const { verifiedNumber, free } = routed.answer
  return {
    batch,
    jsons,
    retryLater: retryLater && jsons.length > 0,
    forwarded: false,
    head: routed.head,
    verifiedNumber,
    free,
  }
}

/** Sends each call to the role that serves it, and merges the responses. */
async function solveInParts(
  parts: Parts,
  calls: Calls,
  {
    limits,
    bound,
    toReplicas,
  }: {
    readonly limits: Limits
    readonly bound: Promise<Routed> | undefined
    readonly toReplicas: readonly Call[]
  },
): Promise<Solution> {
  const run = new Run(parts, limits, bound, toReplicas)
  const settled = await inTurns(calls.items, (item) => (isSettled(item) ? item : run.settle(item)))
  const said = settled.filter((one) => one.json !== undefined)
  const heard = settled.filter(({ sent }) => sent !== undefined)
  const { head, verifiedNumber } = await run.boundTo()
  return {
    batch: calls.batch,
    jsons: said.map((one) => one.json as ResponseText),
    retryLater: said.length > 0 && said.every((one) => one.retryLater === true),
    forwarded: run.forwarded,
    head,
    verifiedNumber,
    sent: heard.length === 0 ? undefined : () => heard.forEach(({ sent }) => sent?.()),
  }
}

/** In order, at most FORWARD_CONCURRENCY at a time. */
async function inTurns<T, U>(items: readonly T[], work: (item: T) => Promise<U> | U): Promise<U[]> {
  if (items.length === 1) return [await work(items[0] as T)]
  const out: U[] = []
  for (let at = 0; at < items.length; at += FORWARD_CONCURRENCY)
    out.push(...(await Promise.all(items.slice(at, at + FORWARD_CONCURRENCY).map(work))))
  return out
}
