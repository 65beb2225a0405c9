/**
 * Serves WebSocket connections on a replica's own port. Subscriptions follow the head that this replica
 * serves.
 */
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import type { BodyHandler } from '#ethereum/rpc/server/response-texts.ts'
import { createChainEvents } from '#ethereum/rpc/subscriptions/chain-events.ts'
import { createEventMetrics } from '#ethereum/rpc/subscriptions/metrics.ts'
import type { SocketDeps } from '#ethereum/rpc/subscriptions/socket/socket-session.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import type { Random } from '#base/io/random.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { RpcHandler } from '#replica/rpc/batch/rpc-handler.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import type { RpcGate } from '#ethereum/rpc/server/gate.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'
import { responseTexts } from './http-handler.ts'

export interface WebSocketHandlerDeps {
  readonly rpcHandler: RpcHandler
  readonly gate: RpcGate
  readonly sharedStatus: Pick<SharedStatus, 'hasSuspectState'>
  /** Returns the deadline of a request that has already waited this long for admission. */
  readonly deadlineOf: (waitedMs?: number) => number
  readonly budget?: MemoryBudget
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly meter: Meter
}

export interface WebSocketHandler {
  readonly deps: SocketDeps
  /** Notifies subscriptions that the served head may have changed. */
  onHeadChange(store: Pick<Store, 'view'>, moves: readonly HeadMove[]): void
}

export function createWebSocketHandler(
  { rpcHandler, gate, sharedStatus, deadlineOf, budget, clock, random, log, meter }: WebSocketHandlerDeps,
  scope: Scope,
): WebSocketHandler {
  const metrics = createEventMetrics(meter)

  /**
   * Serves one request body. Resolves to undefined if the handler throws, or returns a refusal (a result with
   * a `kind`) instead of a response.
   */
  const request = async (
    body: Uint8Array,
    signal: AbortSignal,
    callerKey?: CallerKey,
    waitedMs?: number,
  ): Promise<RpcResponse | undefined> => {
    try {
      const response = await rpcHandler.handle(body, { signal, callerKey, untilMs: deadlineOf(waitedMs) })
      return 'kind' in response ? undefined : response
    } catch (error) {
      if (!signal.aborted) log.error('a request failed', { error: messageOf(error), code: faultCode(error) })
      return undefined
    }
  }

  const response: BodyHandler = async (body, { signal, callerKey, waitedMs }) => {
    const responded = await request(body, signal, callerKey, waitedMs)
    if (responded === undefined) return { error: { code: CODE.internal, message: 'internal error' } }
    return { batch: responded.batch, jsons: responseTexts(responded), free: responded.free }
  }

  const events = createChainEvents(
    {
      request: (body, signal, callerKey) => request(body, signal, callerKey),
      isStateSuspect: () => sharedStatus.hasSuspectState(),
      budget,
      clock,
      log,
      metrics,
    },
    scope,
  )

  return {
    deps: {
      handle: response,
      settings: rpcHandler.settings,
      events,
      gate,
      budget,
      clock,
      random,
      log,
      metrics,
    },
    onHeadChange(store, moves) {
      for (const move of moves) events.addMove(move)

      const storeView = store.view()
      try {
        events.served(rpcHandler.served(storeView))
      } finally {
        storeView.release()
      }
    },
  }
}
