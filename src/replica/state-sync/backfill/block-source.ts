/**
 * The source of old blocks that spares the node: first the snapshots, and then the other replicas. It runs in the state
 * sync thread, beside the server that answers those replicas, and backfill reaches it through a mailbox.
 */
import type { Mailbox } from '#io/mailbox.ts'
import type { BlockRange, BlockSource } from '#link/codec/state-sync.ts'
import type { Received } from './peer-blocks.ts'

/** Backfill verifies a range long before this many later ones have been fetched. */
const REMEMBERED_MAX = 256
const PENDING: Fetched = { frames: [], isPending: true }

type Fetched = Awaited<ReturnType<BlockSource['fetch']>>
export type BlockSourceRequest =
  | ({ readonly kind: 'fetch' } & BlockRange)
  | { readonly kind: 'reject'; readonly number: number }
  | { readonly kind: 'release' }
export type BlockSourceResponse = { readonly fetched: Fetched }

export interface BlockReader {
  read(range: BlockRange): Promise<Received | 'pending' | undefined>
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
    fetch: (range) => (last = last.then(() => fetch(range))),
    reject: (number) =>
      recent.find(({ newest, count }) => number <= newest && number > newest - count)?.reject(),
    release: () => void last.then(() => readers.forEach((reader) => reader.release?.())),
  }
}

/** Serves a source to another thread. */
export function serveBlockSource(
  source: BlockSource,
  mailbox: Mailbox<BlockSourceResponse, BlockSourceRequest>,
): void {
  const respond = async (range: BlockRange): Promise<void> => {
    const fetched = await source.fetch(range)
    // A frame may be a view of a larger buffer.
    const frames = fetched?.frames.map((frame) => new Uint8Array(frame)) ?? []
    mailbox.post(
      { fetched: fetched && { ...fetched, frames } },
      frames.map(({ buffer }) => buffer),
    )
  }
  mailbox.onMessage((request) => {
    if (request.kind === 'fetch') void respond(request)
    else if (request.kind === 'reject') source.reject(request.number)
    else source.release()
  })
}

/**
 * Returns the source that another thread serves. Responses arrive in the order of the requests.
 *
 * @param signal ends the wait for them, because the mailbox is then closed
 */
export function connectBlockSource(
  mailbox: Mailbox<BlockSourceRequest, BlockSourceResponse>,
  signal: AbortSignal,
): BlockSource {
  const waiting: ((fetched: Fetched) => void)[] = []
  mailbox.onMessage(({ fetched }) => waiting.shift()?.(fetched))
  signal.addEventListener('abort', () => waiting.splice(0).forEach((resolve) => resolve(PENDING)))
  return {
    async fetch({ newest, count }) {
      if (signal.aborted) return PENDING
      mailbox.post({ kind: 'fetch', newest, count })
      return new Promise((resolve) => waiting.push(resolve))
    },
    reject: (number) => mailbox.post({ kind: 'reject', number }),
    release: () => mailbox.post({ kind: 'release' }),
  }
}
