/** Decodes the filter object of eth_getLogs (geth's filters.FilterCriteria) and matches logs against it. */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { addressKey, wordKey } from '#ethereum/chain/codec/map-key.ts'
import { bloomMayContain } from '#ethereum/chain/transaction/bloom.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import { decodeBytes, invalidArgument } from './geth-hex.ts'
import { fieldNames, inside, listOf, type Location, objectOf, rootOf, structFields } from './go-struct.ts'
import { blockHash, type NumberSelector, numberSelector } from './params.ts'
import { exceeds } from '#ethereum/chain/client-settings.ts'
import type { RawLog } from '#ethereum/rpc/encode/receipt-bytes.ts'

/** geth's limits, which no flag changes. */
const TOPIC_POSITIONS_MAX = 4
const ALTERNATIVES_MAX = 1_000

export interface LogFilter {
  readonly where:
    | { readonly kind: 'block'; readonly hash: BlockHash }
    | {
        readonly kind: 'range'
        readonly from: NumberSelector | undefined
        readonly to: NumberSelector | undefined
      }
  /** Alternatives; an empty list matches any address. */
  readonly addresses: readonly Uint8Array[]
  /** Alternatives for each position; an empty list matches any topic. */
  readonly topics: readonly (readonly Uint8Array[])[]
}

const NAMES = fieldNames('blockHash', 'fromBlock', 'toBlock', 'address', 'topics')

/**
 * Decodes parameter `index` as a log filter.
 *
 * @throws RpcFailure with geth's message if the filter is invalid
 */
export function logFilter(value: unknown, index: number): LogFilter {
  const { blockHash: hash, fromBlock: from, toBlock: to, address, topics } = fieldsOf(value, index)
  if (hash !== undefined && (from ?? to) !== undefined)
    throw invalidArgument(
      index,
      'cannot specify both BlockHash and FromBlock/ToBlock, choose one or the other',
    )

  return {
    where: hash === undefined ? { kind: 'range', from, to } : { kind: 'block', hash },
    addresses: addressesOf(address, index),
    topics: topicsOf(topics ?? [], index),
  }
}

/**
 * Returns a filter's undecoded values under their canonical keys. geth matches keys case-insensitively, so
 * `Topics` becomes `topics`.
 */
export function rawFilter(json: object): Readonly<Record<string, unknown>> {
  return Object.fromEntries(structFields(json, NAMES))
}

/**
 * Returns a valid filter without the values that decoding skips: unknown fields, and the alternatives of a
 * topic that also allows null. Such values can occupy twenty times their text size in memory.
 */
export function minimalFilter(json: object): Readonly<Record<string, unknown>> {
  const { topics, ...rest } = rawFilter(json)
  if (!Array.isArray(topics)) return rest
  return {
    ...rest,
    topics: topics.map((topic) => (Array.isArray(topic) && topic.includes(null) ? null : topic)),
  }
}

interface FilterFields {
  readonly blockHash?: BlockHash
  readonly fromBlock?: NumberSelector
  readonly toBlock?: NumberSelector
  readonly address?: unknown
  readonly topics?: readonly unknown[]
}

function fieldsOf(value: unknown, index: number): FilterFields {
  const at = rootOf(index, 'input')
  const out: Record<string, unknown> = {}
  for (const [name, given, key] of structFields(objectOf(value, at, 'filters.input'), NAMES))
    out[name] = given === null ? undefined : fieldOf(name, given, inside(at, key))
  return out
}

function fieldOf(name: string, given: unknown, at: Location): unknown {
  switch (name) {
    case 'blockHash':
      return blockHash(given, at.index)
    case 'fromBlock':
    case 'toBlock':
      return numberSelector(given, at.index)
    case 'topics':
      return listOf(given, at, '[]interface {}')
    default:
      return given
  }
}

function addressesOf(value: unknown, index: number): Uint8Array[] {
  if (value === undefined) return []
  if (typeof value === 'string') return [sized(value, 20, 'address', index, 'invalid address: ')]
  if (!Array.isArray(value)) throw invalidArgument(index, 'invalid addresses in query')

  return value.map((one, i) => {
    if (typeof one !== 'string') throw invalidArgument(index, `non-string address at index ${i}`)
    return sized(one, 20, 'address', index, `invalid address at index ${i}: `)
  })
}

function topicsOf(given: readonly unknown[], index: number): Uint8Array[][] {
  if (given.length > TOPIC_POSITIONS_MAX) throw invalidArgument(index, 'exceed max topics')
  return given.map((topic) => alternatives(topic, index))
}

function alternatives(topic: unknown, index: number): Uint8Array[] {
  if (topic === null) return []
  const list: readonly unknown[] = Array.isArray(topic) ? topic : [topic]
  if (list.length > ALTERNATIVES_MAX) throw invalidArgument(index, 'exceed max topics')

  const read: Uint8Array[] = []
  for (const one of list) {
    // A null alternative matches any topic, so the whole position does. As in geth, later alternatives are
    // not checked.
    if (one === null) return []
    if (typeof one !== 'string') throw invalidArgument(index, 'invalid topic(s)')
    read.push(sized(one, 32, 'topic', index, ''))
  }
  return read
}

/**
 * Checks the number of addresses, and of topics per position. geth does this after decoding the whole
 * request.
 *
 * @throws RpcFailure if a list exceeds the limit
 */
export function checkAlternatives({ addresses, topics }: LogFilter, logQueryLimit: number): void {
  if ([addresses, ...topics].some((list) => exceeds(list.length, logQueryLimit)))
    throw failed('server', 'exceed max addresses or topics per search position')
}

/** Decodes hex of exactly `length` bytes. `what` and `errorPrefix` are parts of geth's error messages. */
function sized(text: string, length: number, what: string, index: number, errorPrefix: string): Uint8Array {
  const bytes = decodeBytes(text)
  if (typeof bytes === 'string') throw invalidArgument(index, errorPrefix + bytes)
  if (bytes.length === length) return bytes
  throw invalidArgument(
    index,
    `${errorPrefix}hex has invalid length ${bytes.length} after decoding; expected ${length} for ${what}`,
  )
}

/** Tests a filter against a block's logs bloom. False means that no log of the block matches. */
export function mayMatch({ addresses, topics }: LogFilter, bloom: Uint8Array): boolean {
  const any = (values: readonly Uint8Array[]): boolean =>
    values.length === 0 || values.some((value) => bloomMayContain(bloom, value))
  return any(addresses) && topics.every(any)
}

/** Returns the test of whether a log's address and topics match a filter. The block range is not checked. */
export function logTestOf({ addresses, topics }: Omit<LogFilter, 'where'>): (log: RawLog) => boolean {
  const hasAddress = termTestOf(addresses, addressKey)
  const topicTests = topics.map((alternatives) => termTestOf(alternatives, wordKey))

  return ({ bytes, addressAt, topicsAt, topicCount }) => {
    if (topicTests.length > topicCount || !hasAddress(bytes, addressAt)) return false
    for (let i = 0; i < topicTests.length; i++)
      if (!(topicTests[i] as TermTest)(bytes, topicsAt + TOPIC_BYTES * i)) return false
    return true
  }
}
const TOPIC_BYTES = 32
/** The most alternatives that are compared one by one. More are looked up in a set. */
const COMPARISONS_MAX = 16

type TermTest = (bytes: Uint8Array, at: number) => boolean

/** Returns the test of whether `wanted` is empty, or has the bytes at an offset. */
function termTestOf(wanted: readonly Uint8Array[], keyOf: typeof wordKey): TermTest {
  if (wanted.length <= COMPARISONS_MAX)
    return (bytes, at) => wanted.length === 0 || wanted.some((one) => equalsAt(one, bytes, at))

  // Build the set at its first use, because many queries have no candidate.
  let keys: ReadonlySet<string> | undefined
  return (bytes, at) => (keys ??= new Set(wanted.map((one) => keyOf(one)))).has(keyOf(bytes, at))
}

function equalsAt(wanted: Uint8Array, bytes: Uint8Array, at: number): boolean {
  for (let i = 0; i < wanted.length; i++) if (bytes[at + i] !== wanted[i]) return false
  return true
}
