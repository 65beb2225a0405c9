/**
 * Manages the message ports between a long-lived thread (the applier or state sync) and the RPC threads,
 * which can be replaced at any time.
 */
import type { MessagePort } from 'node:worker_threads'
import type { Scope } from '#lib/scope.ts'
import type { ThreadOrder } from '#cli/shared/worker.ts'

/**
 * Returns a command handler that passes the port of each new RPC thread to `onPort`. All ports are closed
 * with the scope.
 */
export function takeAnswerers(take: (port: MessagePort) => void, scope: Scope): (order: ThreadOrder) => void {
  const ports = new Set<MessagePort>()
  // Open message ports would keep the thread alive.
  scope.defer(() => {
    for (const port of ports) port.close()
  })
  return (order) => {
    if (order.kind !== 'addRpcThread') return
    const { port } = order
    ports.add(port)
    port.on('close', () => ports.delete(port))
    take(port)
  }
}
