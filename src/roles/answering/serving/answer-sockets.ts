/** WebSockets at a replica's own port. Their events follow the head that this replica serves. */
import type { HeadMove } from '#chain/block/head-move.ts'
import type { AnswerBody } from '#events/answer-texts.ts'
import { createChainEvents } from '#events/chain-events.ts'
import { createEventMetrics } from '#events/metrics.ts'
import type { SocketParts } from '#events/socket/socket-session.ts'
import { faultCode, messageOf } from '#kernel/fault.ts'
import type { ClientKey } from '#kernel/client/room.ts'
import type { Clock } from '#ports/clock.ts'
import type { Logger } from '#ports/logger.ts'
import type { Meter } from '#ports/meter/meter.ts'
import type { Random } from '#ports/random.ts'
import type { Scope } from '#ports/scope.ts'
import type { Answerer } from '#roles/answering/answer/answerer.ts'
import type { Answer } from '#rpc/answer.ts'
import { CODE } from '#rpc/errors.ts'
import type { RpcGate } from '#rpc/gate.ts'
import type { Store } from '#state/store.ts'
import { textsIn } from './answer-http.ts'

export interface AnswerSocketsParts {
  readonly answerer: Answerer
  readonly gate: RpcGate
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly meter: Meter
}

export interface AnswerSockets {
  readonly parts: SocketParts
  /** The store may serve another head than before. */
  moved(store: Pick<Store, 'snapshot'>, moves: readonly HeadMove[]): void
}

export function createAnswerSockets(
  { answerer, gate, clock, random, log, meter }: AnswerSocketsParts,
  scope: Scope,
): AnswerSockets {
  const metrics = createEventMetrics(meter)
  const ask = async (
    body: Uint8Array,
    signal: AbortSignal,
    client?: ClientKey,
  ): Promise<Answer | undefined> => {
    try {
      const answer = await answerer.answer(body, { signal, client })
      return 'kind' in answer ? undefined : answer
    } catch (thrown) {
      if (!signal.aborted)
        log.error('a request failed', { error: messageOf(thrown), code: faultCode(thrown) })
      return undefined
    }
  }
  const answer: AnswerBody = async (body, { signal, client }) => {
    const answered = await ask(body, signal, client)
    if (answered === undefined) return { error: { code: CODE.internal, message: 'internal error' } }
    return { jsons: textsIn(answered), free: answered.free }
  }
  const events = createChainEvents({ ask, clock, log, metrics }, scope)
  return {
    parts: { answer, events, gate, clock, random, log, metrics },
    moved(store, moves) {
      for (const move of moves) events.learn(move)
      const snapshot = store.snapshot()
      try {
        events.served(answerer.served(snapshot))
      } finally {
        snapshot.release()
      }
    },
  }
}
