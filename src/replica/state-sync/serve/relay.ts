/**
 * Relays state requests between threads. Other members connect to the link of an RPC thread, but the state
 * sync thread handles their requests, so that its reads never delay JSON-RPC callers.
 */
import type { Exchange } from '#net/exchange.ts'
import { Fault } from '#lib/fault.ts'
import type { Mailbox } from '#io/mailbox.ts'

export interface RelayedRequest {
  readonly id: number
  readonly bytes: Uint8Array
}
export type RelayedResponse = RelayedRequest | { readonly id: number; readonly refusal: string }

/**
 * Creates the RPC thread's end of the relay: a handler that forwards each request to the state sync thread.
 * Each connection has at most one request in flight, which bounds the number pending here. The handler throws
 * a Fault if the request is rejected.
 */
export function relayTo(copier: Mailbox<RelayedRequest, RelayedResponse>): Exchange {
  const waiting = new Map<number, (response: RelayedResponse) => void>()
  let lastId = 0
  copier.onMessage((response) => waiting.get(response.id)?.(response))
  return async (bytes) => {
    const id = ++lastId
    copier.post({ id, bytes })
    const response = await new Promise<RelayedResponse>((resolve) => waiting.set(id, resolve))
    waiting.delete(id)
    if ('refusal' in response) throw new Fault('net/request-rejected', response.refusal)
    return response.bytes
  }
}

/**
 * Serves the requests that an RPC thread relays, in the state sync thread. A Fault from `handle` is sent back
 * as a rejection.
 */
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
