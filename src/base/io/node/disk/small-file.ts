/** Synchronous access to small files by path. A power cut leaves either the old content or the new one. */
import { randomUUID } from 'node:crypto'
import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import type { Logger } from '#base/io/logger.ts'
import { decodeChecked, encodeChecked } from '#base/io/storage/checked-file.ts'
import { messageOf } from '#base/lib/fault.ts'
import { syncDirectory } from './make-directory.ts'

/** Replaces a file with a text and its checksum. Throws like `replaceFile`. */
export function writeCheckedFile(path: string, text: string, mode?: number): void {
  replaceFile(path, encodeChecked(text), mode)
}

/** Returns the text of a file that can be rebuilt, or undefined if it is missing, unreadable or damaged. */
export function readCheckedFile(path: string, log: Logger): string | undefined {
  try {
    const text = decodeChecked(readFileSync(path))
    if (text === undefined) log.warn('ignoring a damaged file', { path })
    return text
  } catch (error) {
    const isDiskError = (error as NodeJS.ErrnoException).code === 'EIO'
    log[isDiskError ? 'warn' : 'debug']('cannot read file', { path, error: messageOf(error) })
    return undefined
  }
}

/**
 * Replaces a file atomically and durably, even if other processes do so at the same time. It adds no checksum, so use it
 * for files that people or other programs read.
 *
 * @throws the error of the system call
 */
export function replaceFile(path: string, content: string | Uint8Array, mode = 0o666): void {
  const unfinished = `${path}.${randomUUID()}`
  try {
    writeFileSync(unfinished, content, { mode, flush: true })
    renameSync(unfinished, path)
  } finally {
    rmSync(unfinished, { force: true })
  }
  syncDirectory(dirname(path))
}
