/**
 * Entry file of a prefetch thread (`prefetch-pool.ts`). It runs at a low priority, so that it uses only cores that
 * would be idle, and replies to each request when it is done.
 */
import { type MessagePort, workerData } from 'node:worker_threads'
import type { RawBlock } from '#chain/block/block-rlp.ts'
import type { Delta } from '#chain/delta/delta.ts'
import { storeOpener } from '#service/replica/reader-store.ts'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { runThread } from '#runtime/worker-entry.ts'
import { lowerOwnPriority } from '#io/node/thread/priority.ts'
import { type PrefetchMemory, runPrefetch } from '#master/execute/prefetch.ts'
import { createConfigParser } from '#master/execute/shared.ts'
import { inSnapshot, type Store } from '#store/store.ts'
import { prefetchTrie } from '#store/trie/prefetch.ts'
import { Channel } from '#io/channel.ts'
import { createMailbox } from '#io/node/thread/mailbox.ts'

export interface PrefetchThreadData {
  readonly port: MessagePort
  /** The directory that contains the store, and the locations of its snapshots. */
  readonly store: Parameters<typeof storeOpener>[0]
}

export type PrefetchRequest =
  | {
      readonly kind: 'block'
      readonly block: RawBlock
      readonly chainConfig: string
      readonly memory: PrefetchMemory
      /** If false, only the senders are needed. */
      readonly isCold: boolean
    }
  | { readonly kind: 'trie'; readonly delta: Delta; readonly part: number; readonly parts: number }

export interface PrefetchMethods {
  prefetch(request: PrefetchRequest): void
}

const { port, store: location } = workerData as PrefetchThreadData

await runThread('prefetch', async ({ scope }) => {
  lowerOwnPriority()
  installCommittedWasm()
  scope.defer(() => port.close())
  const configOf = createConfigParser()
  // Opened on first use, because recovering senders does not need it.
  let open: (() => Store) | undefined
  let opened: Store | undefined
  const store = (): Store => (opened ??= (open ??= storeOpener(location, { hasBase: false }, scope))())

  const prefetch = (request: PrefetchRequest): void => {
    if (request.kind === 'trie') return inSnapshot(store(), (snapshot) => prefetchTrie(snapshot, request))
    const { number, timestamp } = request.block.header
    const work = { ...request, rules: configOf(request.chainConfig).rulesAt(number, timestamp) }
    if (request.isCold) inSnapshot(store(), (snapshot) => runPrefetch(work, snapshot))
    else runPrefetch(work, undefined)
  }
  new Channel<PrefetchMethods>(createMailbox(port)).serve({ prefetch })
})
