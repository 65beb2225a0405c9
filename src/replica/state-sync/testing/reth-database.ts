/**
 * Writes the state of a test block as reth would store it, in an MDBX file with tiny pages. A *node* here is
 * one entry of a page, and *duplicates* are several values under one key.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, compareBytes, concatBytes, fromHex, trimZeros, utf8 } from '#base/lib/bytes.ts'
import type { MdbxFile } from '#replica/state-sync/reth/mdbx.ts'
import { KEYS, type TestBlock } from './changing-chain.ts'

export const PAGE_BYTES = 512
const HEADER_BYTES = 20
const META_PAGES = 3
/**
 * The longest value that is stored in its node. A longer one gets pages of its own, and longer duplicates get
 * a nested tree.
 */
const INLINE_BYTES_MAX = 200
const PageFlag = { branch: 1, leaf: 2, large: 4, nested: 0x40 }
const NodeFlag = { large: 1, tree: 2, duplicates: 4 }
const NOTHING = new Uint8Array(0)

interface Node {
  readonly key: Uint8Array
  readonly data?: Uint8Array
  /** The length of the value, or the child of a branch. */
  readonly size?: number
  readonly flags?: number
}

export interface DatabaseContent {
  /** The database's chain, up to the block that reth's last sync stage, `Finish`, has reached. */
  readonly chain: readonly TestBlock[]
  /** The block whose state the tables have. Default: the last. */
  readonly state?: TestBlock
  /** The last block whose state changes are all written, if reth has written only some of the later ones. */
  readonly written?: number
  /** The block that the stages before `Finish` have reached, if reth is syncing stage by stage. */
  readonly executed?: number
  readonly commitId?: number
}

/** Returns a file that reads from whatever `image` returns at that moment. */
export function fileOf(image: () => Uint8Array): MdbxFile & Disposable {
  return { read: (offset, length) => image().slice(offset, offset + length), [Symbol.dispose]() {} }
}

/** Returns the bytes of the file. */
export function writeDatabase({
  chain,
  state,
  written,
  executed,
  commitId = 1,
}: DatabaseContent): Uint8Array {
  const file = new Pages()
  const number = chain.length - 1
  const accounts = (state ?? (chain[number] as TestBlock)).accounts
    .map((account, i) => ({ ...account, key: keccak256(KEYS[i]?.address as Uint8Array) }))
    .filter(({ balance }) => balance > 0n)

  const checkpoint = (block: number) => concatBytes(Uint8Array.of(integer(block).length), integer(block))
  const partly = (block: Uint8Array) =>
    concatBytes(Uint8Array.of(3 + block.length, 7, 1, block.length), block)
  const codes = new Map(chain.flatMap((block) => block.accounts.map(({ code }) => [code.length, code])))

  const tables: Record<string, Node[]> = {
    StageCheckpoints: [
      {
        key: utf8('Finish'),
        data: concatBytes(checkpoint(number), written === undefined ? NOTHING : partly(integer(written))),
      },
      ...['Execution', 'AccountHashing', 'StorageHashing'].map((stage) => ({
        key: utf8(stage),
        data: checkpoint(executed ?? number),
      })),
    ],
    HeaderNumbers: chain.map(({ header }) => ({ key: fromHex(header.hash), data: new Uint8Array(8) })),
    HashedAccounts: accounts.map(({ key, balance, code }) => {
      const flags = littleEndian(1 | (integer(balance).length << 4) | (code.length > 0 ? 1 << 10 : 0), 2)
      const codeHash = code.length > 0 ? keccak256(code) : NOTHING
      return { key, data: concatBytes(flags, integer(1), integer(balance), codeHash) }
    }),
    HashedStorages: accounts.flatMap(({ key, slots }) => {
      const rows = slots.flatMap((value, slot) =>
        value === 0n ? [] : concatBytes(keccak256(bigintTo(BigInt(slot), 32)), integer(value)),
      )
      return rows.length === 0 ? [] : { key, ...file.duplicates(rows.sort(compareBytes)) }
    }),
    Bytecodes: [...codes.values()].map((code) => {
      const padded = concatBytes(code, new Uint8Array(33))
      const length = bigintTo(BigInt(code.length), 8)
      const row = concatBytes(bigintTo(BigInt(padded.length), 4), padded, Uint8Array.of(2), length)
      return { key: keccak256(code), ...file.value(row) }
    }),
  }

  const named = Object.entries(tables).map(([name, rows]) => ({
    key: utf8(name),
    data: file.tree(rows),
    flags: NodeFlag.tree,
  }))
  return file.finish(file.tree(named), commitId)
}

/** The pages of a file that is being written. */
class Pages {
  readonly #pages: Uint8Array[] = Array.from({ length: META_PAGES }, () => new Uint8Array(PAGE_BYTES))

  /** Writes a tree, and returns its record. */
  tree(rows: readonly Node[]): Uint8Array {
    // Pack the rows into leaves, and then each level into branches, until one page remains.
    let nodes = rows.toSorted((a, b) => compareBytes(a.key, b.key))
    let flags = PageFlag.leaf
    while (nodes.length > 1 || (flags === PageFlag.leaf && nodes.length > 0)) {
      const groups: Node[][] = []
      for (const node of nodes) {
        const last = groups.at(-1)
        if (last !== undefined && pageOf([...last, node], flags).length <= PAGE_BYTES) last.push(node)
        else groups.push([node])
      }
      nodes = groups.map((group) => ({
        key: group[0]?.key ?? NOTHING,
        size: this.#add(pageOf(group, flags)),
      }))
      flags = PageFlag.branch
    }

    return concatBytes(new Uint8Array(8), littleEndian(nodes[0]?.size ?? 0xffff_ffff, 4), new Uint8Array(36))
  }

  /** Stores the values of one key: a single one in its node, a few in a nested page, and more in a nested tree. */
  duplicates(values: readonly Uint8Array[]): Omit<Node, 'key'> {
    if (values.length === 1) return { data: values[0] as Uint8Array }

    const rows = values.map((key) => ({ key }))
    const nested = pageOf(rows, PageFlag.leaf | PageFlag.nested)
    if (nested.length <= INLINE_BYTES_MAX) return { data: nested, flags: NodeFlag.duplicates }
    return { data: this.tree(rows), flags: NodeFlag.duplicates | NodeFlag.tree }
  }

  /** Stores a value in its node, or on pages of its own if it is long. */
  value(data: Uint8Array): Omit<Node, 'key'> {
    if (data.length <= INLINE_BYTES_MAX) return { data }

    const page = this.#add(concatBytes(pageOf([], PageFlag.large), data))
    return { data: littleEndian(page, 4), size: data.length, flags: NodeFlag.large }
  }

  /**
   * Writes the meta pages, and returns the file. The meta pages of the two earlier commits have no tables.
   */
  finish(main: Uint8Array, commitId: number): Uint8Array {
    for (let age = 0; age < META_PAGES; age++) {
      const id = commitId + META_PAGES - age
      const meta = this.#pages[id % META_PAGES] as Uint8Array
      meta.set(fromHex('0x03114cefbd9d6559'), 20)
      meta.set(littleEndian(PAGE_BYTES, 4), 64)
      meta.set(age === 0 ? main : this.tree([]), 108)
      for (const at of [28, 196]) meta.set(littleEndian(id, 8), at)
    }

    const file = new Uint8Array(this.#pages.length * PAGE_BYTES)
    for (const [i, page] of this.#pages.entries()) file.set(page, i * PAGE_BYTES)
    return file
  }

  /** Appends one or more pages, and returns the number of the first. */
  #add(bytes: Uint8Array): number {
    const number = this.#pages.length
    bytes.set(littleEndian(number, 4), 16)
    for (let at = 0; at < bytes.length; at += PAGE_BYTES)
      this.#pages.push(bytes.subarray(at, at + PAGE_BYTES))
    return number
  }
}

/** Encodes a page: its header, the offsets of its nodes, and the nodes. */
function pageOf(nodes: readonly Node[], pageFlags: number): Uint8Array {
  const encoded = nodes.map(({ key, data = NOTHING, size = data.length, flags = 0 }, i) => {
    const stored = pageFlags === PageFlag.branch && i === 0 ? NOTHING : key
    return concatBytes(
      littleEndian(size, 4),
      littleEndian(flags, 2),
      littleEndian(stored.length, 2),
      stored,
      data,
    )
  })

  const offsets: Uint8Array[] = []
  let offset = 2 * nodes.length
  for (const { length } of encoded) {
    offsets.push(littleEndian(offset, 2))
    offset += length
  }

  const header = new Uint8Array(HEADER_BYTES)
  header.set(concatBytes(littleEndian(pageFlags, 2), littleEndian(2 * nodes.length, 2)), 10)
  return concatBytes(header, ...offsets, ...encoded)
}

function integer(value: number | bigint): Uint8Array {
  return trimZeros(bigintTo(BigInt(value), 32))
}

function littleEndian(value: number, length: number): Uint8Array {
  return bigintTo(BigInt(value), length).toReversed()
}
