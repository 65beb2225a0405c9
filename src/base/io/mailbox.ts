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
