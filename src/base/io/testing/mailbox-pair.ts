/** Mailboxes for tests that run both ends in one thread. */
import type { Mailbox } from '#base/io/mailbox.ts'

/**
 * Creates two connected mailboxes in one thread. Messages are delivered asynchronously and in order, as if
 * they came from another thread.
 */
export function mailboxPair<A, B = A>(): [Mailbox<A, B>, Mailbox<B, A>] {
  let toFirst = (_message: B): void => {}
  let toSecond = (_message: A): void => {}
  return [
    {
      post: (message) => void Promise.resolve().then(() => toSecond(message)),
      onMessage: (handler) => {
        toFirst = handler
      },
    },
    {
      post: (message) => void Promise.resolve().then(() => toFirst(message)),
      onMessage: (handler) => {
        toSecond = handler
      },
    },
  ]
}
