/**
 * One mailbox through which the applier reaches all answer threads. News goes to all threads. A reply goes
 * only to the thread that asked, because each thread numbers its own requests. A thread that joins later is
 * first told whether the store exists.
 */
import type { Mailbox } from '#io/mailbox.ts'
import type { AnswererAsks, ApplierNews } from '#store/progress/shared-status.ts'

export interface Answerers {
  readonly all: Mailbox<ApplierNews, AnswererAsks>
  /** Returns a function that removes the thread. */
  add(answerer: Mailbox<ApplierNews, AnswererAsks>): () => void
}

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
