/**
 * Multiplexes the channels of all RPC threads for the applier. Notifications are broadcast. A thread that joins
 * late is first notified if the store is already open.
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
      serve: (methods) => void (applier = methods),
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
