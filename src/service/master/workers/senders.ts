/** Entry file of a thread that recovers the senders of transactions. */
import { type MessagePort, workerData } from 'node:worker_threads'
import type { Fork } from '#chain/fork/rules.ts'
import { recoverSender } from '#chain/transaction/sender.ts'
import { decodeTransaction } from '#chain/transaction/transaction-rlp.ts'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { createMailbox } from '#io/node/thread/mailbox.ts'
import { runThread } from '#runtime/worker-entry.ts'
import { Channel } from '#io/channel.ts'
import { lowerOwnPriority } from '#io/node/thread/priority.ts'
import { recoverShared, type SendersRequest } from '#master/execute/shared-senders.ts'

export interface SenderMethods {
  /** `raw` has transactions in their canonical encoding. The caller has already checked that they decode. */
  recover(request: { readonly raw: readonly Uint8Array[]; readonly fork: Fork }): Uint8Array | undefined
  recoverShared(request: SendersRequest): void
}

const { port, isBackground } = workerData as { readonly port: MessagePort; readonly isBackground?: true }

await runThread('senders', async ({ scope }) => {
  if (isBackground) lowerOwnPriority()
  installCommittedWasm()
  scope.defer(() => port.close())
  new Channel<SenderMethods>(createMailbox(port)).serve({
    recover: ({ raw, fork }) => recoverAll(raw, fork),
    recoverShared,
  })
})

function recoverAll(raw: readonly Uint8Array[], fork: Fork): Uint8Array | undefined {
  const senders = new Uint8Array(20 * raw.length)
  for (const [i, bytes] of raw.entries()) {
    const sender = recoverSender(decodeTransaction(bytes), fork)
    if (sender === undefined) return undefined
    senders.set(sender, 20 * i)
  }
  return senders
}
