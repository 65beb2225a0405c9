/**
 * The status of a store's state trie: whether there is one, how far its build has come (build.ts), and from which
 * block it can be used. It is one row of `meta`, written in the same transaction as the rows that it describes.
 *
 * A build goes through *stages*. `clear` empties the tables. `storage` and `accounts` add the base state,
 * unless `import` copies a snapshot's trie instead. `local` adds the store's own rows, and `owners` checks
 * that every storage trie has an account. The trie is then `verified` if its root matches the head's header,
 * and otherwise `mismatch`.
 */
import type { Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { compareBytes, equalBytes, utf8 } from '#base/lib/bytes.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { END_KEY, FIRST_KEY, fractionBelow, isEnd, type Range } from '#store/base-state/entries.ts'
import { ByteReader, ByteWriter } from '#store/codec/bytes.ts'
import { putStatus, type Status } from '#store/meta.ts'
import { Tag } from '#store/rows/rows.ts'

const KEY = utf8('state-trie')
/** The key of the row that marks a trie in the layout of earlier releases, which has to be built again. */
const OLD_KEY = utf8('trie')

const KINDS = ['building', 'mismatch', 'verified'] as const
const STAGES = ['clear', 'import', 'storage', 'accounts', 'local', 'owners'] as const
export type TrieStage = (typeof STAGES)[number]

export type TrieStatus =
  | { readonly kind: 'none' }
  | {
      readonly kind: 'building'
      readonly stage: TrieStage
      /** A rough estimate of the work done, from 0 to 1. */
      readonly fraction: number
      /** The number of leaves written so far. */
      readonly leaves: number
    }
  | BuiltTrie

/**
 * A complete trie. Each block above `from` has saved the trie nodes that it replaced, so the trie can be read
 * at `from` and later blocks.
 */
type BuiltTrie =
  | {
      readonly kind: 'mismatch'
      readonly from: number
      /** The hash of an account that has slots but does not exist. The state root does not reveal these. */
      readonly orphan?: Hash32
    }
  | { readonly kind: 'verified'; readonly from: number }

/** The result of one step of the build. */
export type TrieStep =
  | TrieStatus
  /**
   * The base state is incomplete or unreadable, or the store's state is not that of any block (`catch-up`).
   */
  | { readonly kind: 'waiting'; readonly reason: 'base-state' | 'catch-up' }
  /** The code of the account with this hashed key is not stored, or does not match its hash. */
  | { readonly kind: 'missingCode'; readonly account: Hash32; readonly codeHash: Hash32 }

/** A range of hashed keys, which are ordered as in base-state/entries.ts. */
export type KeyRange = Pick<Range, 'from' | 'to'>
export const ALL_KEYS: KeyRange = { from: FIRST_KEY, to: END_KEY }

/** The stored progress of a build. */
export interface TrieBuild {
  readonly kind: 'building'
  readonly stage: TrieStage
  /** The keys that are being built. The trie's other leaves are up to date. */
  readonly range: KeyRange
  /**
   * The hashed key at which the stage resumes. In `local` it is *tagged*: a byte for its kind precedes it.
   */
  readonly next: Uint8Array
  readonly leaves: number
}

export type StoredTrie = { readonly kind: 'none' } | TrieBuild | BuiltTrie

/** Returns a build of the keys in `range` that has not started yet. */
export function newBuild(range = ALL_KEYS): TrieBuild {
  return { kind: 'building', stage: 'clear', range, next: range.from, leaves: 0 }
}

/**
 * Returns a new build of the range `wanted`. If a build is in progress, the new one covers that build's range
 * too.
 */
export function rebuildOf(trie: StoredTrie, wanted: KeyRange): TrieBuild {
  const { from, to } = trie.kind === 'building' ? trie.range : wanted
  return newBuild({
    from: compareBytes(from, wanted.from) < 0 ? from : wanted.from,
    to: compareBytes(to, wanted.to) > 0 ? to : wanted.to,
  })
}

export function isAllKeys({ from, to }: KeyRange): boolean {
  return equalBytes(from, FIRST_KEY) && isEnd(to)
}

/**
 * Reports whether applied and undone blocks must update the trie. They need not before a build of all keys
 * has reached the stage `local`, because that stage will write every key that they change.
 */
export function followsBlocks(trie: StoredTrie): boolean {
  if (trie.kind !== 'building') return trie.kind !== 'none'
  return trie.stage === 'local' || trie.stage === 'owners' || !isAllKeys(trie.range)
}

/**
 * Reads the trie's status. It reports a new build for a trie of the earlier layout, and for one that the
 * store has not kept up to date with its state.
 */
export function readTrie(tx: Pick<ReadTx, 'get'>, status: Readonly<Status>): StoredTrie {
  const row = tx.get('meta', KEY)?.slice()
  if (row === undefined) return tx.get('meta', OLD_KEY) === undefined ? { kind: 'none' } : newBuild()
  if (!status.tracksTrie) return newBuild()

  const from = new ByteReader(row)
  const kind = KINDS[from.u8()] as (typeof KINDS)[number]
  if (kind !== 'building') return { kind, from: from.u32(), ...(!from.ended && { orphan: from.sized() }) }

  const stage = STAGES[from.u8()] as TrieStage
  const range = { from: from.sized(), to: from.sized() }
  return { kind, stage, range, next: from.sized(), leaves: Number(from.u64()) }
}

/** Writes the trie's status, and records in the store's status that the trie is kept up to date from now on. */
export function putTrie(tx: WriteTx, status: Status, trie: TrieBuild | BuiltTrie): void {
  const out = new ByteWriter()
  out.u8(KINDS.indexOf(trie.kind))
  if (trie.kind === 'building') {
    out.u8(STAGES.indexOf(trie.stage))
    for (const key of [trie.range.from, trie.range.to, trie.next]) out.sized(key)
    out.u64(BigInt(trie.leaves))
  } else {
    out.u32(trie.from)
  }
  if (trie.kind === 'mismatch' && trie.orphan !== undefined) out.sized(trie.orphan)
  tx.put('meta', KEY, out.done())

  if (status.tracksTrie) return
  status.tracksTrie = true
  putStatus(tx, status)
  tx.remove('meta', OLD_KEY)
}

/** Records that the store keeps no trie. */
export function removeTrie(tx: WriteTx): void {
  tx.remove('meta', KEY)
}

/** Returns the progress of a trie in thousandths, which reaches 1,000 only when its root has been verified. */
export function triePermille(status: TrieStatus): number {
  if (status.kind === 'building') return Math.min(999, Math.floor(1_000 * status.fraction))
  return { none: 0, mismatch: 999, verified: 1_000 }[status.kind]
}

/** The part of the whole build that each stage covers, for a state like mainnet's. */
const FRACTIONS = {
  clear: [0, 0],
  import: [0, 0.9],
  storage: [0, 0.65],
  accounts: [0.65, 0.9],
  local: [0.9, 0.97],
  owners: [0.97, 1],
} satisfies Record<TrieStage, [from: number, to: number]>

/** Converts the stored status to the one that callers see. */
export function describeTrie(trie: StoredTrie): TrieStatus {
  if (trie.kind !== 'building') return trie
  const { kind, stage, next, leaves } = trie
  const done = stage === 'local' ? fractionOfLocalRows(next) : fractionBelow(next)
  const [from, to] = FRACTIONS[stage]
  return { kind, stage, fraction: from + done * (to - from), leaves }
}

/**
 * Estimates the fraction of local rows before a tagged key. Accounts count as the first half, and slots as the
 * second.
 */
function fractionOfLocalRows(tagged: Uint8Array): number {
  const halvesBefore = (tagged[0] as number) - Tag.account
  return Math.max(0, halvesBefore + fractionBelow(tagged.subarray(1))) / 2
}
