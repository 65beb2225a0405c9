/**
 * The scrub: reads a whole store or chunk directory, so that damage is found even if nobody else reads it. The reads
 * themselves check and report it. A cursor in the same directory lets a pass continue after a restart.
 */
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fromHex, releaseIfLong, toHex } from '#base/lib/bytes.ts'
import type { Fault } from '#base/lib/fault.ts'
import { type KeyValue, reading, type Table, TABLES } from '#base/io/storage/key-value.ts'
import { collectFault, type Repository } from '#cluster/snapshot/repository/repository.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { dataFile } from '#store/lmdb/data-file.ts'
import type { LmdbOptions } from '#store/lmdb/key-value.ts'
import { openWatched } from './open-refillable.ts'

/** The limits of one read transaction, which keeps the writer from reusing pages. */
const STEP = { bytesMax: 1 << 20, msMax: 200 }
/** A row counts as at least this many bytes, which bounds the CPU time of a step. */
const ROW_BYTES_MIN = 128
const FIRST_KEY = Uint8Array.of(0)
const SAVE_INTERVAL_MS = 1_000

interface Step {
  readonly bytes: number
  /** Where the next step begins. */
  readonly cursor: string
}

/** Reads from a cursor to the end, in steps. It starts at the beginning if the cursor is empty or malformed. */
export type Scan = (cursor: string) => Iterable<Step> | AsyncIterable<Step>

/** Runs or continues one pass over `directory`, and awaits `pace` with the bytes of each step. */
export async function scrub(
  directory: string,
  scan: Scan,
  pace: (bytes: number) => Promise<void>,
): Promise<void> {
  const file = join(directory, 'scrub-cursor')
  let savedMs = Number.NEGATIVE_INFINITY
  for await (const { bytes, cursor } of scan(ifPossible(() => readFileSync(file, 'utf8')) ?? '')) {
    if (performance.now() - savedMs >= SAVE_INTERVAL_MS) {
      ifPossible(() => writeFileSync(file, cursor))
      savedMs = performance.now()
    }
    await pace(bytes)
  }
  rmSync(file, { force: true })
}

/** Opens a store for one `scanStore`, which marks it if it is damaged. */
export async function* scanStoreAt(options: LmdbOptions, cursor = ''): AsyncGenerator<Step> {
  const kv = openWatched({ floorBytes: 0, ...options })
  try {
    for (const step of scanStore(kv, cursor)) {
      yield step
      if (!existsSync(dataFile(options.path))) return // a deleted file keeps its space while it is open
    }
  } finally {
    await kv.close()
  }
}

/** Reads every row of every table, which checks all of their pages. @throws Fault store/damaged */
export function* scanStore(kv: Pick<KeyValue, 'read'>, cursor = ''): Generator<Step> {
  const [, first, key] = /^(\w+) 0x((?:[0-9a-f]{2}){1,480})$/.exec(cursor) ?? []
  for (const table of TABLES.slice(Math.max(0, TABLES.indexOf(first as Table))))
    for (let from: Uint8Array | undefined = table === first ? fromHex(`0x${key}`) : FIRST_KEY; from; ) {
      const { bytes, next } = readRows(kv, table, from)
      yield { bytes, cursor: `${table} ${toHex(next ?? from)}` }
      from = next
    }
}

/** Reads every manifest and chunk of a replica's snapshot directory, and collects the faults of the damaged ones. */
export async function* scanChunks(
  local: Repository,
  cursor = '',
  faults: Fault[] = [],
): AsyncGenerator<Step> {
  faults.push(...(await local.list()).faults)
  const chunks = (await local.first.list('chunks')).filter(({ file }) => file > cursor && !file.includes('.'))
  for (const { file: hash, bytes } of chunks.sort((a, b) => (a.file < b.file ? -1 : 1))) {
    const content = await collectFault(faults, local.get({ hash }))
    if (content !== undefined) releaseIfLong(content)
    yield { bytes, cursor: hash }
  }
}

function readRows(
  kv: Pick<KeyValue, 'read'>,
  table: Table,
  from: Uint8Array,
): { bytes: number; next?: Uint8Array } {
  const untilMs = performance.now() + STEP.msMax
  return reading(kv, (tx) => {
    let bytes = 0
    for (let row = tx.seek(table, from); row !== undefined; row = tx.next(table)) {
      if (bytes >= STEP.bytesMax || (bytes > 0 && performance.now() > untilMs))
        return { bytes, next: row.key.slice() }
      bytes += Math.max(ROW_BYTES_MIN, row.key.length + row.value.length)
    }
    return { bytes }
  })
}
