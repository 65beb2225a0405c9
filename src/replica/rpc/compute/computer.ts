/**
 * A compute worker: runs the heavy calls that RPC threads offload, one at a time. Each call runs at the head
 * of its request, with the full gas and time limits. The worker has no socket, and runs at a lower priority
 * than the threads that do.
 */
import type { ChainConfig } from '#chain/fork/rules.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Mailbox } from '#io/mailbox.ts'
import type { Meter } from '#io/meter.ts'
import type { Store } from '#store/store.ts'
import { storedConfig } from '#store/stored-config.ts'
import { type CallOptions, runCall } from '#replica/rpc/call/answer-call.ts'
import {
  type AnswerContext,
  HeadGone,
  NotHereYet,
  TimeOver,
  TooHeavy,
} from '#replica/rpc/view/answer-context.ts'
import { declareAnswerMetrics } from '#replica/rpc/call/answer-metrics.ts'
import type { Board } from '#store/progress/shared-status.ts'
import type { Methods } from '#replica/rpc/call/handler.ts'
import {
  buffersOf,
  type Cancelled,
  type ComputeNews,
  type ComputeOrder,
  withLongBytes,
} from './compute-messages.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { bindRenewed } from '#replica/rpc/view/renewed-snapshot.ts'
import { assert } from '#lib/assert.ts'
import { emptiedWhenStale } from '#replica/rpc/view/frame-trust.ts'

/** Size of a compute thread's LRU cache of per-block results. The fees of 1,024 blocks take 5 MB. */
const RESULT_CACHE_BYTES = 16_000_000
/**
 * A heavy call yields the CPU after each time slice of this length. Low priority alone is not enough: Linux
 * may leave a running thread on its core until the next tick, up to 4 ms, and a light read must be scheduled
 * four times.
 */
const TURN_MS = 0.5

export interface ComputerParts {
  /** Called on the first job. Jobs arrive only once the store exists. */
  readonly openStore: () => Store
  readonly board: Board
  /** See `RpcServiceDeps`. */
  readonly config: ChainConfig | undefined
  /** See `RpcContext`. */
  readonly missed?: AnswerContext['missed']
  readonly spools?: AnswerContext['spools']
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
  readonly cancelled: Cancelled
  readonly queue: Mailbox<ComputeNews, ComputeOrder>
  /** Briefly yields the CPU to other threads. */
  readonly giveWay?: () => void
  /** Overrides the handlers of the method table. */
  readonly methods?: Methods
}

/**
 * Starts processing jobs from the compute queue on the current thread. Each job runs synchronously, and its
 * outcome is posted back to the queue.
 */
export function startComputer(options: CallOptions, parts: ComputerParts): void {
  const { board, clock, cancelled, log, queue } = parts
  const config = storedConfig(parts.config, () => store, board)
  const methods = parts.methods ?? createMethods(options.clientVersion)
  const metrics = declareAnswerMetrics(parts.meter)
  const cacheAt = emptiedWhenStale(createResultCache(RESULT_CACHE_BYTES, parts.meter), board)
  const gasMax = BigInt(options.callGasMax)
  const timeMaxMs = options.callTimeMaxMs
  let store: Store | undefined

  const run = ({ job, call, head, client, supplied }: ComputeOrder): void => {
    const post = (outcome: ComputeNews['outcome'], handedOver?: readonly ArrayBuffer[]): void =>
      queue.post({ job, outcome }, handedOver)
    store ??= parts.openStore()
    const startMs = clock.nowMs()
    const untilMs = startMs + timeMaxMs
    let turnEndsMs = startMs + TURN_MS
    const view = bindRenewed(store, head.head, clock)
    try {
      const context: AnswerContext = {
        ...{ snapshot: view.snapshot, head, announcedNumber: board.announcedNumber(), config },
        ...{ cache: cacheAt(view.snapshot), gasMax, timeMaxMs, supplied, missed: parts.missed },
        ...{ paging: call.notification ? undefined : call.paging, spools: parts.spools, client },
        nowMs: clock.nowMs,
        pace() {
          const nowMs = clock.nowMs()
          if (nowMs > untilMs || cancelled.is(job)) throw new TimeOver()
          if (nowMs > turnEndsMs) {
            parts.giveWay?.()
            turnEndsMs = clock.nowMs() + TURN_MS
          }
          view.pace()
        },
      }
      const ran = runCall(call, context, methods, log)
      assert(!(ran instanceof TooHeavy), 'a call on a compute worker is never offloaded again')
      if (ran instanceof NotHereYet) return post({ kind: 'tooLow', number: ran.number })
      // A call that started on an RPC thread found its state there, so that state was pruned in the meantime.
      const hasState = !view.snapshot.hasHoles
      if (hasState && ran.isBelowHorizon && methods.get(call.method)?.lane !== 'compute')
        throw new HeadGone(head.head)
      if (ran.need !== undefined)
        return queue.post({ job, outcome: { kind: 'answered', item: ran.item }, need: ran.need })
      metrics.count(call.method, (clock.nowMs() - startMs) / 1_000, ran.errorCode)
      const item = withLongBytes(ran.item)
      const outcome = {
        kind: 'answered',
        item,
        ...(ran.next && { next: ran.next }),
        ...(ran.spool && { spool: ran.spool }),
      } as const
      post(outcome, ran.isOwn || item !== ran.item ? buffersOf(outcome) : undefined)
    } finally {
      view.release()
    }
  }
  queue.onMessage((order) => {
    try {
      run(order)
    } catch (thrown) {
      if (!(thrown instanceof HeadGone)) throw thrown
      queue.post({ job: order.job, outcome: { kind: 'notHeld' } })
    }
  })
}
