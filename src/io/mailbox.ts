/**
 * An ordered message channel between the threads of one process. Messages are structured clones. The
 * simulation uses an in-memory queue.
 */
export interface Mailbox<Out, In> {
  /**
   * Sends a message.
   *
   * @param transfer buffers of the message to transfer to the receiver; all others are copied
   */
  post(message: Out, transfer?: readonly ArrayBuffer[]): void
  onMessage(handler: (message: In) => void): void
}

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
