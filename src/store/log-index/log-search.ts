/**
 * Searches the log index for the candidate logs of a filter, one *epoch* (128 aligned blocks) at a time. A
 * filter accepts some values at each *position*, which is the address or one of the topics. A value at a
 * position is a *term*, and the index has a *posting* for each log with that term.
 *
 * The position that has been most selective so far is read first, and the other positions only for the blocks
 * that remain. The cost of a query therefore depends on its matches, not on its most common term.
 */
import { type Pace, unpaced } from '#base/lib/pace.ts'
import type { ReadTx } from '#base/io/storage/key-value.ts'
import { ANY_LOG, type BlockRange, EPOCH_BLOCKS, runsOf, visitPostings } from './posting-runs.ts'
import { ADDRESS, termHash } from './log-term.ts'

type Reads = Pick<ReadTx, 'get' | 'seek' | 'next'>

/** Blocks are looked up one by one if that takes at most this many seeks. Otherwise the range is scanned. */
const LOOKUPS_MAX = 12
/** Once a block has this many candidates, all its logs are examined. */
const LISTED_LOGS_MAX = 944
/** The search stops narrowing at this many candidates per block. */
const FEW_LOGS = 4
/**
 * The number of matched blocks that is assumed for a position that has never been searched. Once the rarest
 * position has matched more blocks than this, an untried position is read first, because it may be rarer.
 */
const UNTRIED = 2 * EPOCH_BLOCKS

/**
 * The terms of a log filter. A log must have one of the addresses, and one of the topics at each position. An
 * empty list matches anything.
 */
export interface LogTerms {
  readonly addresses: readonly Uint8Array[]
  readonly topics: readonly (readonly Uint8Array[])[]
}

/**
 * Maps block numbers to the indexes of their candidate logs, both ascending. `any` means all logs of the
 * block.
 */
export type Candidates = ReadonlyMap<number, readonly number[] | 'any'>

type Found = Map<number, readonly number[] | 'any'>

/** One position of a filter: the address or a topic. */
interface Position {
  /** The term hashes of the values that the filter accepts at this position, ascending. */
  readonly terms: readonly number[]
  /** The number of blocks that this position has matched so far; undefined if it was never searched. */
  found: number | undefined
}

/**
 * Searches the log index for one filter, and learns across epochs which of its positions are most selective.
 */
export class LogSearch {
  readonly #positions: Position[]
  readonly #pace: Pace

  /** @param pace called at each seek and block; it may throw to cancel the search */
  constructor({ addresses, topics }: LogTerms, pace: Pace = unpaced) {
    this.#pace = pace

    // Initial order: third and fourth topics tend to be the rarest, and event signatures the most common.
    const [event, second, ...others] = topics.map((alternatives, i) =>
      position(ADDRESS + 1 + i, alternatives),
    )
    this.#positions = [...others.toReversed(), second, position(ADDRESS, addresses), event].filter(
      (each): each is Position => each !== undefined && each.terms.length > 0,
    )
  }

  /** Returns true if the query has no terms, so that the index cannot narrow it. */
  isUnfiltered(): boolean {
    return this.#positions.length === 0
  }

  /** Returns the candidates in blocks `from` to `to`, which must be in one epoch. No other log can match. */
  candidates(tx: Reads, from: number, to: number): Candidates {
    this.#positions.sort((a, b) => (a.found ?? UNTRIED) - (b.found ?? UNTRIED))

    // The index stores postings in *runs*, sorted lists that each cover a range of blocks. A lookup takes one
    // seek for each term and run.
    const runs = runsOf(tx, { from, to })

    // Narrow the candidates with one position after another, the rarest first.
    let remaining: Found | undefined
    for (const each of this.#positions) {
      // If few blocks remain, look each of them up instead of scanning the whole range.
      const ranges: BlockRange[] =
        remaining !== undefined && remaining.size * each.terms.length * runs.length <= LOOKUPS_MAX
          ? [...remaining.keys()].map((block) => ({ from: block, to: block }))
          : [{ from, to }]
      const found = read(tx, each, { runs, ranges }, this.#pace)

      // Update the position's selectivity. If only single blocks were looked up, the count is a lower bound.
      each.found = (each.found ?? 0) + found.size

      remaining = remaining === undefined ? found : intersect(remaining, found)
      if (isFew(remaining)) break
    }

    return new Map([...(remaining ?? [])].sort(([a], [b]) => a - b))
  }
}

/** Splits the blocks `from` to `to` (inclusive) into ascending ranges that each lie within one epoch. */
export function* epochsOf(from: number, to: number): Generator<readonly [number, number]> {
  for (let start = from; start <= to;) {
    const end = Math.min(to, start | (EPOCH_BLOCKS - 1))
    yield [start, end]
    start = end + 1
  }
}

function position(at: number, alternatives: readonly Uint8Array[]): Position {
  const terms = new Set(alternatives.map((bytes) => termHash(at, bytes)))
  return { terms: [...terms].sort((a, b) => a - b), found: undefined }
}

/** Reads the postings of one position's terms, and returns the matching logs by block. */
function read(
  tx: Reads,
  { terms }: Position,
  { runs, ranges }: { readonly runs: readonly Uint8Array[]; readonly ranges: readonly BlockRange[] },
  pace: Pace,
): Found {
  const lists = new Map<number, number[]>()
  let list: number[] = []
  let listBlock = -1
  const addPosting = (block: number, logIndex: number): void => {
    // Postings arrive grouped by block, so look a list up only when the block changes.
    if (block !== listBlock) {
      pace()
      listBlock = block
      list = lists.get(block) ?? []
      lists.set(block, list)
    }
    if (list.length < LISTED_LOGS_MAX) list.push(logIndex)
  }

  for (const run of runs)
    for (const { from, to } of ranges) visitPostings(tx, run, { terms, from, to, pace }, addPosting)

  return new Map([...lists].map(([block, indexes]) => [block, ordered(indexes)]))
}

/**
 * Returns a block's log indexes sorted and distinct, or `any` if the list may be incomplete: it has reached
 * its limit, or has `ANY_LOG`, which stands for every index too high for a posting.
 */
function ordered(indexes: number[]): readonly number[] | 'any' {
  if (indexes.length === LISTED_LOGS_MAX || indexes.includes(ANY_LOG)) return 'any'
  const ascends = indexes.every((index, i) => i === 0 || index > (indexes[i - 1] as number))
  return ascends ? indexes : [...new Set(indexes)].sort((a, b) => a - b)
}

function intersect(left: Candidates, right: Candidates): Map<number, readonly number[] | 'any'> {
  const both = new Map<number, readonly number[] | 'any'>()
  for (const [block, indexes] of left) {
    const others = right.get(block)
    if (others === undefined) continue
    const common = intersectIndexes(indexes, others)
    if (common === 'any' || common.length > 0) both.set(block, common)
  }
  return both
}

function intersectIndexes(
  a: readonly number[] | 'any',
  b: readonly number[] | 'any',
): readonly number[] | 'any' {
  if (a === 'any') return b
  if (b === 'any') return a

  const common: number[] = []
  for (let i = 0, j = 0; i < a.length && j < b.length;) {
    const one = a[i] as number
    const other = b[j] as number
    if (one === other) common.push(one)
    if (one <= other) i++
    if (other <= one) j++
  }
  return common
}

/** Returns true if reading the remaining logs costs no more than another index search. */
function isFew(left: Found): boolean {
  let logs = 0
  for (const indexes of left.values()) {
    if (indexes === 'any') return false
    logs += indexes.length
  }
  return logs <= FEW_LOGS * left.size
}
