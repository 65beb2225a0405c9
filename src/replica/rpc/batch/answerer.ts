/**
 * The replica's JSON-RPC handler: serves request bodies from the store, for both HTTP and the gateway link.
 *
 * A call for a block that is announced but not served yet waits for a limited time. A call that needs an
 * execution client is marked for forwarding, and unknown data is never reported as absent. A gateway's
 * request is served at exactly the head that it specifies, or not at all. Until the replica is ready, only
 * reads of finalized blocks are served.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import type { Answer, AnswerItem } from '#rpc/answer.ts'
import { type Body, readBody } from '#rpc/envelope.ts'
import type { Snapshot } from '#store/snapshot.ts'
import { type BodyParts, type InView, notServedYet, type RequestContext } from './answer-body.ts'
import { type BodyOptions, type BodyRunner, createBodyRunner } from './body-runner.ts'
import { retryLater } from '#replica/rpc/call/answer-call.ts'
import { createServedHeads } from '#replica/rpc/view/answer-heads.ts'
import { finalHeadFor } from './final-reads.ts'
import { inSnapshot } from '#store/store.ts'
import type { Board } from '#store/progress/shared-status.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'

/** How long a request waits for a block that is announced but not served yet. */
export const WAIT_MS_MAX = replicaRpcLimits.blockWaitMaxMs.value
/** How many times a batch may be started, since a reorg that removes its head forces a restart. */
const REORG_RESTARTS_MAX = 5

type Calls = Extract<Body, { kind: 'calls' }>

export interface AnswererOptions extends BodyOptions {
  readonly serve: 'eager' | 'verified'
}

export interface AnswererParts extends Omit<BodyParts, 'served'> {
  /**
   * Registers a one-shot callback for the next change of the shared status or store. Returns its canceller.
   */
  readonly onceMoved: (wake: () => void) => () => void
  /** True once the store is readable. If absent, nothing is served until the replica is ready. */
  readonly isOpen?: () => boolean
}

export interface Answerer {
  /**
   * Handles a JSON-RPC request body. Returns synchronously if there is nothing to wait for.
   *
   * @throws the signal's reason if a long batch is aborted
   */
  answer(body: Uint8Array, request: RequestContext): Answered | Promise<Answered>
  /** Returns the heads to serve from a snapshot, with the feed position that decided them. */
  served(snapshot: Snapshot): HeadContext
  /** Releases the idle store snapshot. Call it before closing the store. */
  rest(): void
}

/** `notHeld` and `overloaded` are returned only to gateways, which then try another replica. */
export type Answered = Answer | { readonly kind: 'notHeld' | 'overloaded' }

const OVERLOADED: Answered = { kind: 'overloaded' }

/** Creates the JSON-RPC handler of one RPC thread. */
export function createAnswerer(options: AnswererOptions, parts: AnswererParts): Answerer {
  const served = createServedHeads(options.serve)
  const runner = createBodyRunner(options, { ...parts, served })
  const { board } = parts
  return {
    served,
    rest: runner.rest,
    answer(bytes, request) {
      const body = readBody(bytes)
      if (body.kind === 'refused') return { batch: false, items: [{ kind: 'answered', json: body.json }] }
      if (!board.isReady()) return answerEarly(body, request, { runner, served, parts })
      const first = runner.run(body, request, request.head === undefined)
      if (!(first instanceof Promise) && first.kind === 'answered') return first.answer
      return answerLater(body, request, { first, runner, parts })
    },
  }
}

/**
 * Serves finalized reads during catch-up. The response reports no head, because the store's head is stale.
 */
function answerEarly(
  body: Calls,
  request: RequestContext,
  {
    runner,
    served,
    parts,
  }: Pick<Answerer, 'served'> & { readonly runner: BodyRunner; readonly parts: AnswererParts },
): Answer | Promise<Answer> {
  const head =
    request.head === undefined && parts.isOpen?.() === true
      ? inSnapshot(parts.store, (snapshot) => finalHeadFor(body, snapshot, served(snapshot).position))
      : undefined
  const refusal = allLater(body, catchingUp(parts.board))
  if (head === undefined) return refusal
  const { signal, minBlock, client } = request
  const pinned = { head, signal, minBlock: minBlock ?? 0, ...(client !== undefined && { client }) }
  return Promise.resolve(runner.run(body, pinned, false)).then((outcome) => {
    if (outcome.kind !== 'answered') return refusal
    const { block: _block, verifiedNumber: _verified, ...answer } = outcome.answer
    const items = answer.items.map((item, i) => {
      // Later pages need the head of the first page, which the next catch-up batch drops.
      if (item.kind === 'streamed') item.stream.cancel()
      // Data that is missing now may still arrive, such as the snapshot's older blocks.
      else if (item.kind !== 'forward') return item
      return refusal.items[i] as AnswerItem
    })
    return { ...answer, items }
  })
}

/** Slow path: handles a batch that needs several time slices or waits for an announced block. */
async function answerLater(
  body: Calls,
  request: RequestContext,
  {
    first,
    runner,
    parts,
  }: {
    readonly first: InView | Promise<InView>
    readonly runner: BodyRunner
    readonly parts: AnswererParts
  },
): Promise<Answered> {
  const { clock } = parts
  const untilMs = clock.nowMs() + WAIT_MS_MAX
  // Waiting helps only if a later head may be used, and a gateway has fixed the head.
  let mayWait = request.head === undefined
  let outcome = await first
  let moved: Promise<void> | undefined
  for (let beginnings = 1; ; ) {
    if (outcome.kind === 'answered') return outcome.answer
    if (outcome.kind === 'busy')
      // A gateway can try other replicas. Retry items would make it query this one again at the next head.
      return request.head === undefined ? allLater(body, 'too many long requests, try again') : OVERLOADED
    const leftMs = untilMs - clock.nowMs()
    if (outcome.kind === 'notHeld') {
      if (request.head !== undefined) return outcome
      if (beginnings++ === REORG_RESTARTS_MAX) return allLater(body, 'chain reorg in progress, try again')
    } else if (!mayWait) return allLater(body, whyNotYet(outcome))
    else if (moved === undefined)
      moved = nextMove(parts, leftMs) // check once more: the head may have changed before we subscribed
    else {
      await moved
      moved = undefined
    }
    mayWait = request.head === undefined && untilMs > clock.nowMs() && !request.signal.aborted
    outcome = await runner.run(body, request, mayWait)
  }
}

function allLater({ batch, items }: Calls, message: string): Answer {
  return {
    batch,
    items: items.map((item) =>
      item.kind === 'call' ? retryLater(item.call, message).item : { kind: 'answered', json: item.json },
    ),
  }
}

function whyNotYet(outcome: Extract<InView, { kind: 'tooLow' | 'switching' }>): string {
  return outcome.kind === 'tooLow'
    ? notServedYet(outcome.number)
    : 'not ready: applying a large reorg, try again'
}

function catchingUp(board: Board): string {
  return `not ready: catching up, at feed position ${board.applied()} of ${board.feedEnd()}`
}

function nextMove({ onceMoved, clock }: AnswererParts, withinMs: number): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>()
  const timer = clock.after(withinMs, () => {
    forget()
    resolve()
  })
  const forget = onceMoved(() => {
    timer.cancel()
    resolve()
  })
  return promise
}
