/**
 * Reserves disk space for a store that is written through its memory map, where a full disk raises SIGBUS and
 * kills the process instead of returning an error.
 *
 * Before each transaction, zeros are written after the last page through the file descriptor, where a full
 * disk is an ordinary ENOSPC. A transaction that may outgrow the reserve checks the free space as it grows,
 * and aborts if the disk is nearly full.
 */
import { closeSync, openSync, writeSync } from 'node:fs'
import { constants } from 'node:os'
import { Fault } from '#base/lib/fault.ts'
import { findShortage, freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import type { WriteSpace } from '#base/io/storage/key-value.ts'
import { PAGE_BYTES } from './data-file.ts'
import { storeLimits } from './limits.ts'

const RESERVE_BYTES = storeLimits.diskReserveBytes.value
/**
 * Zeros are written one page at a time, as LMDB writes. After larger writes the kernel caches large folios,
 * and the first write to each page through the map then checks every block of the folio. That costs 15 ms of
 * system time per mainnet block instead of 2 ms (Linux 6.18, ext4).
 */
const STEP_BYTES = PAGE_BYTES
/** A row dirties its own page and, when a page splits, a share of the parent and sibling pages. */
const PAGES_PER_ROW = 2
/** Rows between two checks of the free space. */
const ROWS_PER_CHECK = 256
/** Rows that fit into the reserve. */
const ROWS_RESERVED = RESERVE_BYTES / PAGE_BYTES / PAGES_PER_ROW

export interface Reserve {
  /**
   * Extends the reserve past the `usedBytes` of the store. Call it before each transaction.
   *
   * @throws Fault store/disk-low
   */
  ensure(usedBytes: number): void
  /**
   * Counts a row, and checks the free space if the reserve may run out. Call it before each row is written.
   *
   * @throws Fault store/disk-low
   */
  row(): void
  close(): void
}

/**
 * Opens the disk reserve of the data file at `path`.
 *
 * @param freeBytes returns the disk space that is available to unprivileged users
 */
export function openReserve(path: string, freeBytes = () => freeDiskBytes(path)): Reserve {
  const file = openSync(path, 'r+')
  const zeros = new Uint8Array(STEP_BYTES)
  let reservedBytes = 0
  let rows = 0
  let nextCheckAt = 0

  return {
    ensure(usedBytes) {
      rows = 0
      nextCheckAt = ROWS_RESERVED - ROWS_PER_CHECK

      // Never write zeros below the used size: a transaction may have grown past the reserve.
      if (reservedBytes < usedBytes) reservedBytes = usedBytes
      try {
        while (reservedBytes < usedBytes + RESERVE_BYTES)
          reservedBytes += writeSync(file, zeros, 0, zeros.length, reservedBytes)
      } catch (cause) {
        throw diskLow(path, cause)
      }
    },

    row() {
      if (++rows < nextCheckAt) return
      nextCheckAt = rows + ROWS_PER_CHECK

      // Require the space for the rows until the next check, plus a margin for other processes that write to
      // the disk.
      if (freeBytes() < RESERVE_BYTES + ROWS_PER_CHECK * PAGES_PER_ROW * PAGE_BYTES) throw noSpace(path)
    },
    close: () => closeSync(file),
  }
}

/**
 * Creates the check that precedes each transaction. While less than `floorBytes` (the *floor*) is free on the
 * disk, it admits only pruning and similar upkeep, whose transactions pass `space = 'reserve'`. It rejects
 * these too once they have grown the store by `pruningReserveBytes`. They need that allowance because LMDB
 * copies each page that it changes, so that even a deletion takes space.
 *
 * The check returns whether the disk is below the floor, or throws Fault store/disk-low.
 */
export function createFloorCheck(path: string, floorBytes: number) {
  let usedAtFloorBytes: number | undefined
  return (usedBytes: number, space?: WriteSpace): boolean => {
    const shortage = findShortage(path, floorBytes)
    if (shortage === undefined) {
      usedAtFloorBytes = undefined
      return false
    }

    usedAtFloorBytes ??= usedBytes
    if (space !== 'reserve' || usedBytes - usedAtFloorBytes > storeLimits.pruningReserveBytes.value)
      throw new Fault('store/disk-low', shortage, { path })
    return true
  }
}

/** The error codes of a full disk or an exceeded quota. Node reports them as names, and LMDB as numbers. */
const NO_SPACE_CODES: readonly unknown[] = [
  'ENOSPC',
  'EDQUOT',
  constants.errno.ENOSPC,
  constants.errno.EDQUOT,
]

/**
 * Converts a full disk or exceeded quota into a fault, and returns any other error unchanged. If part of a
 * write still fits, LMDB reports EIO (lmdb 3.5.6), and only the free space distinguishes that from a failing
 * disk.
 */
export function diskLow(path: string, cause: unknown): unknown {
  const { code } = cause as NodeJS.ErrnoException
  const isPartialWrite = (code as unknown) === constants.errno.EIO && freeDiskBytes(path) < RESERVE_BYTES
  return isPartialWrite || NO_SPACE_CODES.includes(code) ? noSpace(path, cause) : cause
}

function noSpace(path: string, cause?: unknown): Fault {
  return new Fault(
    'store/disk-low',
    `the disk of ${path} has less than ${RESERVE_BYTES >> 20} MiB free: writing resumes once space is freed`,
    { path },
    cause === undefined ? {} : { cause },
  )
}
