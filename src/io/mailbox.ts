/** Ordered messages between the threads of one process, as structured clones. The simulation uses a queue. */
export interface Mailbox<Out, In> {
  /** @param handedOver buffers of the message to transfer to the receiver; all others are copied */
  post(message: Out, handedOver?: readonly ArrayBuffer[]): void
  onMessage(handler: (message: In) => void): void
}

/** Two ends of one queue. Each message arrives in order and in its own turn, as from another thread. */
export function mailboxPair<A, B>(): [Mailbox<A, B>, Mailbox<B, A>] {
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
