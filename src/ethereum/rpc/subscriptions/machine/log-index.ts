/**
 * An inverted index of one block's logs. A log has a *term* at each *position*: its address at 0, and its topics at 1 to 4. A
 * filter is looked up at the position where this block has the fewest logs with its terms, and only those logs are tested.
 * A wildcard still requires its position, so the logs that have the filter's last position are candidates too.
 */
import type { Work } from './work.ts'

/** The logs that are tested between two yields. */
const TESTS_PER_STEP = 1_024
const NOT_REMOVED = '"removed":false'

/** Addresses and topics, in lower case. */
export interface LogTerms {
  /** Alternatives; an empty list matches any address. */
  readonly addresses: readonly string[]
  /** Alternatives for each position; an empty list matches any topic. A log must have every position. */
  readonly topics: readonly (readonly string[])[]
}

/** The terms that a filter accepts at each position. An empty set accepts any term. */
export type Pattern = readonly ReadonlySet<string>[]

/** Ascending lists of log numbers, which have no number in common. */
export type Postings = readonly (readonly number[])[]

/** The fields of a log in JSON that are read here. */
interface Log {
  readonly address: string
  readonly topics: readonly string[]
  readonly logIndex: string
}

/** The logs of a block, numbered from 0 in the order in which they were added. */
export class LogIndex {
  readonly #texts: string[] = []
  readonly #logIndexes: number[] = []
  readonly #terms: (readonly string[])[] = []
  /** For each position, the numbers of the logs with each term. */
  readonly #postings: Map<string, number[]>[] = []
  /** For each position, the numbers of the logs that have it. */
  readonly #having: number[][] = []

  /** Adds the next log, given as JSON text. */
  add(json: string): void {
    const log = JSON.parse(json) as Log
    const terms = termsOf(log)
    const number = this.#texts.length
    // Search from the end, where nodes put the field.
    const isMarked = json.lastIndexOf(NOT_REMOVED) !== -1
    this.#texts.push(isMarked ? json : JSON.stringify({ ...log, removed: false }))
    this.#logIndexes.push(Number(log.logIndex))
    this.#terms.push(terms)

    for (const [position, term] of terms.entries()) {
      const postings = (this.#postings[position] ??= new Map())
      const numbers = postings.get(term)
      if (numbers === undefined) postings.set(term, [number])
      else numbers.push(number)

      const having = (this.#having[position] ??= [])
      having.push(number)
    }
  }

  /** Returns the numbers of the logs with each term at a position. */
  postingsAt(position: number): ReadonlyMap<string, readonly number[]> {
    return this.#postings[position] ?? new Map()
  }

  /**
   * Returns the numbers of the logs that match a pattern, ascending.
   *
   * @param known logs that include all matches, if the caller has already looked up one position
   */
  *select(pattern: Pattern, known?: Postings): Work<number[]> {
    const longEnough = this.#having[pattern.length - 1] ?? []
    let candidates = known !== undefined && sizeOf(known) < longEnough.length ? known : [longEnough]
    let count = sizeOf(candidates)
    let units = 1

    // Look for a position with fewer candidates, unless its lookups would cost more than testing the present ones. Go
    // backwards, because later topics tend to be rarer.
    for (let position = pattern.length - 1; position >= 0; position--) {
      const accepted = pattern[position] as ReadonlySet<string>
      if (accepted.size === 0 || accepted.size >= count) continue

      const found = this.#lookUp(position, accepted)
      const size = sizeOf(found)
      units += accepted.size
      if (size >= count) continue
      candidates = found
      count = size
    }

    const matching: number[] = []
    for (const numbers of candidates)
      for (const number of numbers) {
        if (accepts(pattern, this.#terms[number] as readonly string[])) matching.push(number)
        if (++units < TESTS_PER_STEP) continue
        yield units * pattern.length
        units = 0
      }

    yield units * pattern.length
    return candidates.length > 1 ? matching.sort((a, b) => a - b) : matching
  }

  #lookUp(position: number, terms: ReadonlySet<string>): Postings {
    const postings = this.postingsAt(position)
    const found: (readonly number[])[] = []
    for (const term of terms) {
      const numbers = postings.get(term)
      if (numbers !== undefined) found.push(numbers)
    }
    return found
  }

  /** Returns a log's JSON text, with `removed` as given. */
  jsonOf(number: number, isRemoved: boolean): string {
    const json = this.#texts[number] as string
    return isRemoved ? markRemoved(json) : json
  }

  /** Returns the `logIndex` field of a log. */
  logIndexOf(number: number): number {
    return this.#logIndexes[number] as number
  }
}

/**
 * Sets `removed` in the JSON text of one or more logs. A textual replacement is safe, because a string cannot contain an
 * unescaped quote.
 */
export function markRemoved(json: string): string {
  return json.replaceAll(NOT_REMOVED, '"removed":true')
}

/** Converts a filter's lists to sets. */
export function patternOf({ addresses, topics }: LogTerms): Pattern {
  return [addresses, ...topics].map((terms) => new Set(terms))
}

/** Lists a log's terms by position. */
export function termsOf({ address, topics }: Pick<Log, 'address' | 'topics'>): readonly string[] {
  return [address, ...topics]
}

/** Returns true if a log with these terms matches a pattern. */
export function accepts(pattern: Pattern, terms: readonly string[]): boolean {
  if (pattern.length > terms.length) return false
  return pattern.every((accepted, i) => accepted.size === 0 || accepted.has(terms[i] as string))
}

function sizeOf(postings: Postings): number {
  return postings.reduce((sum, { length }) => sum + length, 0)
}
