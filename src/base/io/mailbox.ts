/**
 * An ordered message channel between the threads of one process. Messages are structured clones. The
 * simulation uses an in-memory queue.
 */
export interface Mailbox<Out, In> {
  /**
   * Sends a message.
   *
   * @param transfer the buffers, ports and sockets of the message that move to the receiver; other buffers are copied
   */
  post(message: Out, transfer?: readonly object[]): void
  onMessage(handler: (message: In) => void): void
}
