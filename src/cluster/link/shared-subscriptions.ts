/**
 * Subscriptions that only a node offers, such as `newFlashblocks`, on their way from that node through a
 * master to a gateway. The master and the gateway each share one subscription among all readers with equal
 * parameters.
 *
 * A node cannot replay notifications, so a subscription is never resumed: it has no gaps, or else it ends.
 */
import type { RpcError } from '#ethereum/rpc/server/errors.ts'

export interface SubscriptionReader {
  /** Called before the first notification, once the node has accepted the subscription. */
  onStarted(): void
  /** Called for each notification. `result` is JSON, and must not be modified. */
  onNotification(result: Uint8Array): void
  /** Called if the subscription was refused, or would miss a notification. No further calls follow. */
  onEnded(error: RpcError): void
}

/**
 * Opens a subscription, and returns the function that closes it. It calls neither `onNotification` nor
 * `onEnded` before it has returned.
 *
 * @param params the parameters of `eth_subscribe` as JSON
 */
export type Subscribe<Reader = SubscriptionReader> = (params: string, reader: Reader) => () => void

/** A reader of a shared subscription. Its notifications go through `deliver`, so it needs no `onNotification`. */
type SharingReader = Omit<SubscriptionReader, 'onNotification'>

/** One open subscription, and the readers that share it. */
interface Group<Reader> {
  readonly readers: Set<Reader>
  isStarted: boolean
  readonly close: () => void
}

/**
 * Returns a `Subscribe` that calls `open` once for all readers with equal parameters. A reader that joins a running
 * subscription has its `onStarted` called at once.
 */
export function shareSubscriptions<Reader extends SharingReader>(
  open: Subscribe,
  deliver: (readers: ReadonlySet<Reader>, result: Uint8Array, params: string) => void,
): Subscribe<Reader> {
  const groups = new Map<string, Group<Reader>>()

  const start = (params: string): Group<Reader> => {
    const readers = new Set<Reader>()
    const close = open(params, {
      onStarted() {
        group.isStarted = true
        for (const reader of [...readers]) reader.onStarted()
      },
      onNotification: (result) => deliver(readers, result, params),
      onEnded(error) {
        groups.delete(params)
        const ended = [...readers]
        readers.clear()
        for (const reader of ended) reader.onEnded(error)
      },
    })

    const group = { readers, close, isStarted: false }
    groups.set(params, group)
    return group
  }

  return (params, reader) => {
    const { readers, isStarted, close } = groups.get(params) ?? start(params)
    readers.add(reader)
    if (isStarted) reader.onStarted()

    // Close the shared subscription when its last reader leaves.
    return () => {
      if (!readers.delete(reader) || readers.size > 0) return
      groups.delete(params)
      close()
    }
  }
}
