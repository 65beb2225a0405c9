/** Entry file of the thread that hashes a replica's state. It exists only while a root check runs. */
import { type MessagePort, workerData } from 'node:worker_threads'
import { Channel } from '#base/io/channel.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { createStateHasher } from '#replica/state-sync/repair/hash-state.ts'
import { storeOpener } from '#service/replica/reader-store.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'

export interface RootCheckThreadData {
  readonly options: Parameters<typeof storeOpener>[0]
  readonly port: MessagePort
}

export interface RootCheckMethods {
  readonly step: ReturnType<typeof createStateHasher>
}

const { options, port } = workerData as RootCheckThreadData

await runThread('root-check', async ({ scope }) => {
  installPrebuiltWasm()
  const store = storeOpener(options, { hasBase: false }, scope)()
  scope.defer(() => port.close())
  new Channel<RootCheckMethods>(createMailbox(port)).serve({ step: createStateHasher(store) })
})
