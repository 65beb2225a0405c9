/** The message ports between a thread that stays and the answer threads, which come and go. */
import type { MessagePort } from 'node:worker_threads'
import type { Scope } from '#lib/scope.ts'
import type { ThreadOrder } from '#cli/shared/worker.ts'

/** Returns the handler of a thread's orders. It passes each port to `take`, and closes all with the scope. */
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
