/** The Mailbox implementation for worker threads: structured clones over a message port. */
import type { Mailbox } from '#base/io/mailbox.ts'

interface PortLike {
  postMessage(message: unknown, transfer: never[]): void
  on(event: 'message', handler: (message: unknown) => void): unknown
}

/** Wraps a message port as a Mailbox: one end of a MessageChannel, a Worker, or a worker's `parentPort`. */
export function createMailbox<Out, In>(port: PortLike): Mailbox<Out, In> {
  return {
    post: (message, transfer = []) => port.postMessage(message, transfer as never[]),
    onMessage: (handler) => void port.on('message', (message) => handler(message as In)),
  }
}
