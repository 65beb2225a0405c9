/**
 * A pool of threads that recover the senders of transactions. Without it, an import would spend most of its
 * time on that.
 */
import { MessageChannel } from 'node:worker_threads'
import type { SenderlessBlock } from '#chain/block/block-rlp.ts'
import type { Fork } from '#chain/fork/rules.ts'
import type { SendersRequest, SendersResponse } from '#service/master/workers/senders.ts'
import { createMailbox } from '#io/node/thread/mailbox.ts'
import type { Scope } from '#lib/scope.ts'
import { startThread } from '#runtime/worker.ts'

export interface SenderPool {
  /** Returns the concatenated 20-byte sender addresses, or undefined if a signature is invalid. */
  recover(transactions: SenderlessBlock['transactions'], fork: Fork): Promise<Uint8Array | undefined>
}

/** Starts `threads` worker threads, which take blocks round-robin and stop with the scope. */
export async function startSenderPool(threads: number, scope: Scope): Promise<SenderPool> {
  const pending = new Map<number, (senders: Uint8Array | undefined) => void>()
  const mailboxes = await Promise.all(
    Array.from({ length: threads }, async (_, i) => {
      const channel = new MessageChannel()
      const mailbox = createMailbox<SendersRequest, SendersResponse>(channel.port1)
      mailbox.onMessage(({ id, senders }) => {
        pending.get(id)?.(senders)
        pending.delete(id)
      })
      await startThread(scope, {
        name: `senders ${i + 1}`,
        entry: new URL('./workers/senders.ts', import.meta.url),
        data: { port: channel.port2 },
        transfer: [channel.port2],
      })
      scope.defer(() => channel.port1.close())
      return mailbox
    }),
  )
  let lastId = 0
  return {
    recover(transactions, fork) {
      if (transactions.length === 0) return Promise.resolve(new Uint8Array(0))
      const id = ++lastId
      const found = new Promise<Uint8Array | undefined>((resolve) => pending.set(id, resolve))
      mailboxes[id % threads]?.post({ id, raw: transactions.map(({ raw }) => raw), fork })
      return found
    },
  }
}
