/** The applier's end of its channel to the keeper of the sealed history, which runs in another thread. */
import type { MessagePort } from 'node:worker_threads'
import { Channel } from '#base/io/channel.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import type { Horizon } from '#base/lib/options.ts'
import { type Publication, writePublication } from '#replica/history/local-history.ts'
import type { Applier } from '#replica/sync/follow/applier.ts'
import type { RpcThreads } from '#store/progress/shared-status.ts'

/** What the applier does for the keeper. */
export interface ApplierMethods {
  /** Returns the state history window, which the applier settles when it opens the store. */
  window(): Horizon
  publish(publication: Publication): boolean
}

/** Serves the keeper in the applier's thread. */
export function serveKeeper(
  port: MessagePort,
  { window, commit, rpcThreads }: { window: Horizon; commit: Applier['tryCommit']; rpcThreads: RpcThreads },
): void {
  new Channel<ApplierMethods>(createMailbox(port)).serve({
    window: () => window,
    publish(publication) {
      if (!commit((writer) => writePublication(writer, publication))) return false

      // Notify the RPC threads although no head has moved, so that the gateways learn the new range.
      rpcThreads.post({ kind: 'moved' })
      return true
    },
  })
}
