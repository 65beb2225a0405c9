/**
 * Admission control: limits the number of requests in flight, the number of queued requests, and the bytes of
 * their large bodies. A request over a limit is rejected. Half of the slots are open to any request, so a
 * lightly loaded gateway does no per-caller accounting. The other half and the queue use a fair-share quota
 * per caller, and queued callers are served round-robin.
 */
import { RoundRobinQueue } from '#lib/fairness/round-robin-queue.ts'
import type { CallerKey } from '#lib/fairness/caller-key.ts'
import { FairShareQuota } from '#lib/fairness/fair-share-quota.ts'
import { TransientMap } from '#lib/transient-map.ts'
import type { Caller } from '#link/requests.ts'
import type { Clock } from '#io/clock.ts'
import { largeBytes } from '#rpc/gate.ts'

/**
 * Byte budget for the large bodies of all admitted requests. It is needed here because the gate stops
 * counting a body when its caller disconnects.
 */
export const BODY_BYTES_MAX = 64 * 1024 * 1024

export interface Admission {
  /**
   * Acquires a slot, waiting in the queue if necessary. Returns false if there is no capacity, or if the
   * caller disconnects or the request times out first.
   */
  acquire(request: AdmissionRequest): boolean | Promise<boolean>
  /** Releases a slot. Call it once for each admitted request. */
  release(request: AdmissionRequest): void
  inFlight(): number
  queued(): number
}

export interface AdmissionRequest {
  readonly bodyBytes: number
  readonly untilMs: number
  readonly caller: Caller
}

interface QueuedRequest {
  readonly request: AdmissionRequest
  readonly resolve: (hasEntered: boolean) => void
}

export function createAdmission(
  limits: { readonly inFlightMax: number; readonly queuedMax: number },
  clock: Clock,
): Admission {
  const openMax = Math.floor(limits.inFlightMax / 2)
  const shares = new FairShareQuota(limits.inFlightMax - openMax)
  const queueShares = new FairShareQuota(limits.queuedMax)
  const queue = new RoundRobinQueue<QueuedRequest>()
  /** The requests that hold a slot of `shares`. */
  const sharing = new TransientMap<AdmissionRequest, true>()
  const hasShare = (client: CallerKey): boolean => shares.admits(client)
  let open = 0
  let bytes = 0

  const share = (request: AdmissionRequest): void => {
    shares.acquire(request.caller.client)
    sharing.set(request, true)
  }

  const endWait = ({ request, resolve }: QueuedRequest, hasEntered: boolean): void => {
    queueShares.release(request.caller.client)
    if (!hasEntered) bytes -= largeBytes(request.bodyBytes)
    resolve(hasEntered)
  }

  const release = (request: AdmissionRequest): void => {
    bytes -= largeBytes(request.bodyBytes)
    const isShared = sharing.size > 0 && sharing.has(request)
    if (isShared) {
      sharing.delete(request)
      shares.release(request.caller.client)
    } else open--
    const next = queue.size === 0 ? undefined : queue.take(isShared ? hasShare : undefined)
    if (next === undefined) return
    if (isShared) share(next.request)
    else open++
    endWait(next, true)
  }

  /** Queues a request. Resolves to true when it is admitted, and to false if it is aborted or times out. */
  const waitInQueue = async (request: AdmissionRequest): Promise<boolean> => {
    const { signal, client } = request.caller
    const { promise, resolve } = Promise.withResolvers<boolean>()
    const waiting = { request, resolve }
    const stop = (): void => {
      if (queue.delete(client, waiting)) endWait(waiting, false)
    }
    queueShares.acquire(client)
    queue.add(client, waiting)
    const timer = clock.after(request.untilMs - clock.nowMs(), stop)
    signal.addEventListener('abort', stop)
    if (signal.aborted) stop()
    try {
      return await promise
    } finally {
      timer.cancel()
      signal.removeEventListener('abort', stop)
    }
  }

  return {
    inFlight: () => open + sharing.size,
    queued: () => queue.size,
    release,
    acquire(request) {
      const more = largeBytes(request.bodyBytes)
      if (bytes + more > BODY_BYTES_MAX) return false
      const { client } = request.caller
      const mustWait = open >= openMax && !hasShare(client)
      if (mustWait && !queueShares.admits(client)) return false
      bytes += more
      if (mustWait) return waitInQueue(request)
      if (open < openMax) open++
      else share(request)
      return true
    },
  }
}
