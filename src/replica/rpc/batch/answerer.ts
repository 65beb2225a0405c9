/**
 * Answers JSON-RPC bodies from the store, for HTTP and for the gateway's link. A call waits a limited time
 * for a block that is announced but not served yet. A call that only an execution client can answer is marked
 * for forwarding. Unknown data is never reported as absent. A gateway's body is answered at exactly the head
 * that it names, or not at all. Until the replica is ready, only reads of final blocks are answered.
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

/** How long a body waits for a block that is announced and not served yet. */
export const WAIT_MS_MAX = replicaRpcLimits.blockWaitMaxMs.value
/** How often a body may restart because a reorg removed its head while it ran. */
const REORG_RESTARTS_MAX = 5

type Calls = Extract<Body, { kind: 'calls' }>

export interface AnswererOptions extends BodyOptions {
  readonly serve: 'eager' | 'verified'
}

export interface AnswererParts extends Omit<BodyParts, 'served'> {
  /** Calls back once at the next change of board or store, unless the returned function is called before. */
  readonly onceMoved: (wake: () => void) => () => void
  /** True once the store can be read. Without it, nothing is answered until the replica is ready. */
  readonly isOpen?: () => boolean
}

export interface Answerer {
  /** Synchronous if there is nothing to wait for. @throws the signal's reason if a long body is aborted */
  answer(body: Uint8Array, request: RequestContext): Answered | Promise<Answered>
  /** The heads that a snapshot may serve, with the position that decided them. */
  served(snapshot: Snapshot): HeadContext
  /** Releases the store while idle. Call it before closing the store. */
  rest(): void
}

/** `notHeld` and `overloaded` are for gateways, which name a head and ask another replica. */
export type Answered = Answer | { readonly kind: 'notHeld' | 'overloaded' }

const OVERLOADED: Answered = { kind: 'overloaded' }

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

/** While the replica catches up. The answer names no head, because the store's head is stale. */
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
      // Later pages need the head of the first one, and the next batch of the catch-up drops that head.
      if (item.kind === 'streamed') item.stream.cancel()
      // The store may still get what it lacks now, such as the snapshot's older blocks.
      else if (item.kind !== 'forward') return item
      return refusal.items[i] as AnswerItem
    })
    return { ...answer, items }
  })
}

/** Answers a body that takes more than one turn, or waits for an announced block. */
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
  // Only a later head helps, and a gateway has named its own.
  let mayWait = request.head === undefined
  let outcome = await first
  let moved: Promise<void> | undefined
  for (let beginnings = 1; ; ) {
    if (outcome.kind === 'answered') return outcome.answer
    if (outcome.kind === 'busy')
      // A gateway can ask other replicas. Retry items would make it ask this one again at the next head.
      return request.head === undefined ? allLater(body, 'too many long requests, try again') : OVERLOADED
    const leftMs = untilMs - clock.nowMs()
    if (outcome.kind === 'notHeld') {
      if (request.head !== undefined) return outcome
      if (beginnings++ === REORG_RESTARTS_MAX)
        return allLater(body, 'the chain is being reorganised, try again')
    } else if (!mayWait) return allLater(body, whyNotYet(outcome))
    else if (moved === undefined)
      moved = nextMove(parts, leftMs) // and look again: it may have moved before we asked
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
    : 'not ready: a large reorganisation is being applied, try again'
}

function catchingUp(board: Board): string {
  return `not ready: catching up, position ${board.applied()} of ${board.feedEnd()} of the feed`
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
