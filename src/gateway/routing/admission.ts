/**
 * Admission control: limits the number of requests in flight, the number of queued requests, and the bytes of
 * their large bodies. A request over a limit is rejected. Half of the slots are open to any request, so a
 * lightly loaded gateway does no per-caller accounting. The other half and the queue use a fair-share quota
 * per caller, and queued callers are served round-robin.
 */
import { ClientQueue } from '#lib/fairness/client-queue.ts'
import { type ClientKey, Room } from '#lib/fairness/room.ts'
import { TransientMap } from '#lib/transient-map.ts'
import type { Asker } from '#link/requests.ts'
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
  enter(request: Admitted): boolean | Promise<boolean>
  /** Releases a slot. Call it once for each admitted request. */
  leave(request: Admitted): void
  inFlight(): number
  queued(): number
}

export interface Admitted {
  readonly bodyBytes: number
  readonly untilMs: number
  readonly asker: Asker
}

interface Waiting {
  readonly request: Admitted
  readonly resolve: (hasEntered: boolean) => void
}

export function createAdmission(
  limits: { readonly inFlightMax: number; readonly queuedMax: number },
  clock: Clock,
): Admission {
  const openMax = Math.floor(limits.inFlightMax / 2)
  const shares = new Room(limits.inFlightMax - openMax)
  const queueShares = new Room(limits.queuedMax)
  const queue = new ClientQueue<Waiting>()
  /** The requests that hold a slot of `shares`. */
  const sharing = new TransientMap<Admitted, true>()
  const hasShare = (client: ClientKey): boolean => shares.admits(client)
  let open = 0
  let bytes = 0

  const share = (request: Admitted): void => {
    shares.enter(request.asker.client)
    sharing.set(request, true)
  }

  const endWait = ({ request, resolve }: Waiting, hasEntered: boolean): void => {
    queueShares.leave(request.asker.client)
    if (!hasEntered) bytes -= largeBytes(request.bodyBytes)
    resolve(hasEntered)
  }

  const leave = (request: Admitted): void => {
    bytes -= largeBytes(request.bodyBytes)
    const isShared = sharing.size > 0 && sharing.has(request)
    if (isShared) {
      sharing.delete(request)
      shares.leave(request.asker.client)
    } else open--
    const next = queue.size === 0 ? undefined : queue.take(isShared ? hasShare : undefined)
    if (next === undefined) return
    if (isShared) share(next.request)
    else open++
    endWait(next, true)
  }

  /** Queues a request. Resolves to true when it is admitted, and to false if it is aborted or times out. */
  const turn = async (request: Admitted): Promise<boolean> => {
    const { signal, client } = request.asker
    const { promise, resolve } = Promise.withResolvers<boolean>()
    const waiting = { request, resolve }
    const stop = (): void => {
      if (queue.delete(client, waiting)) endWait(waiting, false)
    }
    queueShares.enter(client)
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
    leave,
    enter(request) {
      const more = largeBytes(request.bodyBytes)
      if (bytes + more > BODY_BYTES_MAX) return false
      const { client } = request.asker
      const mustWait = open >= openMax && !hasShare(client)
      if (mustWait && !queueShares.admits(client)) return false
      bytes += more
      if (mustWait) return turn(request)
      if (open < openMax) open++
      else share(request)
      return true
    },
  }
}
