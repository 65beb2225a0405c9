/** Reads a whole database of reth, and damages one at random. */
import assert from 'node:assert/strict'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { compareBytes, equalBytes, toHex } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { Prng } from '#base/lib/prng.ts'
import { type Entry, FIRST_KEY, isEnd } from '#store/base-state/entries.ts'
import { computeStateRoot } from '#store/trie/compute-root.ts'
import { type Commit, readCommit } from '#replica/state-sync/reth/mdbx.ts'
import { readCheckpoint, readCode, readStateRange } from '#replica/state-sync/reth/tables.ts'
import { fileOf } from './reth-database.ts'

/**
 * Reads the block that the database has reached, and its state in ranges of `entriesMax` accounts and slots.
 * The resulting state `root` is undefined if a code is missing or wrong.
 */
export function readDatabase(image: Uint8Array, entriesMax: number) {
  const file = fileOf(() => image)
  const read = <T>(reader: (commit: Commit) => T): T =>
    (readCommit(file, reader) ?? assert.fail('nothing writes the file')).value

  const entries: Entry[] = []
  for (let from = FIRST_KEY; !isEnd(from);) {
    const range = read((commit) => readStateRange(commit, from, (count) => count >= entriesMax))
    assert.ok(compareBytes(from, range.to) < 0, 'every range moves on')
    entries.push(...range.entries)
    from = range.to
  }

  const codes = new Set<string>()
  const state = computeStateRoot(entries, (hash) => {
    codes.add(toHex(hash))
    const code = read((commit) => readCode(commit, hash))
    return code !== undefined && equalBytes(keccak256(code), hash)
  })
  const found = state.kind === 'root' ? { ...state, root: toHex(state.root) } : { root: undefined }
  return { ...read(readCheckpoint), ...found, codes: codes.size }
}

/** Damages `file` in place, or returns a damaged version of it. `page` returns a random page of the file. */
type Damage = (file: Uint8Array, page: () => Uint8Array, prng: Prng) => Uint8Array | void

const DAMAGES: Readonly<Record<string, Damage>> = {
  'a flipped bit': (_, page, prng) => {
    const bytes = page()
    const at = prng.between(0, bytes.length - 1)
    bytes[at] = (bytes[at] as number) ^ (1 << prng.between(0, 7))
  },
  'a wrong header or offset': (_, page, prng) => page().set(prng.bytes(2), prng.between(8, 40)),
  'a zeroed page': (_, page) => {
    page().fill(0)
  },
  'a page of noise': (_, page, prng) => {
    const bytes = page()
    bytes.set(prng.bytes(bytes.length - 20), 20)
  },
  "another page's content": (_, page) => {
    const target = page()
    const source = page()
    target.set(source.subarray(0, 16))
    target.set(source.subarray(20), 20)
  },
  'a branch whose children are all one page, or itself': (_, page, prng) => {
    const target = page()
    const child = page()
    const view = new DataView(target.buffer, target.byteOffset, target.length)
    const number = (prng.chance(0.5) ? target : child).slice(16, 20)
    target[10] = 1
    for (let i = 0; i < Math.min(100, view.getUint16(12, true) >> 1); i++) {
      const node = 20 + view.getUint16(20 + 2 * i, true)
      if (node + 4 <= target.length) target.set(number, node)
    }
  },
  truncation: (file, _, prng) => file.subarray(0, prng.between(0, file.length)),
}

/**
 * Reads damaged copies of a database. Each read must end, with a result or a Fault that names the problem.
 *
 * @returns the outcomes that have occurred
 */
export function fuzzDatabase(
  image: Uint8Array,
  { pageBytes, runs, prng }: { readonly pageBytes: number; readonly runs: number; readonly prng: Prng },
): string[] {
  const { root } = readDatabase(image, 100)
  const outcomes = new Set<string>()
  for (let run = 0; run < runs; run++) {
    const file = image.slice()
    const page = (): Uint8Array => {
      const at = pageBytes * prng.between(0, Math.floor(file.length / pageBytes) - 1)
      return file.subarray(at, at + pageBytes)
    }
    const [name, damage] = prng.pick(Object.entries(DAMAGES))
    const copies = Array.from({ length: prng.between(1, 4) }, () => damage(file, page, prng))

    try {
      const read = readDatabase(copies[0] ?? file, prng.pick([7, 100, 10_000]))
      outcomes.add(read.root === root ? 'same root' : 'other root')
    } catch (cause) {
      const code = faultCode(cause)
      if (!code?.startsWith('reth-db/')) throw new Error(`run ${run}, with ${name}`, { cause })
      outcomes.add(code)
    }
  }
  return [...outcomes].sort()
}
