/** A mailbox between two parts of a test on one thread. */
import type { Mailbox } from '#io/mailbox.ts'

/** Creates the two ends of a mailbox that delivers each message in a separate microtask. */
export function mailboxPair<A, B>(): [Mailbox<A, B>, Mailbox<B, A>] {
  let left: (message: B) => void = () => {}
  let right: (message: A) => void = () => {}
  return [
    { post: (message) => queueMicrotask(() => right(message)), onMessage: (take) => void (left = take) },
    { post: (message) => queueMicrotask(() => left(message)), onMessage: (take) => void (right = take) },
  ]
}
