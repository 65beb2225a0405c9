/**
 * Builds a segment backwards from old blocks' changes. It checks that each value after a block is the one that the
 * replica has for that block, which finds a missed change of any key that the import meets again.
 *
 * No source lists the untouched slots of an account that was destroyed before Cancun. Such storage is marked as
 * incomplete. When an older block writes one of its slots, that value is the one that was destroyed, and it is kept as a
 * *late* row until `completeRows` moves it to the segment of the destroying block.
 */
import type { Row } from '#base/io/storage/key-value.ts'
import { compareBytes, concatBytes, equalBytes, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import type { SealedSegment } from '#store/chunks/manifest.ts'
import type { SortedRows } from '#store/chunks/sorted-rows.ts'
import { codeHashIn, encodeSlot } from '#store/rows/rows.ts'
import type { UnknownSlot } from '#store/sealed/sealed-history.ts'
import { mergeSegmentRows, SegmentBuilder } from '#store/sealed/segment-builder.ts'
import {
  changeAt,
  Cleared,
  constant,
  decodeTimeline,
  encodeTimeline,
  Kind,
  keyOfKind,
  NO_ACCOUNT,
  taggedOf,
  type Timeline,
  type Version,
} from '#store/sealed/timeline.ts'
import type { OldChange, OldChanges } from './old-changes.ts'

const EMPTY = new Uint8Array(0)

/** A block's changes, with the slots that the node has listed for each destroyed account, by its address in hex. */
export interface ImportedBlock extends OldChanges {
  readonly header: Header
  readonly listed: ReadonlyMap<string, readonly { readonly hash: Uint8Array; readonly value: Uint8Array }[]>
}

/** Returns a tagged key's value after the segment's last block. */
export type ReadLater = (tagged: Uint8Array) => Uint8Array | UnknownSlot

export class OlderSegment {
  readonly builder = new SegmentBuilder()
  /** Each key's oldest change so far, and the oldest block that has wiped each account. */
  readonly #oldest = new Map<string, Version>()
  readonly #wipedAt = new Map<string, number>()

  /**
   * Adds the parent of the last block. Nothing is added if it throws.
   *
   * @throws Fault history/unproven if the block contradicts the later state
   */
  add({ header, changes, wiped, codes, listed }: ImportedBlock, readLater: ReadLater): void {
    const block = header.number
    const byHash = new Map(codes.map((code) => [wordKey(keccak256(code)), code]))
    const timelines: Timeline[] = []

    for (const change of changes) {
      const { address, slot, before, after } = change
      const account = keccak256(address)
      const key = keyOfKind(account, slot ? Kind.slot : Kind.account, slot && keccak256(slot))
      timelines.push(changeAt(key, { block, value: before }, slot ?? address))
      if (slot !== undefined) timelines.push(constant(keyOfKind(account, Kind.owner), address))

      const known = this.#valueOf(key, readLater)
      if (known instanceof Uint8Array && !equalBytes(known, after)) throw contradiction(block, change)
      if (!(known instanceof Uint8Array) && after.length > 0) {
        const late = keyOfKind(NO_ACCOUNT, Kind.late, taggedOf(key).subarray(1))
        timelines.push(changeAt(late, { block: known.clearedAt, value: after }, slot))
      }

      const codeHash = slot === undefined ? codeHashIn(before) : undefined
      if (codeHash === undefined || equalBytes(codeHash, codeHashIn(after) ?? EMPTY)) continue
      const code = byHash.get(wordKey(codeHash))
      if (code === undefined) throw contradiction(block, change)
      timelines.push(constant(keyOfKind(codeHash, Kind.code), code))
    }

    for (const { address, isRecreated } of wiped) {
      const account = keccak256(address)
      const flags = Uint8Array.of(Cleared.incomplete | (isRecreated ? Cleared.recreated : 0))
      const rewritten = changes.flatMap((one) =>
        one.slot && equalBytes(one.address, address) && equalBytes(one.before, one.after)
          ? [keccak256(one.slot)]
          : [],
      )
      const value = concatBytes(flags, ...rewritten.sort(compareBytes))
      timelines.push(changeAt(keyOfKind(account, Kind.cleared), { block, value }))
      if (isRecreated) timelines.push(constant(keyOfKind(account, Kind.owner), address))
      for (const { hash, value } of listed.get(toHex(address)) ?? [])
        timelines.push(changeAt(keyOfKind(account, Kind.slot, hash), { block, value: encodeSlot(value) }))
    }

    for (const { address } of wiped) this.#wipedAt.set(wordKey(keccak256(address)), block)
    for (const { key, versions } of timelines)
      if (key[HASH_BYTES] === Kind.account || key[HASH_BYTES] === Kind.slot)
        this.#oldest.set(toHex(key), versions[0] as Version)
    this.builder.add({ header, timelines, hasPlainKeys: true, isInGap: false, unknown: wiped.length })
  }

  /** Returns a key's value before the oldest block so far. */
  #valueOf(key: Uint8Array, readLater: ReadLater): ReturnType<ReadLater> {
    const change = this.#oldest.get(toHex(key))
    const clearedAt = key[HASH_BYTES] === Kind.slot ? this.#wipedAt.get(wordKey(key)) : undefined
    if (clearedAt !== undefined && clearedAt < (change?.block ?? Number.POSITIVE_INFINITY))
      return { clearedAt }
    return change?.value ?? readLater(taggedOf(key))
  }
}

function contradiction(block: number, { address, slot }: OldChange): Fault {
  const what = slot === undefined ? toHex(address) : `slot ${toHex(slot)} of ${toHex(address)}`
  return new Fault(
    'history/unproven',
    `the node's change of ${what} in block ${block} contradicts the later state`,
  )
}

/** The key at which a segment's late rows begin. They are its last. */
export const FIRST_LATE_KEY = toHex(keyOfKind(NO_ACCOUNT, Kind.late))

/**
 * Returns a segment's rows with all slots of its cleared storages, and without late rows. Call it only after a root
 * check at an older block, which shows that no further slot is missing.
 *
 * @param late streams that have the late rows of the imported segments
 */
export function completeRows(
  { first, last }: SealedSegment,
  rows: SortedRows,
  late: readonly SortedRows[],
): SortedRows {
  const own = mapRows(rows, (row, out) => {
    const kind = row.key[HASH_BYTES]
    if (kind === Kind.late) return
    if (kind !== Kind.cleared) return void out.push(row)

    const timeline = decodeTimeline(row)
    const complete = ({ block, value }: Version) => ({
      block,
      value: value.with(0, (value[0] as number) & ~Cleared.incomplete),
    })
    encodeTimeline({ ...timeline, versions: timeline.versions.map(complete) }, out)
  })

  const found = late.map((stream) =>
    mapRows(stream, (row, out) => {
      if (row.key[HASH_BYTES] !== Kind.late) return
      const { key, plain, versions } = decodeTimeline(row)
      const account = key.subarray(HASH_BYTES + 1, 2 * HASH_BYTES + 1)
      const slotKey = keyOfKind(account, Kind.slot, key.subarray(2 * HASH_BYTES + 1))

      // Give each version a row, whose key then differs from those of the segment's own rows.
      for (const version of versions.filter(({ block }) => first <= block && block <= last.number))
        encodeTimeline(changeAt(slotKey, version, plain), out)
    }),
  )
  return mergeSegmentRows([own, ...found])
}

async function* mapRows(stream: SortedRows, map: (row: Row, out: Row[]) => void): SortedRows {
  for await (const rows of stream) {
    const out: Row[] = []
    for (const row of rows) map(row, out)
    yield out
  }
}
