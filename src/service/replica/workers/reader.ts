/** Entry file of a thread that reads the feed ahead of a replica's applier. */
import { type MessagePort, workerData } from 'node:worker_threads'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { feedOpener, type FeedSettings } from '#service/runtime/feed.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { readAhead, type ReaderBatch, type ReaderAck } from '#replica/sync/read-ahead/reader.ts'
import type { FeedRange } from '#replica/sync/read-ahead/prepared-frame.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'

export interface ReaderThreadData {
  readonly options: FeedSettings & { readonly feed: string }
  readonly chainId: bigint
  readonly range: FeedRange
  readonly box: MessagePort
}

const { options, chainId, range, box } = workerData as ReaderThreadData

await runThread('reader', async ({ scope }) => {
  installPrebuiltWasm()
  scope.defer(() => box.close())

  scope.spawn('read ahead', async (signal) => {
    const feed = await feedOpener(options.feed, options, { chainId, mayCreate: false, role: 'replica' })()
    try {
      const mailbox = createMailbox<ReaderBatch, ReaderAck>(box)
      await readAhead(range, { feed, compress: createZstd(), box: mailbox }, signal)
    } finally {
      await feed.close()
    }
  })
})
