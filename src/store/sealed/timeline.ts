/**
 * The rows of a sealed segment. A *timeline* has a key's changes in ascending order, each as its block and the value
 * that it replaced. A key is thus stored once for up to `VERSIONS_PER_ROW` changes. With sizes in bytes:
 *
 *     row key = key ‖ block of its last version 4
 *     row     = length of the plain key + 1, or 0 ‖ plain key without leading zeros ‖ versions
 *     version = block ‖ 2 × length of the rest + (1 if it shares a prefix) ‖ [shared length] ‖ rest of the value
 *
 * Numbers without a size are LEB128. The first block is a distance back from the row's last one, and each further one
 * a distance from the one before. A value omits the prefix that it shares with the one before.
 *
 * Keys begin with a hash and a byte for their kind, so that they sort like the state: by account, and then by slot.
 */
import type { Row } from '#base/io/storage/key-value.ts'
import { concatBytes, equalBytes, shortLived, trimZeros } from '#base/lib/bytes.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import { VERSION_BYTES } from '#store/chunks/chunk.ts'
import { sharedBytes } from '#store/chunks/page.ts'
import { ByteReader, ByteWriter, getU32, putU32, u32 } from '#store/codec/bytes.ts'
import { ACCOUNT_KEY_BYTES, Tag } from '#store/rows/rows.ts'

/** The kinds of keys. A *constant* has one version, at block 0. */
export const Kind = {
  /** `account`, a constant: the address of an account that has slots here. */
  owner: 0,
  /**
   * `account`: its storage was cleared. The value is a byte of `Cleared` flags, and the hashes of the slots that have a
   * version at that block although it wrote them again with the same value.
   */
  cleared: 1,
  account: 2,
  /** `account ‖ slot hash` */
  slot: 3,
  /** `account ‖ slot`, a constant: a slot that a block has deleted. Only stores that can list slots write it. */
  deleted: 4,
  /** `account ‖ slot hash`, a constant: likewise, if the slot's plain key is unknown. */
  deletedHash: 5,
  /** `code hash`, a constant: code that a change has replaced. */
  code: 6,
  /** `NO_ACCOUNT ‖ number`, a constant: a block's hash and its list of changes (change-list.ts). */
  block: 7,
  /** `NO_ACCOUNT ‖ account ‖ slot hash`: a slot that belongs in a later segment, whose block cleared it unseen. */
  late: 8,
} as const

/** The flags of a cleared storage. */
export const Cleared = {
  /** The segment may lack some of its slots. */
  incomplete: 1,
  /** The block has created the account again. */
  recreated: 2,
} as const

/** Takes the place of the account in keys that have none, which therefore sort last. */
export const NO_ACCOUNT: Uint8Array = new Uint8Array(HASH_BYTES).fill(0xff)
const VERSIONS_PER_ROW = 32
/** A shorter common prefix is stored again, because its length would take as much. */
const SHARED_BYTES_MIN = 2
const EMPTY = new Uint8Array(0)

export interface Version {
  readonly block: number
  readonly value: Uint8Array
}

export interface Timeline {
  readonly key: Uint8Array
  /** The address of an account, or the unhashed key of a slot, without leading zeros. */
  readonly plain?: Uint8Array | undefined
  readonly versions: readonly Version[]
}

/** Builds a key from an account or code hash, a kind, and what follows it. */
export function keyOfKind(hash: Uint8Array, kind: number, rest: Uint8Array = EMPTY): Uint8Array {
  const key = shortLived(HASH_BYTES + 1 + rest.length)
  key.set(hash)
  key[HASH_BYTES] = kind
  key.set(rest, HASH_BYTES + 1)
  return key
}

/** Returns the key of a block's row. */
export const blockKey = (number: number): Uint8Array => keyOfKind(NO_ACCOUNT, Kind.block, u32(number))

/** Converts a tagged key of the store to the key of its timeline. */
export function keyOfTagged(tagged: Uint8Array): Uint8Array {
  const kind = tagged[0] === Tag.slot ? Kind.slot : Kind.account
  return keyOfKind(tagged.subarray(1, ACCOUNT_KEY_BYTES), kind, tagged.subarray(ACCOUNT_KEY_BYTES))
}

/** Converts the key of an account's or a slot's timeline to the store's tagged key. */
export function taggedOf(key: Uint8Array): Uint8Array {
  const tag = key[HASH_BYTES] === Kind.slot ? Tag.slot : Tag.account
  return concatBytes(Uint8Array.of(tag), key.subarray(0, HASH_BYTES), key.subarray(HASH_BYTES + 1))
}

/** Returns the key of a row, or the key to seek for a timeline's first change at or after a block. */
export function atBlock(key: Uint8Array, block: number): Uint8Array {
  const versioned = shortLived(key.length + VERSION_BYTES)
  versioned.set(key)
  putU32(versioned, key.length, block)
  return versioned
}

/** Creates the timeline of one change. */
export function changeAt(key: Uint8Array, version: Version, plain?: Uint8Array): Timeline {
  return { key, plain, versions: [version] }
}

/** Creates the timeline of a constant. */
export function constant(key: Uint8Array, value: Uint8Array = EMPTY): Timeline {
  return changeAt(key, { block: 0, value })
}

/** Restores the leading zeros of a plain key. */
export function padded(plain: Uint8Array, length: number): Uint8Array {
  return concatBytes(new Uint8Array(length - plain.length), plain)
}

/** Joins timelines of one key. Of two versions at the same block, the first is kept. */
export function joinTimelines(parts: readonly Timeline[]): Timeline {
  const versions = parts
    .flatMap((part) => part.versions)
    .sort((a, b) => a.block - b.block)
    .filter(({ block }, i, all) => block !== all[i - 1]?.block)
  return { key: (parts[0] as Timeline).key, plain: parts.find(({ plain }) => plain)?.plain, versions }
}

/** Appends the rows of a timeline to `rows`. */
export function encodeTimeline({ key, plain, versions }: Timeline, rows: Row[]): void {
  const trimmed = plain && trimZeros(plain)

  for (let from = 0; from < versions.length; from += VERSIONS_PER_ROW) {
    const group = versions.slice(from, from + VERSIONS_PER_ROW)
    const last = (group.at(-1) as Version).block
    const out = new ByteWriter(64)
    out.u8(trimmed === undefined ? 0 : trimmed.length + 1)
    out.raw(trimmed ?? EMPTY)

    let before: Version | undefined
    for (const version of group) {
      const { block, value } = version
      const common = sharedBytes(before?.value ?? EMPTY, value)
      const shared = common < SHARED_BYTES_MIN ? 0 : common

      out.varint(before === undefined ? last - block : block - before.block)
      out.varint(2 * (value.length - shared) + Number(shared > 0))
      if (shared > 0) out.varint(shared)
      out.raw(value.subarray(shared))
      before = version
    }
    rows.push({ key: atBlock(key, last), value: out.done() })
  }
}

/** Decodes one row. The result may share memory with it. */
export function decodeTimeline(row: Row): Timeline {
  const cursor = new VersionCursor(row)
  const versions: Version[] = []
  while (cursor.next()) versions.push({ block: cursor.block, value: cursor.value() })
  return { key: row.key.subarray(0, -VERSION_BYTES), plain: cursor.plain(), versions }
}

/** Steps through the versions of a row, and builds only the values that are asked for. */
export class VersionCursor {
  /** The blocks of the current version and of the one before it, or -1. */
  block = -1
  previousBlock = -1

  readonly #bytes: Uint8Array
  readonly #from: ByteReader
  readonly #lastBlock: number
  /** For each version so far: the length of its shared prefix, and where the rest begins and ends. */
  readonly #parts: number[] = []

  constructor({ key, value }: Row) {
    this.#bytes = value
    this.#from = new ByteReader(value, Math.max(1, value[0] as number))
    this.#lastBlock = lastBlockOf(key)
  }

  plain(): Uint8Array | undefined {
    return this.#bytes[0] === 0 ? undefined : this.#bytes.subarray(1, this.#bytes[0])
  }

  /** Moves to the next version. Returns false at the end of the row. */
  next(): boolean {
    const from = this.#from
    if (from.ended) return false

    const distance = from.varint()
    this.previousBlock = this.block
    this.block = this.block < 0 ? this.#lastBlock - distance : this.block + distance

    const header = from.varint()
    const shared = header % 2 === 0 ? 0 : from.varint()
    const start = from.skip(header >>> 1)
    this.#parts.push(shared, start, start + (header >>> 1))
    return true
  }

  value(): Uint8Array {
    const parts = this.#parts
    let at = parts.length - 3
    let missing = parts[at] as number
    const rest = this.#bytes.subarray(parts[at + 1], parts[at + 2])
    if (missing === 0) return rest

    // Fill the shared prefix from its end, out of ever older versions.
    const value = new Uint8Array(missing + rest.length)
    value.set(rest, missing)
    for (at -= 3; missing > 0; at -= 3)
      for (const shared = parts[at] as number; missing > shared; missing--)
        value[missing - 1] = this.#bytes[(parts[at + 1] as number) + missing - 1 - shared] as number
    return value
  }
}

/** Reports whether two row keys belong to the same timeline. */
export function isSameTimeline(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && sharedBytes(a, b) >= a.length - VERSION_BYTES
}

/** Reports whether a key begins with `prefix`. */
export function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  return equalBytes(key.subarray(0, prefix.length), prefix)
}

function lastBlockOf(rowKey: Uint8Array): number {
  return getU32(rowKey, rowKey.length - VERSION_BYTES)
}
