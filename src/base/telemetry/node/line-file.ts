/**
 * Appends lines to a file asynchronously and in batches. A slow or full disk drops lines instead of delaying
 * the caller. The file is reopened for each batch, so external log rotation needs no signal.
 */
import { appendFile, rename, stat } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { requireFreeSpace } from '#base/io/node/disk/free-space.ts'

const BATCH_MS = 50
const OWNER_ONLY = { mode: 0o600 }

export interface LineFileOptions {
  /** The size from which the file is rotated to PATH.1. */
  readonly bytesMax: number
  /** Disk space that a regular file must leave free. */
  readonly floorBytes?: number
  readonly queuedBytesMax: number
  readonly onWritten: () => void
  readonly onLost: (lines: number, cause: unknown) => void
}

/**
 * Opens a file for batched appends, and creates it with mode 0600 if it is missing.
 *
 * @throws Fault disk/failed if the file is not writable
 */
export async function openLineFile(
  path: string,
  { bytesMax, floorBytes = 0, queuedBytesMax, onWritten, onLost }: LineFileOptions,
) {
  await appendFile(path, '', OWNER_ONLY).catch((cause: unknown) => {
    throw new Fault('disk/failed', `${path} cannot be written: ${messageOf(cause)}`, { path }, { cause })
  })

  const queue: string[] = []
  let queuedBytes = 0
  let writing: Promise<void> | undefined

  const write = async (lines: readonly string[]): Promise<void> => {
    const before = await stat(path).catch(() => undefined) // another program may have moved the file
    if (before?.isFile() && before.size >= bytesMax) await rename(path, `${path}.1`)

    // Skip the check for a pipe or a device, which takes no disk space.
    const isOnDisk = before === undefined || before.isFile()
    if (isOnDisk) requireFreeSpace(path, floorBytes)
    await appendFile(path, lines.join(''), OWNER_ONLY)
  }

  const drain = async (): Promise<void> => {
    while (queue.length > 0) {
      await sleep(BATCH_MS)
      const lines = queue.splice(0)
      queuedBytes = 0
      await write(lines).then(onWritten, (cause: unknown) => onLost(lines.length, cause))
    }
    writing = undefined
  }

  return {
    /** Queues a line, which must include its line feed. */
    append(line: string): void {
      if (queuedBytes + line.length > queuedBytesMax) return onLost(1, 'the disk is too slow')
      queue.push(line)
      queuedBytes += line.length
      writing ??= drain()
    },
    flushed: async (): Promise<void> => writing,
  }
}
