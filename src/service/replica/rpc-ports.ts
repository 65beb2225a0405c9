/**
 * Manages the message ports between a long-lived thread (the applier or state sync) and the RPC threads,
 * which can be replaced at any time.
 */
import type { MessagePort } from 'node:worker_threads'
import type { Scope } from '#base/lib/scope.ts'
import type { ThreadCommand } from '#service/runtime/threads/worker.ts'

/**
 * Returns a command handler that passes the port of each new RPC thread to `onPort`. All ports are closed
 * with the scope.
 */
export function acceptRpcThreads(
  onPort: (port: MessagePort) => void,
  scope: Scope,
): (command: ThreadCommand) => void {
  const ports = new Set<MessagePort>()
  // Close the message ports with the scope, because open ports would keep the thread alive.
  scope.defer(() => {
    for (const port of ports) port.close()
  })

  return (command) => {
    if (command.kind !== 'addRpcThread') return

    const { port } = command
    ports.add(port)
    port.on('close', () => ports.delete(port))
    onPort(port)
  }
}
