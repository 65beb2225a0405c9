/**
 * The scrub: reads a whole store or a directory of snapshot chunks, so that damage is found even in data that
 * nothing else reads. The storage layer checks each read and reports damage. One complete read is a *pass*. A
 * cursor file in the same directory lets a pass continue after a restart.
 */
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { fromHex, releaseIfLong, toHex } from '#base/lib/bytes.ts'
import type { Fault } from '#base/lib/fault.ts'
import { type KeyValue, reading, type Table, TABLES } from '#base/io/storage/key-value.ts'
import { collectFault, type Repository } from '#cluster/snapshot/repository/repository.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { dataFile } from '#store/lmdb/data-file.ts'
import type { LmdbOptions } from '#store/lmdb/key-value.ts'
import { openWatched } from './open-refillable.ts'

/**
 * The limits of one step. A step is one read transaction, and must be short because it keeps the writer from
 * reusing pages.
 */
const STEP = { bytesMax: 1 << 20, msMax: 200 }
/** A row counts as at least this many bytes, which bounds the CPU time of a step. */
const ROW_BYTES_MIN = 128
const FIRST_KEY = Uint8Array.of(0)
/** How often the cursor file is written. */
const SAVE_INTERVAL_MS = 1_000

export interface Step {
  readonly bytes: number
  /** Where the next step begins. */
  readonly cursor: string
}

/** Reads from a cursor to the end, in steps. It starts at the beginning if the cursor is empty or malformed. */
export type Scan = (cursor: string) => Iterable<Step> | AsyncIterable<Step>

/**
 * Runs or continues one pass, and awaits `pace` with the bytes of each step.
 *
 * @param file the cursor file
 */
export async function scrub(file: string, scan: Scan, pace: (bytes: number) => Promise<void>): Promise<void> {
  const savedCursor = ifPossible(() => readFileSync(file, 'utf8')) ?? ''

  let savedMs = Number.NEGATIVE_INFINITY
  for await (const { bytes, cursor } of scan(savedCursor)) {
    if (performance.now() - savedMs >= SAVE_INTERVAL_MS) {
      ifPossible(() => writeFileSync(file, cursor))
      savedMs = performance.now()
    }
    await pace(bytes)
  }

  rmSync(file, { force: true })
}

/** Opens a store, reads it with `scanStore`, and closes it. A damaged store is marked for repair. */
export async function* scanStoreAt(options: LmdbOptions, cursor = ''): AsyncGenerator<Step> {
  const kv = openWatched({ floorBytes: 0, ...options })
  try {
    for (const step of scanStore(kv, cursor)) {
      yield step
      // Stop if the file has been deleted, because its disk space is not freed while it is open.
      if (!existsSync(dataFile(options.path))) return
    }
  } finally {
    await kv.close()
  }
}

/** Reads every row of every table, which checks all of their pages. @throws Fault store/damaged */
export function* scanStore(kv: Pick<KeyValue, 'read'>, cursor = ''): Generator<Step> {
  // A cursor is a table name and a key in hex, separated by a space.
  const [, firstTable, firstKey] = /^(\w+) 0x((?:[0-9a-f]{2}){1,480})$/.exec(cursor) ?? []
  const remainingTables = TABLES.slice(Math.max(0, TABLES.indexOf(firstTable as Table)))

  for (const table of remainingTables) {
    let from: Uint8Array | undefined = table === firstTable ? fromHex(`0x${firstKey}`) : FIRST_KEY
    while (from) {
      const { bytes, next } = readRows(kv, table, from)
      yield { bytes, cursor: `${table} ${toHex(next ?? from)}` }
      from = next
    }
  }
}

/**
 * Reads every chunk of a replica's snapshot directory, and every manifest, the file that lists a snapshot's
 * chunks. It adds the faults of the damaged ones to `faults`.
 */
export async function* scanChunks(
  local: Repository,
  cursor = '',
  faults: Fault[] = [],
): AsyncGenerator<Step> {
  faults.push(...(await local.list()).faults)

  // Read the chunks after the cursor, in the order of their hashes. A file with a dot in its name is not a
  // chunk.
  const chunks = (await local.first.list('chunks')).filter(({ file }) => file > cursor && !file.includes('.'))
  for (const { file: hash, bytes } of chunks.sort((a, b) => (a.file < b.file ? -1 : 1))) {
    const content = await collectFault(faults, local.get({ hash }))
    if (content !== undefined) releaseIfLong(content)
    yield { bytes, cursor: hash }
  }
}

/** Reads one step's rows, starting at the key `from`. Returns their size, and the next key unless the table has ended. */
function readRows(
  kv: Pick<KeyValue, 'read'>,
  table: Table,
  from: Uint8Array,
): { bytes: number; next?: Uint8Array } {
  const untilMs = performance.now() + STEP.msMax
  return reading(kv, (tx) => {
    let bytes = 0
    for (let row = tx.seek(table, from); row !== undefined; row = tx.next(table)) {
      const isStepOver = bytes >= STEP.bytesMax || (bytes > 0 && performance.now() > untilMs)
      if (isStepOver) return { bytes, next: row.key.slice() }
      bytes += Math.max(ROW_BYTES_MIN, row.key.length + row.value.length)
    }
    return { bytes }
  })
}
