/**
 * Simulated message port between two threads of one process. Messages arrive in order after a short delay,
 * each in its own turn.
 */
import type { Mailbox } from '#io/mailbox.ts'
import type { Life } from '#sim/world/life.ts'

const HOP_MS_MAX = 0.2

export function mailboxPair<A, B>(life: Life): [Mailbox<A, B>, Mailbox<B, A>] {
  const first = createBox<B>(life)
  const second = createBox<A>(life)
  return [
    { post: second.put, onMessage: first.onMessage },
    { post: first.put, onMessage: second.onMessage },
  ]
}

function createBox<T>(life: Life) {
  const random = life.random.child('mailbox')
  const waiting: T[] = []
  let take: ((message: T) => void) | undefined
  let lastDelayed = 0
  return {
    put(message: T): void {
      const delay = random.unit() * HOP_MS_MAX
      lastDelayed++
      waiting.push(message)
      // Whichever timer fires first delivers the oldest message, so the delays never change the order.
      life.after(delay, () => {
        lastDelayed--
        deliver()
      })
    },
    onMessage(handler: (message: T) => void): void {
      take = handler
      while (waiting.length > lastDelayed) deliver()
    },
  }
  function deliver(): void {
    if (take === undefined) return
    const message = waiting.shift()
    if (message !== undefined) take(message)
  }
}
