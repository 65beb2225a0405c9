/**
 * Multiplexes the mailboxes of all RPC threads into one for the applier. Notifications are broadcast. A reply
 * goes only to the thread that sent the request, because each thread numbers its own requests. A thread that
 * joins late is first notified if the store is already open.
 */
import type { Mailbox } from '#io/mailbox.ts'
import type { AnswererAsks, ApplierNews } from '#store/progress/shared-status.ts'

export interface Answerers {
  readonly all: Mailbox<ApplierNews, AnswererAsks>
  /** Adds an RPC thread. Returns a function that removes it. */
  add(answerer: Mailbox<ApplierNews, AnswererAsks>): () => void
}

/** Creates a multiplexer with no threads. The applier uses `all` as its mailbox. */
export function joinAnswerers(): Answerers {
  const boxes = new Set<Mailbox<ApplierNews, AnswererAsks>>()
  const asked = new Map<
    number,
    { readonly box: Mailbox<ApplierNews, AnswererAsks>; readonly nonce: number }
  >()
  let hear: (ask: AnswererAsks) => void = () => {}
  let opened = false
  let lastNonce = 0

  const answer = (news: ApplierNews & { kind: 'feedEnd' }): void => {
    const asker = asked.get(news.nonce)
    asked.delete(news.nonce)
    if (asker !== undefined && boxes.has(asker.box)) asker.box.post({ ...news, nonce: asker.nonce })
  }
  return {
    all: {
      post(news) {
        if (news.kind === 'feedEnd') return answer(news)
        if (news.kind === 'opened') opened = true
        for (const box of boxes) box.post(news)
      },
      onMessage(handler) {
        hear = handler
      },
    },
    add(box) {
      boxes.add(box)
      box.onMessage((ask) => {
        const nonce = ++lastNonce
        asked.set(nonce, { box, nonce: ask.nonce })
        hear({ ...ask, nonce })
      })
      if (opened) box.post({ kind: 'opened' })
      return () => boxes.delete(box)
    },
  }
}
