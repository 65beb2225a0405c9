/**
 * Multiplexes the mailboxes of all RPC threads into one for the applier. Notifications are broadcast. A reply
 * goes only to the thread that sent the request, because each thread numbers its own requests. A thread that
 * joins late is first notified if the store is already open.
 */
import type { Mailbox } from '#io/mailbox.ts'
import type { RpcThreadRequest, ApplierNotification } from '#store/progress/shared-status.ts'

export interface RpcThreadMux {
  readonly all: Mailbox<ApplierNotification, RpcThreadRequest>
  /** Adds an RPC thread. Returns a function that removes it. */
  add(thread: Mailbox<ApplierNotification, RpcThreadRequest>): () => void
}

/** Creates a multiplexer with no threads. The applier uses `all` as its mailbox. */
export function createRpcThreadMux(): RpcThreadMux {
  const boxes = new Set<Mailbox<ApplierNotification, RpcThreadRequest>>()
  const pending = new Map<
    number,
    { readonly box: Mailbox<ApplierNotification, RpcThreadRequest>; readonly nonce: number }
  >()
  let onRequest: (request: RpcThreadRequest) => void = () => {}
  let opened = false
  let lastNonce = 0

  const reply = (update: ApplierNotification & { kind: 'feedEnd' }): void => {
    const caller = pending.get(update.nonce)
    pending.delete(update.nonce)
    if (caller !== undefined && boxes.has(caller.box)) caller.box.post({ ...update, nonce: caller.nonce })
  }
  return {
    all: {
      post(update) {
        if (update.kind === 'feedEnd') return reply(update)
        if (update.kind === 'opened') opened = true
        for (const box of boxes) box.post(update)
      },
      onMessage(handler) {
        onRequest = handler
      },
    },
    add(box) {
      boxes.add(box)
      box.onMessage((request) => {
        const nonce = ++lastNonce
        pending.set(nonce, { box, nonce: request.nonce })
        onRequest({ ...request, nonce })
      })
      if (opened) box.post({ kind: 'opened' })
      return () => boxes.delete(box)
    },
  }
}
