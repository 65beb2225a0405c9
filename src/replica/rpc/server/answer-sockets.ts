/**
 * Serves WebSocket connections on a replica's own port. Subscriptions follow the head that this replica
 * serves.
 */
import type { HeadMove } from '#chain/block/head-move.ts'
import type { AnswerBody } from '#rpc/subscriptions/answer-texts.ts'
import { createChainEvents } from '#rpc/subscriptions/chain-events.ts'
import { createEventMetrics } from '#rpc/subscriptions/metrics.ts'
import type { SocketParts } from '#rpc/subscriptions/socket/socket-session.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import type { ClientKey } from '#lib/fairness/room.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Meter } from '#io/meter.ts'
import type { Random } from '#io/random.ts'
import type { Scope } from '#lib/scope.ts'
import type { Answerer } from '#replica/rpc/batch/answerer.ts'
import type { Answer } from '#rpc/answer.ts'
import { CODE } from '#rpc/errors.ts'
import type { RpcGate } from '#rpc/gate.ts'
import type { Store } from '#store/store.ts'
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
  /** Notifies subscriptions that the served head may have changed. */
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
