/**
 * Simulated message port between two threads of one process. Messages arrive in order after a short delay,
 * each in its own turn.
 */
import type { Mailbox } from '#base/io/mailbox.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'

const HOP_MS_MAX = 0.2

export function mailboxPair<A, B = A>(incarnation: Incarnation): [Mailbox<A, B>, Mailbox<B, A>] {
  const first = createBox<B>(incarnation)
  const second = createBox<A>(incarnation)
  return [
    { post: second.put, onMessage: first.onMessage },
    { post: first.put, onMessage: second.onMessage },
  ]
}

function createBox<T>(incarnation: Incarnation) {
  const random = incarnation.random.child('mailbox')
  const queue: T[] = []
  let receiver: ((message: T) => void) | undefined
  let delayedCount = 0
  return {
    put(message: T): void {
      const delay = random.unit() * HOP_MS_MAX
      delayedCount++
      queue.push(message)
      // Whichever timer fires first delivers the oldest message, so the delays never change the order.
      incarnation.after(delay, () => {
        delayedCount--
        deliver()
      })
    },
    onMessage(handler: (message: T) => void): void {
      receiver = handler
      while (queue.length > delayedCount) deliver()
    },
  }
  function deliver(): void {
    if (receiver === undefined) return
    const message = queue.shift()
    if (message !== undefined) receiver(message)
  }
}
