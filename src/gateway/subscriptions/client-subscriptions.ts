/**
 * Relays the subscriptions that only a node has (cluster/link/shared-subscriptions.ts). Each runs at the
 * first master whose node accepts it, and has one *reader* for each caller that has subscribed with the same
 * parameters. If that master or its node goes away, the callers' connections are closed, as the node's own
 * would be, because another node could not continue at the same notification.
 *
 * The subscribers of `pendingLogs` share one subscription even if their filters differ (pending-logs.ts).
 */
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import { Quota } from '#base/lib/fairness/quota.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { Link } from '#cluster/link/client.ts'
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import { shareSubscriptions, type SubscriptionReader } from '#cluster/link/shared-subscriptions.ts'
import { failed, type RpcError, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { retryError, retryFailure } from '#ethereum/rpc/server/retry-reasons.ts'
import { Broadcast, type OwnerQueue } from '#ethereum/rpc/subscriptions/broadcast.ts'
import type { ClientSubscriptions, PendingReader } from '#ethereum/rpc/subscriptions/pending-events.ts'
import { wellFormed } from '#gateway/forward/master-request.ts'
import type { MasterSelector } from '#gateway/forward/master-selector.ts'
import { isForwardedSubscription } from '#gateway/calls/policy.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { Coverage } from '#gateway/routing/coverage.ts'
import type { Forwarder } from '#gateway/forward/forward.ts'
import { ALL_PENDING_LOGS, pendingLogCriteria, PendingLogFilters } from './pending-logs.ts'

const PARAMS_BYTES_MAX = gatewayLimits.clientSubscriptionBytesMax.value
const OUTAGE_MS_MAX = gatewayLimits.outageWaitMaxMs.value
const CHECK_INTERVAL_MS = 500
const OWN_LIMIT = 'this caller has too many different subscriptions at the node: unsubscribe from some'

interface Deps {
  readonly masters: Pick<
    MasterSelector,
    'atHead' | 'count' | 'current' | 'ordered' | 'noteMethod' | 'isMethodDeparted'
  >
  readonly forward: Pick<Forwarder, 'toAllNodes'>
  readonly coverage: Pick<Coverage, 'masterError'>
  readonly forwardLists: ForwardLists
  readonly budget?: MemoryBudget | undefined
  readonly clock: Clock
}

interface Reader extends Omit<SubscriptionReader, 'onNotification'> {
  readonly consumer: PendingReader
  /** The queue of the reader's notifications. Undefined once the reader is closed. */
  queue: OwnerQueue<Reader, undefined> | undefined
}

/** Creates the relay. Callers that subscribe with the same parameters share one subscription at the node. */
export function createClientSubscriptions(deps: Deps): ClientSubscriptions {
  const broadcast = new Broadcast<Reader, undefined>(
    deps.clock,
    {
      queueOf: ({ queue }) => queue,
      deliver: ({ consumer }, result) => consumer.notify(result),
      onOverflow: ({ consumer }) => consumer.onLost('slow'),
    },
    deps.budget,
  )

  const logFilters = new PendingLogFilters<Reader>()
  const deliver = (readers: ReadonlySet<Reader>, result: Uint8Array, params: string): void => {
    const matching = params === ALL_PENDING_LOGS ? logFilters.readersOf(result) : [...readers]
    if (matching === undefined) {
      // End all these subscriptions, because the notification is not a log and so cannot be matched with
      // their filters.
      for (const { consumer } of [...readers]) consumer.onLost('unreadable')
      return
    }

    // Skip the readers of an earlier subscription, whose filters remain until their connections have closed.
    const current = matching.filter((reader) => readers.has(reader))
    broadcast.publish(current, [{ result, at: undefined }])
  }
  const subscribe = shareSubscriptions((params, reader) => subscribeAtMaster(params, reader, deps), deliver)

  const quota = new Quota<PendingReader['callerKey']>(gatewayLimits.clientSubscriptionsMax.value)
  /**
   * For each distinct subscription, its number of readers, and the caller whose share of
   * `clientSubscriptionsMax` it uses.
   */
  const usage = new Map<string, { readers: number; readonly callerKey: PendingReader['callerKey'] }>()

  return {
    has: (name, keyLists = {}) =>
      deps.masters.count() > 0 && isForwardedSubscription(name, [deps.forwardLists, keyLists]),
    open(given, consumer) {
      const text = wellFormed(JSON.stringify(given))
      const criteria = pendingLogCriteria(given)
      const params = criteria === undefined ? text : ALL_PENDING_LOGS

      // Reject large parameters, because a node may close its connection for a large message, which would end
      // everybody's subscriptions.
      if (params.length > PARAMS_BYTES_MAX)
        throw failed('invalidParams', `the parameters of this subscription exceed ${PARAMS_BYTES_MAX} bytes`)

      // Only the first reader of a subscription counts towards the quota.
      if (!usage.has(params)) {
        const refusal = quota.refusalOf(consumer.callerKey, 1)
        if (refusal === 'full') throw retryFailure('subscription_limit')
        if (refusal === 'own') throw failed('server', OWN_LIMIT)
        quota.add(consumer.callerKey, 1)
      }
      const used = usage.get(params) ?? { readers: 0, callerKey: consumer.callerKey }
      usage.set(params, used)
      used.readers++

      const { promise: started, resolve, reject } = Promise.withResolvers<void>()
      let isStarted = false
      const reader: Reader = {
        consumer,
        queue: broadcast.queueOf(consumer.owner ?? consumer),
        onStarted() {
          isStarted = true
          resolve()
        },
        onEnded(error) {
          if (isStarted) consumer.onLost('unreadable')
          else reject(new RpcFailure(error))
        },
      }

      const removeFilter = criteria && logFilters.add(reader, criteria)
      const close = subscribe(params, reader)

      const stop = (): void => {
        reader.queue = undefined
        removeFilter?.()
        close()
        resolve()

        used.readers--
        if (used.readers === 0 && usage.delete(params)) quota.add(used.callerKey, -1)
      }
      return { started, stop }
    },
  }
}

/**
 * Subscribes at one master after another until a node accepts. The subscription ends if that node then stays
 * unavailable.
 *
 * @returns the function that unsubscribes
 */
function subscribeAtMaster(
  params: string,
  reader: SubscriptionReader,
  { masters, forward, coverage, clock }: Deps,
): () => void {
  const method = `eth_subscribe ${JSON.parse(params)[0]}`
  const closed = new AbortController()
  let unsubscribe: (() => void) | undefined
  let timer: Timer | undefined
  const stop = (): void => {
    timer?.cancel()
    unsubscribe?.()
  }

  /**
   * Lists the masters at which a subscription may stay. A node that is behind counts only if all are, because
   * it sends nothing new.
   */
  const usable = (): readonly Link[] => {
    const current = masters.current()
    return current.length > 0 ? current : masters.ordered()
  }

  /**
   * Subscribes at the first of these masters. If all refuse, it reports `refusal`, the error of the first, unless
   * only a node that is expected back offers this kind of subscription.
   */
  const attempt = ([link, ...others]: readonly Link[], refusal?: RpcError): void => {
    if (link === undefined) {
      const isFinal = refusal !== undefined && !masters.isMethodDeparted(method)
      return reader.onEnded(isFinal ? refusal : coverage.masterError())
    }

    let isStarted = false
    const onEnded = (error: RpcError): void => {
      stop()
      if (isStarted) reader.onEnded(error)
      else attempt(others, refusal ?? error)
    }

    // End the subscription if this master has not been usable for too long.
    const check = (availableMs: number): void => {
      if (clock.nowMs() - availableMs >= OUTAGE_MS_MAX) return onEnded(retryError('client_unavailable'))
      timer = clock.after(CHECK_INTERVAL_MS, () =>
        check(usable().includes(link) ? clock.nowMs() : availableMs),
      )
    }
    check(clock.nowMs())

    const onStarted = (): void => {
      isStarted = true
      masters.noteMethod(link, method, 'offered')
      reader.onStarted()
    }
    unsubscribe = link.subscribe(params, { onStarted, onEnded, onNotification: reader.onNotification })
  }

  // Wait briefly until some node is available. The callback sends nothing, and only ends that wait.
  const limits = { untilMs: clock.nowMs() + CHECK_INTERVAL_MS, caller: closed }
  void forward
    .toAllNodes(async () => ({ kind: 'answer' }), limits)
    .then(() => {
      // Try the node that serves reads of `pending` first, so that those reads agree with the notifications.
      if (!closed.signal.aborted) attempt([...new Set([...masters.atHead(), ...masters.ordered()])])
    })

  return () => {
    closed.abort()
    stop()
  }
}
