/**
 * Matches the logs of a block against the filters of `logs` subscriptions, which are called *consumers* here.
 *
 * Consumers with equal addresses and topics form a *group*. Each group is indexed by its terms at one position, its *anchor*,
 * so a block costs nothing for the groups whose anchor it lacks. Each other group is looked up in the block's own index
 * (log-index.ts), and costs a test of every log that has its rarest term.
 *
 * That is most of the block if the group's terms are each common, even if no log has them all. Consumers share one queue, so
 * thousands of such groups delay the logs of all callers.
 */
import { textKey } from '#ethereum/chain/codec/map-key.ts'
import type { BlockData } from './block-data.ts'
import type { BlockEvent, EventResult, Matcher, Recipients } from './event-queue.ts'
import {
  accepts,
  type LogIndex,
  type LogTerms,
  type Pattern,
  patternOf,
  type Postings,
  termsOf,
} from './log-index.ts'
import { TermIndex } from './term-index.ts'
import { LOG_UNITS, unitsOfText, type Work } from './work.ts'

/** The positions, from the one whose terms tend to be rarest: topics 3 to 1, the address, and the event's signature. */
const RAREST_FIRST = [4, 3, 2, 0, 1]
/** The most logs in one delivery, because a delivery is encoded without a pause. */
const DELIVERY_LOGS_MAX = 512

/** The filter of a log consumer. */
export interface LogCriteria extends LogTerms {
  /** Logs of blocks outside these bounds are not delivered, including removed logs. */
  readonly fromBlock?: number | undefined
  readonly toBlock?: number | undefined
}

interface Group {
  readonly key: string
  readonly pattern: Pattern
  /** Undefined if the group has only wildcards. */
  readonly anchor: number | undefined
  /** The bounds of each consumer, by its id. */
  readonly consumers: Map<string, { readonly fromBlock: number; readonly toBlock: number }>
}

/** The groups that match exactly these logs of a block. */
interface Selection {
  readonly numbers: readonly number[]
  readonly groups: Group[]
}

/** The consumers of logs. */
export class LogMatcher implements Matcher<LogCriteria> {
  readonly #groups = new Map<string, Group>()
  readonly #groupOf = new Map<string, Group>()
  /** For each position, the groups that are anchored there. */
  readonly #anchored = RAREST_FIRST.map(() => new TermIndex<Group>())
  readonly #unanchored = new Set<Group>()

  add(id: string, criteria: LogCriteria): void {
    const { addresses, topics, fromBlock = 0, toBlock = Number.POSITIVE_INFINITY } = criteria
    const key = textKey(JSON.stringify([addresses, topics]))
    const group = this.#groups.getOrInsertComputed(key, () => this.#createGroup(key, criteria))
    group.consumers.set(id, { fromBlock, toBlock })
    this.#groupOf.set(id, group)
  }

  delete(id: string): void {
    const group = this.#groupOf.get(id) as Group
    this.#groupOf.delete(id)
    group.consumers.delete(id)
    if (group.consumers.size > 0) return

    const { key, anchor, pattern } = group
    this.#groups.delete(key)
    if (anchor === undefined) this.#unanchored.delete(group)
    else this.#anchored[anchor]?.delete(group, pattern[anchor] ?? [])
  }

  /** Lists the consumers whose addresses and topics match one log, whatever its block. */
  idsMatching(log: Parameters<typeof termsOf>[0]): string[] {
    const terms = termsOf(log)
    const anchored = terms.flatMap((term, position) => [...(this.#anchored[position]?.get(term) ?? [])])
    return [...this.#unanchored, ...anchored]
      .filter(({ pattern }) => accepts(pattern, terms))
      .flatMap(({ consumers }) => [...consumers.keys()])
  }

  *match({ block, isRemoved }: BlockEvent, data: BlockData, recipients: Recipients): Work {
    const { logs } = yield* data.indexed()
    const selections = yield* this.#select(logs, block.number)

    const encoded = new Map<number, EventResult>()
    let units = 0
    const encode = (number: number): EventResult => {
      const json = logs.jsonOf(number, isRemoved)
      units += LOG_UNITS + unitsOfText(json.length)
      return { json, logIndex: logs.logIndexOf(number) }
    }

    for (const { numbers, groups } of selections)
      for (let at = 0; at < numbers.length; at += DELIVERY_LOGS_MAX) {
        const some = numbers.slice(at, at + DELIVERY_LOGS_MAX)
        const results = some.map((number) => encoded.getOrInsertComputed(number, encode))

        // List the consumers anew for each delivery, because some may have been closed during a pause.
        const ids = groups.flatMap((group) => idsInBounds(group, block.number))
        for (const { consumers } of groups) units += consumers.size
        units += recipients.deliver(ids, results)
        yield units
        units = 0
      }
  }

  /**
   * Finds the logs of each group. Groups that match the same logs share one list, because thousands of groups may match
   * thousands of logs.
   */
  *#select(logs: LogIndex, blockNumber: number): Work<Iterable<Selection>> {
    const candidates: Iterable<readonly [Group, Postings?]>[] = [
      this.#unanchored.values().map((group) => [group] as const),
    ]
    for (const [position, groups] of this.#anchored.entries())
      candidates.push(yield* groups.join(logs.postingsAt(position)))

    const selections = new Map<string, Selection>()
    for (const some of candidates)
      for (const [group, known] of some) {
        const isWanted = idsInBounds(group, blockNumber).length > 0
        const numbers = isWanted ? yield* logs.select(group.pattern, known) : []
        if (numbers.length > 0) {
          const key = textKey(rangesOf(numbers))
          selections.getOrInsertComputed(key, () => ({ numbers, groups: [] })).groups.push(group)
        }
        yield group.consumers.size + numbers.length
      }
    return selections.values()
  }

  #createGroup(key: string, criteria: LogTerms): Group {
    const pattern = patternOf(criteria)
    const anchor = this.#anchorOf(pattern)
    const group: Group = { key, pattern, anchor, consumers: new Map() }

    if (anchor === undefined) this.#unanchored.add(group)
    else this.#anchored[anchor]?.add(group, pattern[anchor] ?? [])
    return group
  }

  /**
   * Chooses the position whose terms have the fewest groups so far. So if filters share a token or an event, and differ in a
   * wallet, they are anchored at the wallet, whichever position that has.
   */
  #anchorOf(pattern: Pattern): number | undefined {
    let anchor: number | undefined
    let fewest = Number.POSITIVE_INFINITY
    for (const position of RAREST_FIRST) {
      const terms = pattern[position]
      if (terms === undefined || terms.size === 0) continue

      let groups = 0
      for (const term of terms) groups = Math.max(groups, this.#anchored[position]?.get(term)?.size ?? 0)
      if (groups >= fewest) continue
      anchor = position
      fewest = groups
    }
    return anchor
  }
}

/** Lists the consumers of a group whose bounds include a block. */
function idsInBounds({ consumers }: Group, blockNumber: number): string[] {
  const ids: string[] = []
  for (const [id, { fromBlock, toBlock }] of consumers)
    if (fromBlock <= blockNumber && blockNumber <= toBlock) ids.push(id)
  return ids
}

/** Formats ascending numbers as a map key, with a comma before each range, such as `,0-7,9`. */
function rangesOf(numbers: readonly number[]): string {
  let text = ''
  numbers.forEach((number, i) => {
    if (numbers[i - 1] !== number - 1) text += `,${number}`
    else if (numbers[i + 1] !== number + 1) text += `-${number}`
  })
  return text
}
