/**
 * Simulated `Disk` with realistic failure modes. A crash keeps all fsynced bytes and an arbitrary prefix of
 * the rest; the last write may be torn or contain a zeroed range. File creations and removals that were not
 * fsynced may be undone. Writes and fsyncs may be slow, fail, or hit a full disk.
 */
import { concatBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { Disk, DiskFile } from '#base/io/storage/disk.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'

export interface DiskFaults {
  /** Duration of each operation, in simulated time. */
  opMs: { min: number; max: number }
  full: boolean
  /** Probability that an fsync fails. The bytes that it should have made durable may then be lost. */
  failSync: number
  failWrite: number
}

export interface SimDisk {
  open(incarnation: Incarnation): Disk
  readonly faults: DiskFaults
  /** Calls `listener` once, when the next write starts. A crash at that moment hits unsynced bytes. */
  onNextWrite(listener: () => void): void
  /**
   * Simulates a power loss or kernel crash, which loses some unsynced bytes. Returns a description for the
   * trace.
   */
  crash(): string
  /** Returns a function that takes the disk back to what is durable now, as if it had ignored all later syncs. */
  image(): () => void
}

interface File {
  bytes: Uint8Array
  durable: Uint8Array
  isEntryDurable: boolean
}

export function createSimDisk(random: Prng): SimDisk {
  const files = new Map<string, File>()
  /** Removed files whose removal is not durable yet. */
  const removed = new Map<string, File>()
  const faults: DiskFaults = { opMs: { min: 0.01, max: 0.2 }, full: false, failSync: 0, failWrite: 0 }
  let writeListeners: (() => void)[] = []
  const onWrite = (): void => {
    const listeners = writeListeners
    writeListeners = []
    for (const each of listeners) each()
  }
  return {
    faults,
    open: (incarnation) => openDisk(incarnation, { files, removed }, { faults, onWrite }, random),
    onNextWrite: (listener) => void writeListeners.push(listener),
    image() {
      const kept = [...files]
        .filter(([, file]) => file.isEntryDurable)
        .map(([name, { durable }]) => [name, durable.slice()] as const)
      return () => {
        files.clear()
        removed.clear()
        for (const [name, bytes] of kept) files.set(name, { bytes, durable: bytes, isEntryDurable: true })
      }
    },
    crash() {
      let lost = 0
      for (const [name, file] of removed) if (!files.has(name) && random.chance(0.5)) files.set(name, file)
      removed.clear()
      for (const [name, file] of files) {
        if (!file.isEntryDurable && random.chance(0.5)) files.delete(name)
        const after = torn(file, random)
        lost += Math.max(0, file.bytes.length - after.length)
        file.bytes = after
        file.durable = after
        file.isEntryDurable = true
      }
      return `loses ${lost} unsynced bytes`
    },
  }
}

/** Returns a file's content after a crash: all durable bytes and some of the later ones. */
function torn({ bytes, durable }: File, random: Prng): Uint8Array {
  let same = 0
  while (same < Math.min(bytes.length, durable.length) && bytes[same] === durable[same]) same++
  if (same === bytes.length && same === durable.length) return durable
  if (random.chance(0.3)) return durable
  // A file's length may reach the disk before its data.
  const upTo = random.chance(0.3) ? bytes.length : random.between(same, bytes.length)
  const kept = bytes.slice(0, upTo)
  if (!random.chance(0.3)) return kept
  // Blocks reach the disk in any order, so the unsynced part may contain a zeroed range.
  const from = random.between(same, upTo)
  const to = random.between(from, upTo)
  kept.fill(0, from, to)
  return kept
}

interface DiskDeps {
  readonly faults: DiskFaults
  /** Called when a write begins. */
  readonly onWrite: () => void
}

function openDisk(
  incarnation: Incarnation,
  { files, removed }: Record<'files' | 'removed', Map<string, File>>,
  deps: DiskDeps,
  random: Prng,
): Disk {
  const { faults } = deps
  const at = (name: string): File => {
    const known = files.get(name)
    if (known !== undefined) return known
    const file: File = { bytes: new Uint8Array(), durable: new Uint8Array(), isEntryDurable: false }
    files.set(name, file)
    return file
  }
  /** Runs an operation after a random delay. It never completes if the process has exited in the meantime. */
  const op = async <T>(work: () => T): Promise<T> => {
    const { promise, resolve } = Promise.withResolvers<void>()
    incarnation.after(faults.opMs.min + random.unit() * (faults.opMs.max - faults.opMs.min), resolve)
    await promise
    return work()
  }
  /** Reads come from the page cache and are immediate, unless the whole disk is slow. */
  const quick = <T>(work: () => T): Promise<T> => (faults.opMs.min >= 1 ? op(work) : Promise.resolve(work()))
  return {
    list: () => quick(() => [...files.keys()].toSorted()),
    open: (name) => quick(() => openFile(at(name), { op, quick }, deps, random)),
    read: (name, offset, length) =>
      quick(() => files.get(name)?.bytes.slice(offset, offset + length)).then(
        (bytes) => bytes ?? Promise.reject(new Fault('disk/failed', `${name} does not exist`)),
      ),
    remove: (name) =>
      op(() => {
        const file = files.get(name)
        if (file?.isEntryDurable === true) removed.set(name, file)
        files.delete(name)
      }),
    replace: (name, bytes) =>
      op(() => void files.set(name, { bytes: bytes.slice(), durable: bytes.slice(), isEntryDurable: true })),
    readAll: (name) => quick(() => files.get(name)?.bytes.slice()),
    syncDirectory: () =>
      op(() => {
        for (const file of files.values()) file.isEntryDurable = true
        removed.clear()
      }),
  }
}

function openFile(
  file: File,
  { op, quick }: Record<'op' | 'quick', <T>(work: () => T) => Promise<T>>,
  { faults, onWrite }: DiskDeps,
  random: Prng,
): DiskFile {
  return {
    size: () => quick(() => file.bytes.length),
    read: (offset, length) => quick(() => file.bytes.slice(offset, offset + length)),
    async write(offset, parts) {
      const all = concatBytes(...parts)
      // The bytes count as written from the start of the operation, so a crash during it may keep some of
      // them.
      const failure = writeFailure(faults, random)
      const wrote = failure === undefined ? all : all.subarray(0, random.between(0, all.length))
      file.bytes = written(file.bytes, offset, wrote)
      onWrite()
      await op(() => {})
      if (failure !== undefined) throw failure
    },
    sync: () =>
      op(() => {
        if (random.chance(faults.failSync))
          throw new Fault('disk/failed', 'the disk failed to sync', { operation: 'sync' })
        file.durable = file.bytes
      }),
    truncate: (size) =>
      op(() => {
        file.bytes = file.bytes.slice(0, size)
      }),
    close: () => quick(() => {}),
  }
}

/**
 * Returns `bytes` with `wrote` written at `offset`. As with pwrite, bytes after the written range are
 * preserved. An append reuses the buffer's spare capacity, which no other view covers.
 */
function written(bytes: Uint8Array, offset: number, wrote: Uint8Array): Uint8Array {
  if (offset !== bytes.length)
    return concatBytes(bytes.subarray(0, offset), wrote, bytes.subarray(offset + wrote.length))
  const length = offset + wrote.length
  const hasCapacity = bytes.byteOffset === 0 && bytes.buffer.byteLength >= length
  const wider = hasCapacity
    ? new Uint8Array(bytes.buffer, 0, length)
    : new Uint8Array(2 * length).subarray(0, length)
  if (!hasCapacity) wider.set(bytes)
  wider.set(wrote, offset)
  return wider
}

function writeFailure(faults: DiskFaults, random: Prng): Fault | undefined {
  if (faults.full) return new Fault('disk/full', 'the disk is full')
  if (random.chance(faults.failWrite)) return new Fault('disk/failed', 'the disk failed to write')
  return undefined
}
