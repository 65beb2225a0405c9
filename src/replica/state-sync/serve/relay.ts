/** Members call at the link of an answer thread. The copier's thread answers them, so that no user waits for its reads. */
import type { Exchange } from '#net/exchange.ts'
import { Fault } from '#lib/fault.ts'
import type { Mailbox } from '#io/mailbox.ts'

export interface RelayedRequest {
  readonly id: number
  readonly bytes: Uint8Array
}
export type RelayedResponse = RelayedRequest | { readonly id: number; readonly refusal: string }

/** The end in an answer thread. Each connection of the door has one request under way, which limits them here. */
export function relayTo(copier: Mailbox<RelayedRequest, RelayedResponse>): Exchange {
  const waiting = new Map<number, (response: RelayedResponse) => void>()
  let lastId = 0
  copier.onMessage((response) => waiting.get(response.id)?.(response))
  return async (bytes) => {
    const id = ++lastId
    copier.post({ id, bytes })
    const response = await new Promise<RelayedResponse>((resolve) => waiting.set(id, resolve))
    waiting.delete(id)
    if ('refusal' in response) throw new Fault('door/refused-request', response.refusal)
    return response.bytes
  }
}

export function answerRelayed(answerer: Mailbox<RelayedResponse, RelayedRequest>, answer: Exchange): void {
  const respond = async ({ id, bytes }: RelayedRequest): Promise<void> => {
    try {
      const result = await answer(bytes)
      answerer.post({ id, bytes: result }, [result.buffer as ArrayBuffer])
    } catch (thrown) {
      if (!(thrown instanceof Fault)) throw thrown
      answerer.post({ id, refusal: thrown.message })
    }
  }
  answerer.onMessage((request) => void respond(request))
}
