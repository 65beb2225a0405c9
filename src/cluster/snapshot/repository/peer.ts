/**
 * Server and client for transferring the files (objects) of snapshots between two members, over the `state`
 * service. An object is sent in pieces of 1 MiB.
 *
 * A server has only a few download slots, each of which admits one replica, so that twenty new ones do not
 * share its disk and all finish late. Each replica that finishes then serves the next.
 */
import { concatBytes, releaseIfLong } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { anySignal } from '#base/lib/abort.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { ObjectFiles, ObjectStore } from '#base/io/storage/object-store.ts'
import { Slots } from '#cluster/gossip/admission/slots.ts'
import type {
  BlockRange,
  BlockResponse,
  StateRequester,
  StateHandlers,
} from '#cluster/link/codec/state-sync.ts'

/** Largest chunk or manifest accepted from a peer. */
const OBJECT_BYTES_MAX = 256 << 20
/**
 * Idle time after which a peer connection is closed, because a peer accepts only a limited number of
 * connections.
 */
const IDLE_TIMEOUT_MS = 5_000
/** Replicas that may download chunks from this one at the same time. */
export const PEER_DOWNLOADS_MAX = 4
/** Bytes of a chunk in one response to a peer. */
export const PIECE_BYTES = 1 << 20
/** Matches the folders and objects that a peer may request. */
const NAME = /^(chunks|manifests|locks|trials)(\/\w[\w.-]{0,127})?$/
/** The download slots. A replica keeps its slot until it has fetched no piece for `holdMs`. */
const SLOTS = { count: PEER_DOWNLOADS_MAX, holdMs: 10_000 }
const CALLER_NAME_LENGTH_MAX = 300
/**
 * How long a replica skips a peer after a failure, so that it does not wait for the same failure at every
 * chunk.
 */
const COOLDOWN_MS = 4_000

/**
 * Creates the handlers that let peers list objects and download them in pieces. A replica needs a download
 * slot for a chunk that is longer than one piece, and gets `isBusy` if none is free.
 *
 * @param isWithheld while it returns true, peers see no objects
 */
export function objectReadHandlers(
  objects: ObjectStore,
  files: Pick<ObjectFiles, 'read'>,
  { clock, isWithheld }: { readonly clock: Pick<Clock, 'nowMs'>; readonly isWithheld?: () => boolean },
): StateHandlers {
  const slots = new Slots<string>(SLOTS)
  let piece: Uint8Array | undefined

  // Only chunks longer than one piece need a slot. A new replica thus always gets what it needs before it can
  // serve: the manifest, which lists the snapshot's chunks, and the short chunk with the join point.
  const isLongChunk = (name: string): boolean =>
    name.startsWith('chunks/') && files.read(name, PIECE_BYTES, new Uint8Array(1)) > 0

  return {
    listObjects: async ({ folder }) => ({
      listed: isWithheld?.() ? [] : await objects.list(checked(folder)),
    }),
    getObject({ name, offset, callerName }) {
      checked(name)

      // Only a replica sends its name, so other members download without a slot.
      const needsSlot = callerName !== '' && isLongChunk(name)
      if (needsSlot && !slots.acquire(callerName.slice(0, CALLER_NAME_LENGTH_MAX), clock.nowMs()))
        return { piece: new Uint8Array(), isLast: false, isBusy: true }

      piece ??= new Uint8Array(PIECE_BYTES)
      const length = isWithheld?.() ? 0 : files.read(name, offset, piece)
      return { piece: piece.subarray(0, length), isLast: length < piece.length, isBusy: false }
    },
  }
}

/** Returns a name from a peer, after checking that it cannot refer to anything outside the repository. */
function checked(name: string): string {
  if (NAME.test(name)) return name
  throw new Fault('snapshot/storage', 'invalid object name for a snapshot repository')
}

interface PeerObjects extends ObjectStore {
  /** Reads blocks from the peer's store, if it is a replica. */
  blocks(range: BlockRange): Promise<BlockResponse>
}

export function isPeer(location: ObjectStore): location is PeerObjects {
  return 'blocks' in location
}

interface PeerDeps {
  /** Opens a connection that closes when its signal is aborted. Concurrent calls get one each. */
  readonly dial: (signal: AbortSignal) => Promise<StateRequester>
  readonly clock: Clock
  /**
   * The name of the requesting replica, or undefined if it is not a replica. With a name, `get` throws Fault
   * snapshot/no-slot while the peer has no free slot.
   */
  readonly callerName?: string | undefined
}

/**
 * Opens a peer's repository as object storage. Connections are pooled, and close when idle or when the signal
 * is aborted. The methods throw Fault snapshot/storage if the peer fails.
 */
export function peerObjects(
  address: string,
  { dial, clock, callerName = '' }: PeerDeps,
  signal: AbortSignal,
): PeerObjects {
  let cooldown: { readonly fault: Fault; readonly untilMs: number } | undefined
  const idle: { readonly sendRequest: StateRequester; readonly end: AbortController }[] = []
  let timer: Timer | undefined
  const closeIdle = (): void => {
    timer?.cancel()
    signal.removeEventListener('abort', closeIdle)
    for (const { end } of idle.splice(0)) end.abort()
  }

  /** Runs `work` on an idle connection or a new one, and returns the connection to the pool if it succeeds. */
  const call = async <T>(work: (sendRequest: StateRequester) => Promise<T>): Promise<T> => {
    if (cooldown !== undefined && clock.nowMs() < cooldown.untilMs) throw cooldown.fault

    const reused = idle.pop()
    const end = reused?.end ?? new AbortController()
    try {
      const sendRequest = reused?.sendRequest ?? (await dial(anySignal(signal, end.signal)))
      const result = await work(sendRequest)

      idle.push({ sendRequest, end })
      timer?.cancel()
      timer = clock.after(IDLE_TIMEOUT_MS, closeIdle)
      signal.addEventListener('abort', closeIdle)
      return result
    } catch (cause) {
      end.abort()
      if (!(cause instanceof Fault)) throw cause

      // Retry if a pooled connection was dead, because the peer may have restarted since it was last used.
      if (reused !== undefined && cause.code === 'net/lost') return call(work)

      const reason = `cannot access ${address}: ${cause.message}`
      const fault = new Fault('snapshot/storage', reason, { address }, { cause })
      if (callerName !== '') cooldown = { fault, untilMs: clock.nowMs() + COOLDOWN_MS }
      throw fault
    }
  }

  const readOnly = (): Promise<never> =>
    Promise.reject(new Fault('snapshot/storage', `${address} is read-only: write to a directory or to S3`))
  return {
    address,
    list: (folder) => call(async (sendRequest) => (await sendRequest('listObjects', { folder })).listed),
    async get(name) {
      const content = await call((sendRequest) => getInPieces({ name, callerName }, sendRequest))
      if (content !== 'busy') return content
      throw new Fault(
        'snapshot/no-slot',
        `${address} is already serving chunks to ${SLOTS.count} other replicas`,
      )
    },
    blocks: (range) => call((sendRequest) => sendRequest('blocks', range)),
    put: readOnly,
    remove: readOnly,
  }
}

/**
 * Downloads an object piece by piece. No object is empty, so an empty response means that it does not exist.
 */
async function getInPieces(
  { name, callerName }: { readonly name: string; readonly callerName: string },
  sendRequest: StateRequester,
): Promise<Uint8Array | 'busy' | undefined> {
  const pieces: Uint8Array[] = []
  for (let offset = 0; offset < OBJECT_BYTES_MAX;) {
    const { piece, isLast, isBusy } = await sendRequest('getObject', { name, offset, callerName })
    if (isBusy) return 'busy'
    pieces.push(piece)
    offset += piece.length
    if (!isLast && piece.length > 0) continue

    const content = concatBytes(...pieces)
    pieces.forEach(releaseIfLong)
    return offset === 0 ? undefined : content
  }
  throw new Fault('snapshot/storage', `${name} is too large`)
}
