/**
 * The fields of a node's JSON that a replica cannot derive for a block for which Drover has no trusted rules,
 * such as L1 fees or the fields of an unknown transaction type. The master compares the node's JSON with the
 * JSON that Drover would produce for the block (ethereum/rpc/encode/opaque-json.ts), and puts the differences
 * into the frame. Nothing proves them.
 */
import { type JsonObject, jsonHash, jsonList, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { type Hex, utf8 } from '#base/lib/bytes.ts'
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

/**
 * Checks that the differences are small enough for replicas to receive, store and serve.
 *
 * @throws Fault chain/malformed
 */
export function checkClientJsonSize(json: ClientJson): void {
  const tooLarge = (limit: string) =>
    new Fault('chain/malformed', `the fields that the node adds to the block exceed ${limit}`)

  const { transactions, receipts, ...block } = json
  if (utf8(JSON.stringify(block)).length > BLOCK_BYTES_MAX)
    throw tooLarge(`${BLOCK_BYTES_MAX} bytes for its header and logs`)
  if (utf8(JSON.stringify([transactions, receipts])).length > BYTES_MAX) throw tooLarge(`${BYTES_MAX} bytes`)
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
