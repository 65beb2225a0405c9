/**
 * Decodes the three tables of a state dump, which are named and laid out like reth's (docs/reference/state-dump.md). A
 * table may be split over several files. Nothing in a dump is trusted until its state root has been computed.
 */
import { codeFromRethJson } from '#ethereum/chain/codec/reth-bytecode.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes, fromHex, toHex, tryFromHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { type Entry, HASH_BYTES, NO_SLOT } from '#store/base-state/entries.ts'
import { encodeAccount, encodeSlot } from '#store/rows/rows.ts'
import { type DumpFile, malformed, readRows } from './dump-file.ts'

export const DUMP_TABLES = ['HashedAccounts', 'HashedStorages', 'Bytecodes'] as const
export type DumpTable = (typeof DUMP_TABLES)[number]
/** The files of each table, in order. */
export type Dump = Readonly<Record<DumpTable, readonly DumpFile[]>>

const NO_CODE = fromHex(EMPTY_CODE_HASH)

type Fields = Readonly<Record<string, unknown>>
/** Decodes a row from its key and value. Returns undefined if the value is malformed. */
type Decode<T> = (key: Uint8Array, value: unknown) => T | undefined

/** Reads the rows of one table in order. It holds only one *piece* in memory, about a megabyte of a file. */
export class TableReader<T> {
  readonly #files: readonly DumpFile[]
  readonly #decode: Decode<T>
  readonly #pieceBytes: number | undefined

  /** Where the next piece starts, in bytes from the start of the table's first file. */
  #next: number
  /** Where the piece in memory starts, in bytes from the start of the table's first file. */
  position: number
  /** The remaining rows of that piece, last first. */
  rows: T[] = []

  constructor(
    files: readonly DumpFile[],
    decode: Decode<T>,
    { position, pieceBytes }: { readonly position: number; readonly pieceBytes: number | undefined },
  ) {
    this.#files = files
    this.#decode = decode
    this.#pieceBytes = pieceBytes
    this.#next = position
    this.position = position
  }

  /**
   * Reads the next piece that has rows, and returns its first row, or undefined at the end of the table.
   * @throws Fault state-import/malformed, state-import/mismatch
   */
  async refill(): Promise<T | undefined> {
    let start = 0
    for (const file of this.#files) {
      while (this.#next < start + file.size) {
        const { rows, next } = await readRows(file, this.#next - start, this.#pieceBytes)
        this.position = this.#next
        this.#next = start + next
        this.rows = rows.map((row) => this.#decodeRow(row, file)).reverse()
        if (rows.length > 0) return this.rows.at(-1)
      }
      start += file.size
    }

    this.position = this.#next
    return undefined
  }

  #decodeRow(row: unknown, file: DumpFile): T {
    const key = Array.isArray(row) && row.length === 2 ? hashIn(row[0]) : undefined
    const decoded = key && this.#decode(key, (row as unknown[])[1])
    if (decoded !== undefined) return decoded
    throw malformed(file, `this is not a row of its table: ${JSON.stringify(row).slice(0, 300)}`)
  }
}

/** Decodes a row of HashedAccounts. Returns undefined if it is malformed. */
export function decodeAccountRow(account: Uint8Array, value: unknown): Entry | undefined {
  const { nonce: count, balance: wei, bytecode_hash: hash } = fieldsIn(value)
  const nonce = integerIn(Number.isSafeInteger(count) ? `0x${(count as number).toString(16)}` : count, 8)
  const balance = integerIn(wei, 32)
  const codeHash = hash === null ? NO_CODE : hashIn(hash)
  if (nonce === undefined || balance === undefined || codeHash === undefined) return undefined
  return { account, slot: NO_SLOT, value: encodeAccount(nonce, balance, codeHash) }
}

/** Decodes a row of HashedStorages. Returns undefined if it is malformed. A zero slot gets an empty value. */
export function decodeSlotRow(account: Uint8Array, value: unknown): Entry | undefined {
  const fields = fieldsIn(value)
  const slot = hashIn(fields['key'])
  const word = integerIn(fields['value'], 32)
  return slot && word && { account, slot, value: encodeSlot(word) }
}

/**
 * Decodes a row of Bytecodes. Returns undefined if it is malformed.
 * @throws Fault state-import/mismatch if the code does not have the hash in its key
 */
export function decodeCodeRow(hash: Uint8Array, value: unknown): Uint8Array | undefined {
  const code = codeFromRethJson(value)
  if (code === undefined || equalBytes(keccak256(code), hash)) return code
  throw new Fault(
    'state-import/mismatch',
    `the dump is damaged: the code under ${toHex(hash)} in Bytecodes has another hash. Write the dump again`,
  )
}

function fieldsIn(value: unknown): Fields {
  return typeof value === 'object' && value !== null ? (value as Fields) : {}
}

function bytesIn(value: unknown): Uint8Array | undefined {
  return typeof value === 'string' ? tryFromHex(value) : undefined
}

function hashIn(value: unknown): Uint8Array | undefined {
  const bytes = bytesIn(value)
  return bytes?.length === HASH_BYTES ? bytes : undefined
}

/**
 * Decodes a hexadecimal integer into exactly `length` bytes. Returns undefined if it is malformed or too
 * large.
 */
function integerIn(value: unknown, length: number): Uint8Array | undefined {
  if (typeof value !== 'string' || !value.startsWith('0x') || value.length === 2) return undefined
  if (value.length > 2 + 2 * length) return undefined
  return tryFromHex(`0x${value.slice(2).padStart(2 * length, '0')}`)
}
