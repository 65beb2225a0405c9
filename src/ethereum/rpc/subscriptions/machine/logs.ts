/**
 * Matches the logs of a block against the filters of `logs` subscriptions, which are called *consumers* here.
 *
 * Consumers with equal criteria form a group. Each log is compared only with the groups that filter by its
 * address or by no address, so many subscribers to a few contracts are cheap.
 */
import { textKey } from '#ethereum/chain/codec/map-key.ts'
import type { EventResult, Matcher } from './event-queue.ts'

/** The filter of a log consumer. Hex is in lower case. */
export interface LogCriteria {
  /** Alternatives; an empty list matches any address. */
  readonly addresses: readonly string[]
  /** Alternatives for each position; an empty list matches any topic. A log must have every position. */
  readonly topics: readonly (readonly string[])[]
  /** Logs of blocks outside these bounds are not delivered, including removed logs. */
  readonly fromBlock?: number | undefined
  readonly toBlock?: number | undefined
}

/** The fields of a log in JSON that are read here. */
interface Log {
  readonly address: string
  readonly topics: readonly string[]
  readonly logIndex: string
}

interface Group {
  readonly criteria: LogCriteria
  /**
   * The criteria's topics as sets, because a caller may list thousands and every log is compared with them.
   */
  readonly topics: readonly ReadonlySet<string>[]
  readonly ids: Set<string>
}

const ANY_ADDRESS = ''

interface LogMatcher extends Matcher<LogCriteria> {
  /** Lists the consumers whose addresses and topics match one log, whatever its block. */
  idsMatching(log: Pick<Log, 'address' | 'topics'>): string[]
}

/** Creates a matcher without consumers. */
export function createLogMatcher(): LogMatcher {
  const groups = new Map<string, Group>()
  const groupOf = new Map<string, string>()
  const byAddress = new Map<string, Set<Group>>()

  const addressesOf = ({ addresses }: LogCriteria): readonly string[] =>
    addresses.length === 0 ? [ANY_ADDRESS] : addresses

  const createGroup = (criteria: LogCriteria): Group => {
    const topics = criteria.topics.map((any) => new Set(any))
    const group = { criteria, topics, ids: new Set<string>() }
    for (const address of addressesOf(criteria)) {
      const candidates = byAddress.get(address) ?? new Set()
      byAddress.set(address, candidates.add(group))
    }
    return group
  }

  const removeGroup = (group: Group): void => {
    for (const address of addressesOf(group.criteria)) {
      const candidates = byAddress.get(address)
      candidates?.delete(group)
      if (candidates?.size === 0) byAddress.delete(address)
    }
  }

  return {
    add(id, { addresses, topics, fromBlock, toBlock }) {
      const criteria = { addresses: [...new Set(addresses)], topics, fromBlock, toBlock }
      const key = textKey(JSON.stringify(criteria))
      const group = groups.get(key) ?? createGroup(criteria)
      group.ids.add(id)
      groups.set(key, group)
      groupOf.set(id, key)
    },
    delete(id) {
      const key = groupOf.get(id) as string
      const group = groups.get(key) as Group
      groupOf.delete(id)
      group.ids.delete(id)
      if (group.ids.size > 0) return

      groups.delete(key)
      removeGroup(group)
    },
    idsMatching(log) {
      const candidates = [log.address, ANY_ADDRESS].flatMap((at) => [...(byAddress.get(at) ?? [])])
      return candidates.filter((group) => hasTopics(group, log)).flatMap(({ ids }) => [...ids])
    },
    match({ block, isRemoved }, json, isDue) {
      // Index the logs by address, and find the groups that filter by one of these addresses or by none.
      const logs = logsIn(json)
      const indexesAt = Map.groupBy(logs.keys(), (i) => (logs[i] as Log).address)
      if (logs.length > 0) indexesAt.set(ANY_ADDRESS, [...logs.keys()])
      const candidates = new Set([...indexesAt.keys()].flatMap((at) => [...(byAddress.get(at) ?? [])]))

      const encoded: EventResult[] = []
      const resultAt = (i: number): EventResult =>
        (encoded[i] ??= {
          json: JSON.stringify({ ...logs[i], removed: isRemoved }),
          logIndex: Number(logs[i]?.logIndex),
        })

      // Let groups that match the same logs share one list of results, because thousands of groups may match
      // thousands of logs.
      const deliveries = new Map<string, { readonly ids: string[]; readonly results: EventResult[] }>()
      for (const group of candidates) {
        const matching = addressesOf(group.criteria)
          .flatMap((address) => indexesAt.get(address) ?? [])
          .filter((i) => matches(group, logs[i] as Log, block.number))
          .sort((a, b) => a - b)
        if (matching.length === 0) continue

        const key = rangesOf(matching)
        const delivery = deliveries.get(key) ?? { ids: [], results: matching.map(resultAt) }
        deliveries.set(key, delivery)
        for (const id of group.ids) if (isDue(id)) delivery.ids.push(id)
      }

      return [...deliveries.values()]
    },
  }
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

function logsIn(receipts: string): readonly Log[] {
  return (JSON.parse(receipts) as readonly { readonly logs: readonly Log[] }[]).flatMap(({ logs }) => logs)
}

function matches(group: Group, log: Log, number: number): boolean {
  const { fromBlock, toBlock } = group.criteria
  if (number < (fromBlock ?? 0) || number > (toBlock ?? Number.POSITIVE_INFINITY)) return false
  return hasTopics(group, log)
}

function hasTopics({ topics }: Group, log: Pick<Log, 'topics'>): boolean {
  if (topics.length > log.topics.length) return false
  return topics.every((any, i) => any.size === 0 || any.has(log.topics[i] as string))
}
