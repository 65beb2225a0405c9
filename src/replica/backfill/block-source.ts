/**
 * A source of old blocks for backfill, which fills a store's block history backwards. It spares the node by
 * trying first the snapshots, and then the other replicas. It runs in the state sync thread, beside the
 * server that answers those replicas. Backfill runs in the applier thread, and reaches it through messages.
 */
import type { BlockRange, BlockSource } from '#cluster/link/codec/state-sync.ts'
import { Channel, type ChannelMailbox, crashOnBug, type NoMethods } from '#base/io/channel.ts'
import { orAborted } from '#base/lib/abort.ts'
import type { Received } from './peer-ranges.ts'

/**
 * How many fetched ranges are remembered, so that `reject` can blame the sender of a block that fails
 * verification. Backfill verifies a range long before it is forgotten.
 */
const REMEMBERED_MAX = 256
const PENDING: Fetched = { frames: [], isPending: true }

type Fetched = Awaited<ReturnType<BlockSource['fetch']>>

/** One origin of old blocks: the snapshots, or the other replicas. */
export interface BlockReader {
  /** Returns the frames, `pending` if they will become available, or undefined if the next reader is to be tried. */
  read(range: BlockRange): Promise<Received | 'pending' | undefined>
  /** Gives up the role of the one replica that fetches old blocks from the node, if this replica has it. */
  release?(): void
}

/** Combines readers into a source that tries them in order. Calls are answered one at a time, in order. */
export function createBlockSource(readers: readonly BlockReader[]): BlockSource {
  const recent: (BlockRange & Pick<Received, 'reject'>)[] = []
  let last: Promise<Fetched> = Promise.resolve(undefined)

  const fetch = async (range: BlockRange): Promise<Fetched> => {
    for (const reader of readers) {
      const received = await reader.read(range)
      if (received === 'pending') return PENDING
      if (received !== undefined) {
        const { frames, reject } = received
        recent.unshift({ newest: range.newest, count: frames.length, reject })
        recent.splice(REMEMBERED_MAX)
        return { frames, isPending: false }
      }
    }
    return undefined
  }

  return {
    fetch(range) {
      last = last.then(() => fetch(range))
      return last
    },

    reject(number) {
      const range = recent.find(({ newest, count }) => number <= newest && number > newest - count)
      range?.reject()
    },

    release() {
      void last.then(() => readers.forEach((reader) => reader.release?.()))
    },
  }
}

/** Serves a source to another thread. */
export function serveBlockSource(source: BlockSource, mailbox: ChannelMailbox): void {
  const buffersOf = (fetched: Fetched) => fetched?.frames.map(({ buffer }) => buffer as ArrayBuffer) ?? []
  new Channel<BlockSource>(mailbox, { fetch: buffersOf }).serve({
    ...source,
    async fetch(range) {
      const fetched = await crashOnBug(source.fetch(range))
      // Copy each frame before its buffer is transferred, because it may be a view of a larger buffer.
      return fetched && { ...fetched, frames: fetched.frames.map((frame) => new Uint8Array(frame)) }
    },
  })
}

/**
 * Returns the source that another thread serves. Responses arrive in the order of the requests.
 *
 * @param signal aborted when the mailbox is closed. Calls that are still waiting then return as pending
 */
export function connectBlockSource(mailbox: ChannelMailbox, signal: AbortSignal): BlockSource {
  const channel = new Channel<NoMethods, BlockSource>(mailbox)
  return {
    async fetch({ newest, count }) {
      const fetched = await orAborted(channel.request('fetch', { newest, count }), signal)
      return signal.aborted ? PENDING : fetched
    },
    reject: (number) => channel.notify('reject', number),
    release: () => channel.notify('release', undefined),
  }
}
