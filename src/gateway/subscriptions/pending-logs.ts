/**
 * Filters the logs of *flashblocks*, the partial blocks that some OP Stack chains publish before a block is
 * complete. All `pendingLogs` subscribers can thus share one unfiltered subscription at the node.
 *
 * Filters mean what they mean to Base's node, which differs from geth's `logs`: a wildcard also matches a topic that a
 * log lacks, `null` among addresses is a wildcard too, and block ranges are ignored. Parameters in any other form than
 * those decoded here go to the node as they are, so that it is the node that accepts or rejects them.
 */
import { fromUtf8 } from '#base/lib/bytes.ts'
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import { type LogCriteria, LogMatcher } from '#ethereum/rpc/subscriptions/machine/logs.ts'

/** The parameters of the shared subscription. */
export const ALL_PENDING_LOGS = '["pendingLogs"]'

const ANY_LOG: LogCriteria = { addresses: [], topics: [] }
const TOPIC_POSITIONS_MAX = 4
const ADDRESS = /^0x[\da-fA-F]{40}$/
const HASH = /^0x[\da-fA-F]{64}$/
const BLOCK = /^(0x[\da-fA-F]{1,16}|earliest|finalized|safe|latest|pending)$/

/** The subscribers of the shared subscription, by their filters. */
export class PendingLogFilters<Reader> {
  readonly #matcher = new LogMatcher()
  readonly #readers = new Map<string, Reader>()
  #lastId = 0

  /** Adds a subscriber, and returns the function that removes it. */
  add(reader: Reader, criteria: LogCriteria): () => void {
    const id = String(++this.#lastId)
    this.#readers.set(id, reader)
    this.#matcher.add(id, criteria)

    return () => {
      if (this.#readers.delete(id)) this.#matcher.delete(id)
    }
  }

  /** Lists the subscribers whose filters match a notification. Returns undefined if it is not a log. */
  readersOf(result: Uint8Array): Reader[] | undefined {
    const { address, topics } = JSON.parse(fromUtf8(result)) ?? {}
    if (!isText(address, ADDRESS) || !Array.isArray(topics) || !topics.every((one) => isText(one, HASH)))
      return undefined

    const log = { address: address.toLowerCase(), topics: topics.map((one) => one.toLowerCase()) }
    return this.#matcher.idsMatching(log).map((id) => this.#readers.get(id) as Reader)
  }
}

/** Decodes the parameters of `eth_subscribe`. Returns undefined unless they are `pendingLogs` in a known form. */
export function pendingLogCriteria([name, filter, ...others]: readonly unknown[]): LogCriteria | undefined {
  if (name !== 'pendingLogs' || others.length > 0) return undefined
  if (filter == null || typeof filter === 'boolean') return ANY_LOG
  if (!isPlainObject(filter)) return undefined

  const { address, topics: given, ...blocks } = filter as Record<string, unknown>
  const positions = given ?? []
  if (!isBlockSelection(blocks) || !Array.isArray(positions) || positions.length > TOPIC_POSITIONS_MAX)
    return undefined

  const addresses = alternativesOf(address, ADDRESS)
  const topics = positions.map((position) => alternativesOf(position, HASH))
  if (addresses === undefined || !topics.every((any) => any !== undefined)) return undefined

  // Drop the trailing wildcards, because the matcher would require a log to have those positions.
  return { addresses, topics: topics.slice(0, topics.findLastIndex((any) => any.length > 0) + 1) }
}

/** Returns true if the remaining fields of a filter are a valid block range or block hash, and nothing else. */
function isBlockSelection({ fromBlock, toBlock, blockHash, ...unknown }: Record<string, unknown>): boolean {
  if (Object.keys(unknown).length > 0) return false

  const ends = [fromBlock, toBlock].filter((end) => end != null)
  if (blockHash != null) return isText(blockHash, HASH) && ends.length === 0
  return ends.every((end) => isText(end, BLOCK))
}

/**
 * Decodes a value or a list of values. Returns an empty list for a wildcard, and undefined if a value is
 * malformed.
 */
function alternativesOf(given: unknown, form: RegExp): string[] | undefined {
  const list: readonly unknown[] = Array.isArray(given) ? given : [given]
  const values = list.filter((one) => one != null)
  if (!values.every((one) => isText(one, form))) return undefined

  return values.length < list.length ? [] : values.map((one) => one.toLowerCase())
}

function isText(value: unknown, form: RegExp): value is string {
  return typeof value === 'string' && form.test(value)
}
