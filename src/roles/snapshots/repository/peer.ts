/** Objects between two processes of a cluster, at the door `state`. */
import { concatBytes } from '#kernel/bytes.ts'
import { Fault } from '#kernel/fault.ts'
import { firstOf } from '#ports/abort.ts'
import type { Clock, Timer } from '#ports/clock.ts'
import type { ObjectFiles, Objects } from '#ports/storage/objects.ts'
import { snapshotLimits } from '#roles/snapshots/limits.ts'
import type { AskState, StateHandlers } from '#wire/door/state.ts'

const PIECE_BYTES = snapshotLimits.peerPieceBytesMax.value
const NAME = /^(chunks|manifests|clients|locks|trials)(\/\w[\w.-]{0,127})?$/

export function giveObjects(objects: Objects, files: Pick<ObjectFiles, 'read'>): StateHandlers {
  return {
    listObjects: async ({ folder }) => ({ listed: await objects.list(checked(folder)) }),
    getObject({ name, offset }) {
      const piece = new Uint8Array(PIECE_BYTES)
      const length = files.read(checked(name), offset, piece)
      return { piece: piece.subarray(0, length), isLast: length < piece.length }
    },
  }
}

export function takeObjects(objects: Objects): StateHandlers {
  return {
    putObject: ({ name, content }) => objects.put(checked(name), content).then(() => ({})),
    removeObject: ({ name }) => objects.remove(checked(name)).then(() => ({})),
  }
}

function checked(name: string): string {
  if (NAME.test(name)) return name
  throw new Fault('snapshot/storage', 'a repository has no object with such a name')
}

/** @param dial opens a connection that ends with its signal. Calls that overlap get one each. */
export function peerObjects(
  address: string,
  { dial, clock }: { readonly dial: (signal: AbortSignal) => Promise<AskState>; readonly clock: Clock },
  signal: AbortSignal,
): Objects {
  const idle: { readonly ask: AskState; readonly end: AbortController }[] = []
  let timer: Timer | undefined
  const closeIdle = (): void => idle.splice(0).forEach(({ end }) => end.abort())
  signal.addEventListener('abort', () => timer?.cancel(), { once: true })
  const call = async <T>(work: (ask: AskState) => Promise<T>): Promise<T> => {
    const old = idle.pop()
    const end = old?.end ?? new AbortController()
    try {
      const ask = old?.ask ?? (await dial(firstOf(signal, end.signal)))
      const result = await work(ask)
      idle.push({ ask, end })
      timer?.cancel()
      timer = clock.after(snapshotLimits.peerIdleTimeMaxMs.value, closeIdle)
      return result
    } catch (cause) {
      end.abort()
      if (!(cause instanceof Fault)) throw cause
      if (old !== undefined && cause.code === 'net/lost') return call(work) // the peer may have restarted
      throw new Fault(
        'snapshot/storage',
        `${address} cannot be used: ${cause.message}`,
        { address },
        { cause },
      )
    }
  }
  return {
    address,
    list: (folder) => call(async (ask) => (await ask('listObjects', { folder })).listed),
    get: (name) => call((ask) => getInPieces(name, ask)),
    put: (name, content) => call(async (ask) => void (await ask('putObject', { name, content }))),
    remove: (name) => call(async (ask) => void (await ask('removeObject', { name }))),
  }
}

/** No object is empty. */
async function getInPieces(name: string, ask: AskState): Promise<Uint8Array | undefined> {
  const pieces: Uint8Array[] = []
  for (let offset = 0; offset < snapshotLimits.peerObjectBytesMax.value; ) {
    const { piece, isLast } = await ask('getObject', { name, offset })
    pieces.push(piece)
    offset += piece.length
    if (isLast || piece.length === 0) return offset === 0 ? undefined : concatBytes(...pieces)
  }
  throw new Fault('snapshot/storage', `${name} is too large`)
}
