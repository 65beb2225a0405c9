/** The Mailbox implementation for a process and its child: Node's IPC channel. */
import type { ChildProcess } from 'node:child_process'
import type { ChannelMailbox, ChannelMessage } from '#base/io/channel.ts'

/** Wraps the IPC channel to a child or, given `process`, to the parent. */
export function createProcessMailbox(peer: ChildProcess | NodeJS.Process): ChannelMailbox {
  const port = peer as ChildProcess
  return {
    post(message) {
      // Send errors are ignored, because they mean that the other process has exited.
      if (port.connected) port.send(message, () => {})
    },
    onMessage: (handler) => void port.on('message', (message: ChannelMessage) => handler(message)),
  }
}
