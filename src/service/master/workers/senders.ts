/** Entry file of a thread that recovers the senders of transactions. */
import { type MessagePort, workerData } from 'node:worker_threads'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'
import { Channel } from '#base/io/channel.ts'
import { lowerOwnPriority } from '#base/io/node/thread/priority.ts'
import { recoverShared, type SendersRequest } from '#master/execute/shared-senders.ts'

export interface SenderMethods {
  recoverShared(request: SendersRequest): void
}

const { port } = workerData as { readonly port: MessagePort }

await runThread('senders', async ({ scope }) => {
  lowerOwnPriority()
  installPrebuiltWasm()
  scope.defer(() => port.close())
  new Channel<SenderMethods>(createMailbox(port)).serve({ recoverShared })
})
