/**
 * Relays state requests between threads. Other members connect to the link of an RPC thread, but the state
 * sync thread handles their requests, so that its reads never delay JSON-RPC callers.
 */
import type { Exchange } from '#cluster/net/exchange.ts'
import { Channel, type ChannelMailbox, crashOnBug, type NoMethods } from '#base/io/channel.ts'

interface RelayMethods {
  readonly exchange: Exchange
}

/**
 * Creates the RPC thread's end of the relay: a handler that forwards each request to the state sync thread.
 * Each connection has at most one request in flight, which bounds the number pending here. The handler throws
 * a Fault if the request is rejected.
 */
export function relayTo(syncThread: ChannelMailbox): Exchange {
  const channel = new Channel<NoMethods, RelayMethods>(syncThread)
  return (bytes) => channel.request('exchange', bytes)
}

/**
 * Serves the requests that an RPC thread relays, in the state sync thread. A Fault from `handle` is sent back
 * as a rejection.
 */
export function serveRelayed(rpcThread: ChannelMailbox, handle: Exchange): void {
  const channel = new Channel<RelayMethods>(rpcThread, { exchange: ({ buffer }) => [buffer as ArrayBuffer] })
  channel.serve({ exchange: (bytes) => crashOnBug(handle(bytes)) })
}
