import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { compareBytes, concatBytes } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import {
  addRange,
  resetSyncedState,
  readPacks,
  estimateSlotCount,
  readSyncedValue,
  decodeRange,
} from './synced-state.ts'
import { type StateSyncMarker, SYNC_MARKER_KEY, readSyncMarker } from './sync-marker.ts'
import { compareEntries, END_KEY, type Entry, FIRST_KEY, isEnd, keyOf, nextHash, NO_SLOT } from './entries.ts'
import { FIRST_ROW, OVERLAY, applyOverlay, putOverlay } from './local-layer.ts'
import { pack } from './packs.ts'

const prng = createPrng('copy')
const BLOCK = { number: 7, hash: `0x${'07'.repeat(32)}` as BlockHash }
const NOTHING = new Uint8Array(0)
/** Contracts share their slot hashes, as real ones do. */
const SLOTS = Array.from({ length: 200 }, () => prng.bytes(32))
const ENTRIES = randomEntries(60)

function randomEntries(accounts: number): Entry[] {
  return Array.from({ length: accounts }, () => prng.bytes(32))
    .flatMap((account) =>
      [NO_SLOT, ...SLOTS.slice(0, prng.pick([0, 0, 1, 5, 200]))].map((slot) => ({
        account,
        slot,
        value: prng.bytes(prng.between(1, slot === NO_SLOT ? 73 : 32)),
      })),
    )
    .sort(compareEntries)
}

/** Builds a synced state that holds the first `count` entries. */
function syncedStateOf(count: number) {
  const kv = memoryKeyValue()
  let from = resetSyncedState(kv, BLOCK).next
  for (let at = 0; at < count;) {
    const entries = ENTRIES.slice(at, (at = Math.min(count, at + prng.between(1, 300))))
    const to = at === ENTRIES.length ? END_KEY : keyOf(ENTRIES[at] as Entry)
    addRange(kv, { from, to, entries }, { readAt: BLOCK, secondsLeft: 0 })
    from = to
  }
  return { kv, tx: kv.read(), mark: reading(kv, readSyncMarker) as StateSyncMarker }
}

test('readSyncedValue returns a value or absent for covered keys, and undefined for all others', () => {
  const count = ENTRIES.length >> 1
  const { tx, mark } = syncedStateOf(count)
  for (const [i, entry] of ENTRIES.entries()) {
    assert.deepEqual(readSyncedValue(tx, mark, keyOf(entry)), i < count ? entry.value : undefined)
    const stranger = nextHash(entry.account)
    for (const key of [nextHash(keyOf(entry)), keyOf({ ...entry, account: stranger })])
      assert.deepEqual(readSyncedValue(tx, mark, key), compareBytes(key, mark.next) < 0 ? NOTHING : undefined)
  }
})

test('resetSyncedState never lets a stored key appear absent, wherever a crash interrupts it', () => {
  const { kv } = syncedStateOf(ENTRIES.length)
  const entry = ENTRIES[0] as Entry
  let clears = 0
  const clear: KeyValue['clear'] = (table) => {
    kv.clear(table)
    clears++
    reading(kv, (tx) => {
      const marker = readSyncMarker(tx)
      const value = marker && readSyncedValue(tx, marker, keyOf(entry))
      if (value !== undefined) assert.deepEqual(value, entry.value, `after clearing ${table}`)
    })
  }
  resetSyncedState({ ...kv, clear }, BLOCK)
  assert.ok(clears > 1)
})

test('readPacks yields each entry once for any page size, with the overlay applied', () => {
  const { tx, mark } = syncedStateOf(ENTRIES.length)
  const kept = [] as Entry[]
  const changes = randomEntries(10)
  for (const entry of ENTRIES)
    if (prng.chance(0.8)) kept.push(entry)
    else changes.push({ ...entry, value: prng.bytes(prng.between(0, 1)) })
  const overlay = memoryKeyValue()
  overlay.write((into) => changes.forEach((entry) => into.put(OVERLAY, keyOf(entry), entry.value)))
  const found: Entry[] = []
  for (let from = FIRST_KEY; !isEnd(from);) {
    const page = decodeRange(readPacks(tx, mark, { from, packsMax: prng.between(1, 3) }), from)
    const range = reading(overlay, (rows) => applyOverlay(rows, page, prng.between(1, 30)))
    found.push(...range.entries)
    from = range.to
  }
  assert.deepEqual(found, [...kept, ...changes].filter(({ value }) => value.length > 0).sort(compareEntries))
})

test('pack stores an account hash once and keeps the layout of format 1', () => {
  const account = prng.bytes(32)
  const slot = prng.bytes(32)
  const packs: Uint8Array[] = []
  const entries = [NO_SLOT, slot].map((each) => ({ account, slot: each, value: Uint8Array.of(0, 9) }))
  pack(entries, (bytes) => packs.push(bytes.slice()))
  assert.deepEqual(packs, [Uint8Array.of(0x82, ...account, 0, 9, 0x02, ...slot, 0, 9)])
})

test('decodeRange rejects a page that is truncated, unsorted or extends past its end key', () => {
  const { tx, mark } = syncedStateOf(ENTRIES.length)
  const { packs, to } = readPacks(tx, mark, { from: FIRST_KEY, packsMax: 1 })
  const wrong = [
    { packs: packs.subarray(0, -1), to },
    { packs: concatBytes(packs, packs), to },
    { packs, to: keyOf(ENTRIES[0] as Entry) },
    { packs, to: Uint8Array.of(0xff) },
  ]
  for (const page of wrong)
    assert.throws(() => decodeRange(page, FIRST_KEY), { code: 'state-sync/malformed' })
})

test('readSyncMarker rejects the format of a later release instead of dropping the data', () => {
  const kv = memoryKeyValue()
  kv.write((tx) => tx.put('meta', SYNC_MARKER_KEY, Uint8Array.of(2)))
  assert.throws(() => reading(kv, readSyncMarker), { code: 'state-sync/format' })
})

test('putOverlay rejects a row whose key or value has the wrong length', () => {
  for (const row of [
    { key: FIRST_ROW, value: new Uint8Array(74) },
    { key: FIRST_KEY, value: NOTHING },
  ])
    assert.throws(() => memoryKeyValue().write((tx) => putOverlay(tx, [row])), {
      code: 'state-sync/malformed',
    })
})

test('estimateSlotCount approximates the size of a contract from its packs', () => {
  const kv = memoryKeyValue()
  resetSyncedState(kv, BLOCK)
  addRange(kv, { from: FIRST_KEY, to: END_KEY, entries: ENTRIES }, { readAt: BLOCK, secondsLeft: 0 })
  const tx = kv.read()
  for (const [account, { length }] of Map.groupBy(ENTRIES, (entry) => entry.account))
    assert.ok(Math.abs(estimateSlotCount(tx, readSyncMarker(tx) as StateSyncMarker, account) - length) < 60)
})
