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
export type RelayedResponse = RelayedRequest | ({ readonly id: number } & Pick<Fault, 'code' | 'message'>)

/**
 * Creates the RPC thread's end of the relay: a handler that forwards each request to the state sync thread.
 * Each connection has at most one request in flight, which bounds the number pending here. The handler throws
 * a Fault if the request is rejected.
 */
export function relayTo(syncThread: Mailbox<RelayedRequest, RelayedResponse>): Exchange {
  const pending = new Map<number, (response: RelayedResponse) => void>()
  let lastId = 0
  syncThread.onMessage((response) => pending.get(response.id)?.(response))
  return async (bytes) => {
    const id = ++lastId
    syncThread.post({ id, bytes })
    const response = await new Promise<RelayedResponse>((resolve) => pending.set(id, resolve))
    pending.delete(id)
    if ('code' in response) throw new Fault(response.code, response.message)
    return response.bytes
  }
}

/**
 * Serves the requests that an RPC thread relays, in the state sync thread. A Fault from `handle` is sent back
 * as a rejection.
 */
export function serveRelayed(rpcThread: Mailbox<RelayedResponse, RelayedRequest>, handle: Exchange): void {
  const respond = async ({ id, bytes }: RelayedRequest): Promise<void> => {
    try {
      const result = await handle(bytes)
      rpcThread.post({ id, bytes: result }, [result.buffer as ArrayBuffer])
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      rpcThread.post({ id, code: error.code, message: error.message })
    }
  }
  rpcThread.onMessage((request) => void respond(request))
}
