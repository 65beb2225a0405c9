/**
 * The fields of a node's JSON that a replica cannot derive for a block for which Drover has no trusted rules,
 * such as L1 fees or the fields of an unknown transaction type. The master compares the node's JSON with the
 * JSON that Drover would produce for the block (ethereum/rpc/encode/opaque-json.ts), and puts the differences
 * into the frame. Nothing proves them.
 */
import { type JsonObject, jsonHash, jsonList, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { concatAll } from '#base/lib/byte-list.ts'
import { type Hex, sizeOf, utf8 } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'

/** How one JSON object of the node differs from Drover's. */
export interface FieldChanges {
  /** Fields that the node adds, or for which it has another value. */
  readonly set?: JsonObject
  /** Fields that the node lacks. */
  readonly omit?: readonly string[]
}

/** How the node's logs differ from Drover's. */
export interface LogChanges {
  /** The changes to every log of the block. They apply only if `eachLog` is absent. */
  readonly logs: FieldChanges
  /** The changes to each log, by log index. Present only if the logs differ in different ways. */
  readonly eachLog?: readonly FieldChanges[]
}

/** The differences that concern a block as a whole. */
export interface BlockJsonChanges extends LogChanges {
  /** The changes to the response of `eth_getBlockBy*`. */
  readonly block: FieldChanges
  /** The changes to the response of `eth_getHeaderBy*` and to `newHeads` notifications. */
  readonly header: FieldChanges
  /**
   * The hashes of transactions that the node lists although no root in the header commits to them, such as
   * Polygon's older state syncs. Only a node serves these transactions.
   */
  readonly uncommitted?: readonly Hex[]
  /**
   * `withdrawalsRoot` has an unknown meaning or name, so no withdrawals are proven and only a node serves the block.
   */
  readonly lacksWithdrawals?: true
}

/** All differences between the node's JSON and Drover's for one block, its transactions and its receipts. */
export interface ClientJson extends BlockJsonChanges {
  /** One entry for each transaction, in both lists. */
  readonly transactions: readonly FieldChanges[]
  readonly receipts: readonly FieldChanges[]
}

/**
 * Maximum size of the changes to a block's transactions and receipts, which is half of V8's longest string.
 * For comparison, an OP Stack block with a billion gas of transfers needs 15 MiB.
 */
const BYTES_MAX = 256 * 2 ** 20
/**
 * Maximum size of the changes to the block itself. It is lower, because they are stored with the header and
 * parsed for many requests.
 */
const BLOCK_BYTES_MAX = 4 * 2 ** 20
const BLOCK_LIMIT = `${BLOCK_BYTES_MAX} bytes for its header and logs`

/** The changes to some consecutive transactions, their receipts and their logs, as JSON text without brackets. */
export interface EncodedChanges {
  readonly transactions: Uint8Array
  readonly receipts: Uint8Array
  readonly logCount: number
  /** The changes to each log. If they are all the same, `areLogsAlike` is set, and this has only the first. */
  readonly logs: string
  readonly areLogsAlike: boolean
}

/** Encodes the changes to some consecutive transactions, for `joinClientJson`. */
export function encodeChanges(
  changes: Readonly<Record<'transactions' | 'receipts' | 'logs', readonly FieldChanges[]>>,
): EncodedChanges {
  const membersOf = (list: readonly FieldChanges[]): string => JSON.stringify(list).slice(1, -1)
  const { logs } = changes
  const areLogsAlike = logs.every((one) => isSameJson(logs[0], one))

  return {
    transactions: utf8(membersOf(changes.transactions)),
    receipts: utf8(membersOf(changes.receipts)),
    logCount: logs.length,
    logs: membersOf(areLogsAlike ? logs.slice(0, 1) : logs),
    areLogsAlike,
  }
}

/**
 * Returns the JSON text of a `ClientJson`, and checks that it is small enough for replicas to receive, store and serve.
 *
 * @param parts the changes to all transactions, in order
 * @throws Fault chain/malformed
 */
export function joinClientJson(
  ofBlock: Omit<BlockJsonChanges, keyof LogChanges>,
  parts: readonly EncodedChanges[],
): Uint8Array {
  const start = utf8(`${JSON.stringify(ofBlock).slice(0, -1)},${logMembers(parts)}`)
  if (start.length > BLOCK_BYTES_MAX) throw tooLarge(BLOCK_LIMIT)

  const lists = (['transactions', 'receipts'] as const).flatMap((name) => [
    utf8(`,"${name}":[`),
    ...parts.flatMap((part) => [utf8(','), part[name]]).slice(1),
    utf8(']'),
  ])
  if (sizeOf(lists) > BYTES_MAX) throw tooLarge(`${BYTES_MAX} bytes`)
  return concatAll([start, ...lists, utf8('}')])
}

/** Formats `LogChanges` as JSON members. They are recorded once if they are the same for all logs, and otherwise for each. */
function logMembers(all: readonly EncodedChanges[]): string {
  const parts = all.filter(({ logCount }) => logCount > 0)
  const first = parts[0]?.logs ?? '{}'
  const isLikeFirst = ({ logs }: EncodedChanges) => logs === first || isSameJson(parse(logs), parse(first))
  if (parts.every(({ areLogsAlike }) => areLogsAlike) && parts.every(isLikeFirst)) return `"logs":${first}`

  // Check the length before building the text, which could exceed the longest string.
  const copiesOf = ({ areLogsAlike, logCount }: EncodedChanges): number => (areLogsAlike ? logCount : 1)
  const length = parts.reduce((sum, part) => sum + copiesOf(part) * (part.logs.length + 1), 0)
  if (length > BLOCK_BYTES_MAX) throw tooLarge(BLOCK_LIMIT)

  const each = parts.map((part) => `,${part.logs}`.repeat(copiesOf(part)))
  return `"logs":{},"eachLog":[${each.join('').slice(1)}]`
}

function tooLarge(limit: string): Fault {
  return new Fault('chain/malformed', `the fields that the node adds to the block exceed ${limit}`)
}

/** Compares two JSON values, whatever the order of their keys. */
export function isSameJson(one: unknown, other: unknown): boolean {
  if (one === other) return true
  if (typeof one !== 'object' || typeof other !== 'object' || one === null || other === null) return false
  if (Array.isArray(one) && Array.isArray(other))
    return one.length === other.length && one.every((value, i) => isSameJson(value, other[i]))

  const entries = Object.entries(one)
  return (
    Array.isArray(one) === Array.isArray(other) &&
    entries.length === Object.keys(other).length &&
    entries.every(
      ([name, value]) => Object.hasOwn(other, name) && isSameJson(value, (other as JsonObject)[name]),
    )
  )
}

/**
 * Parses and validates the JSON text of a `ClientJson` for a block with `count` transactions.
 *
 * @throws Fault chain/malformed
 */
export function parseClientJson(text: string, count: number): ClientJson {
  const json = jsonObject(parse(text), "the node's JSON")
  const each = (name: string): FieldChanges[] => {
    const list = jsonList(json[name], name)
    if (list.length === count) return list.map((changes) => checked(changes, name))
    throw new Fault('chain/malformed', `the node's JSON has ${list.length} ${name}, not ${count}`)
  }

  const { eachLog, uncommitted, lacksWithdrawals } = json
  return {
    block: checked(json['block'], 'block'),
    header: checked(json['header'], 'header'),
    logs: checked(json['logs'], 'logs'),
    ...(eachLog !== undefined && {
      eachLog: jsonList(eachLog, 'eachLog').map((one) => checked(one, 'a log')),
    }),
    ...(uncommitted !== undefined && {
      uncommitted: jsonList(uncommitted, 'uncommitted').map((hash) => jsonHash(hash, 'a transaction hash')),
    }),
    ...(lacksWithdrawals === true && { lacksWithdrawals }),
    transactions: each('transactions'),
    receipts: each('receipts'),
  }
}

function parse(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw new Fault('chain/malformed', `the node's JSON is invalid: ${messageOf(cause)}`, {}, { cause })
  }
}

/** Validates one `FieldChanges` object and returns it without any unknown keys. */
function checked(value: unknown, what: string): FieldChanges {
  const { set, omit } = jsonObject(value, what)
  return {
    ...(set !== undefined && { set: jsonObject(set, what) }),
    ...(omit !== undefined && { omit: jsonList(omit, what).map(String) }),
  }
}
