/**
 * Lets the applier use the channels of all RPC threads as one: each of its notifications is broadcast to
 * every thread. A thread that is added after the store has opened receives the `opened` notification at once.
 */
import type { ApplierMethods, RpcThreadMethods, RpcThreads } from '#store/progress/shared-status.ts'
import { Channel, type ChannelMailbox } from '#base/io/channel.ts'

export interface RpcThreadMux {
  readonly all: RpcThreads
  /** Adds an RPC thread. Returns a function that removes it. */
  add(thread: ChannelMailbox): () => void
}

/** Creates a multiplexer with no threads. The applier uses `all`. */
export function createRpcThreadMux(): RpcThreadMux {
  const channels = new Set<Channel<ApplierMethods, RpcThreadMethods>>()
  let applier: ApplierMethods | undefined
  let opened = false

  return {
    all: {
      post(update) {
        if (update.kind === 'opened') opened = true
        for (const channel of channels) channel.notify('update', update)
      },
      serve(methods) {
        applier = methods
      },
    },
    add(thread) {
      const channel = new Channel<ApplierMethods, RpcThreadMethods>(thread)
      channels.add(channel)
      channel.serve({ feedEnd: async () => applier?.feedEnd() })
      if (opened) channel.notify('update', { kind: 'opened' })
      return () => channels.delete(channel)
    },
  }
}
