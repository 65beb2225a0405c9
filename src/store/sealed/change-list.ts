/**
 * A block's list of changed keys in a sealed segment. It names each key by a short prefix of its hash, and a reader
 * keeps those timelines under the prefix that have a version at the block. A list thus costs about four bytes for each
 * change, and stays valid when segments are merged. With sizes in bytes:
 *
 *     row   = block hash 32 ‖ 1 if the block had plain keys ‖ groups
 *     group = account prefix 4 ‖ 2 × count + (1 if a storage was cleared), as LEB128 ‖ count × slot prefix 3
 *
 * The row of a block before the segment has only the hash, for BLOCKHASH.
 */
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import { ByteReader, ByteWriter } from '#store/codec/bytes.ts'
import { cellsOf, columnOf } from '#store/rows/delta-columns.ts'
import type { ChangedKeys } from '#store/changed-keys.ts'
import type { SegmentReader } from './segment-reader.ts'
import { blockKey, Cleared, Kind, keyOfKind, padded, taggedOf, type Timeline } from './timeline.ts'

const ACCOUNT_PREFIX_BYTES = 4
const SLOT_PREFIX_BYTES = 3
const LISTED_KINDS: readonly number[] = [Kind.cleared, Kind.account, Kind.slot]
const ADDRESS_BYTES = 20
const EMPTY = new Uint8Array(0)

/** Encodes the row of a block from the keys of its timelines. */
export function encodeChangeList(
  hash: Uint8Array,
  all: readonly Uint8Array[],
  { hasPlainKeys }: { readonly hasPlainKeys: boolean },
): Uint8Array {
  const out = new ByteWriter()
  out.raw(hash)
  out.u8(Number(hasPlainKeys))

  const changed = all.filter((key) => LISTED_KINDS.includes(key[HASH_BYTES] as number))
  const groups = Map.groupBy(changed, (key) => prefixAt(key, 0, ACCOUNT_PREFIX_BYTES))
  for (const [account, keys] of [...groups].sort(([a], [b]) => a - b)) {
    // A reader visits all slots of a cleared account, so they need no prefixes.
    const isCleared = keys.some((key) => key[HASH_BYTES] === Kind.cleared)
    const slots = isCleared ? [] : keys.filter((key) => key[HASH_BYTES] === Kind.slot)
    const prefixes = new Set(slots.map((key) => prefixAt(key, HASH_BYTES + 1, SLOT_PREFIX_BYTES)))

    out.u32(account)
    out.varint(2 * prefixes.size + Number(isCleared))
    for (const prefix of [...prefixes].sort((a, b) => a - b))
      out.raw(Uint8Array.of(prefix >>> 16, prefix >>> 8, prefix))
  }
  return out.done()
}

function prefixAt(key: Uint8Array, at: number, length: number): number {
  let prefix = 0
  for (let i = at; i < at + length; i++) prefix = 256 * prefix + (key[i] as number)
  return prefix
}

/** What one block has changed of one account. */
interface AccountChanges {
  readonly hash: Uint8Array
  readonly address: Uint8Array | undefined
  readonly account: Timeline | undefined
  readonly slots: readonly Timeline[]
  /** True if the account had storage, and no longer exists. */
  readonly isCleared: boolean
}

/**
 * Lists the keys that a block of the segment has changed.
 *
 * @throws Fault history/unavailable
 */
export function readChangeList(segment: SegmentReader, number: number): ChangedKeys {
  const from = new ByteReader(segment.constant(blockKey(number)) as Uint8Array, HASH_BYTES)
  const hadPlainKeys = from.u8() === 1

  const all: AccountChanges[] = []
  while (!from.ended) {
    const accountPrefix = from.raw(ACCOUNT_PREFIX_BYTES)
    const header = from.varint()
    const slotPrefixes = Array.from({ length: header >>> 1 }, () => from.raw(SLOT_PREFIX_BYTES))
    const wanted = header % 2 === 1 ? [EMPTY] : slotPrefixes

    for (const key of segment.keysUnder(accountPrefix, HASH_BYTES))
      all.push(changesOf(segment, key, { number, slotPrefixes: wanted }))
  }

  const accounts = all.filter(({ account }) => account !== undefined)
  const cleared = all.filter(({ isCleared }) => isCleared)
  const keys = [...accounts.map(({ account }) => account as Timeline), ...all.flatMap(({ slots }) => slots)]
  const changed = { keys: keys.map(({ key }) => taggedOf(key)), cleared: cleared.map(({ hash }) => hash) }

  // A delta has no plain keys for the slots of a cleared account.
  const listed = all.flatMap(({ slots, address, isCleared }) =>
    isCleared ? [] : slots.map(({ plain }) => ({ address, plain })),
  )
  if (!hadPlainKeys || listed.some(({ plain }) => plain === undefined)) return changed

  const column = (cells: readonly (Uint8Array | undefined)[], width: number): Uint8Array =>
    columnOf(
      cells.map((cell) => padded(cell as Uint8Array, width)),
      width,
    )
  const addressesOf = (owners: readonly Pick<AccountChanges, 'address'>[]): Uint8Array =>
    column(
      owners.map(({ address }) => address),
      ADDRESS_BYTES,
    )
  const preimages = {
    addresses: addressesOf(accounts),
    slotAddresses: addressesOf(listed),
    slotKeys: column(
      listed.map(({ plain }) => plain),
      HASH_BYTES,
    ),
    cleared: addressesOf(cleared),
  }
  return { ...changed, preimages }
}

/** Finds the timelines of an account, and of its slots under the prefixes, that have a version at the block. */
function changesOf(
  segment: SegmentReader,
  hash: Uint8Array,
  { number, slotPrefixes }: { readonly number: number; readonly slotPrefixes: readonly Uint8Array[] },
): AccountChanges {
  const changedAt = (key: Uint8Array): Timeline | undefined => {
    const found = segment.timelineFrom(key, number)
    return found?.versions[0]?.block === number ? found : undefined
  }

  const owner = slotPrefixes.length > 0 ? segment.constant(keyOfKind(hash, Kind.owner)) : undefined
  const clearing = changedAt(keyOfKind(hash, Kind.cleared))?.versions[0]?.value
  const flags = clearing?.[0]
  const rewritten = new Set(cellsOf(clearing?.subarray(1) ?? EMPTY, HASH_BYTES).map((slot) => wordKey(slot)))
  const account = changedAt(keyOfKind(hash, Kind.account))
  const slots = slotPrefixes
    .flatMap((prefix) => [...segment.keysUnder(keyOfKind(hash, Kind.slot, prefix), 2 * HASH_BYTES + 1)])
    .filter((key) => !rewritten.has(wordKey(key, HASH_BYTES + 1)))
    .flatMap((key) => changedAt(key) ?? [])

  const hadStorage = flags !== undefined && (slots.length > 0 || (flags & Cleared.incomplete) !== 0)
  const isCleared = hadStorage && (flags & Cleared.recreated) === 0
  return { hash, address: owner ?? account?.plain, account, slots, isCleared }
}
