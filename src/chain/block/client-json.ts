/**
 * What an execution client's JSON has that a replica cannot derive from a block without rules, such as L1 fees or
 * the fields of an unknown transaction type. It is kept as the difference from Drover's own encoding
 * (rpc/encode/opaque-json.ts), and nothing proves it.
 */
import { type JsonObject, jsonList, jsonObject } from '#chain/codec/json-fields.ts'
import { Fault, messageOf } from '#lib/fault.ts'

/** How one JSON object of the client differs from Drover's. */
export interface FieldChanges {
  /** Fields that the client adds, or for which it has another value. */
  readonly set?: JsonObject
  /** Fields that the client lacks. */
  readonly omit?: readonly string[]
}

/** The differences that concern a block as a whole. */
export interface BlockJsonChanges {
  /** For `eth_getBlockBy*`. */
  readonly block: FieldChanges
  /** For `eth_getHeaderBy*` and `newHeads`. */
  readonly header: FieldChanges
  /** For every log of the block. */
  readonly logs: FieldChanges
}

export interface ClientJson extends BlockJsonChanges {
  /** One entry for each transaction, in both lists. */
  readonly transactions: readonly FieldChanges[]
  readonly receipts: readonly FieldChanges[]
}

/**
 * Parses and validates the JSON text of a `ClientJson` for a block with `count` transactions.
 *
 * @throws Fault chain/malformed
 */
export function parseClientJson(text: string, count: number): ClientJson {
  const json = jsonObject(parse(text), "the client's JSON")
  const each = (name: string): FieldChanges[] => {
    const list = jsonList(json[name], name)
    if (list.length === count) return list.map((changes) => checked(changes, name))
    throw new Fault('chain/malformed', `the client's JSON has ${list.length} ${name}, not ${count}`)
  }
  return {
    block: checked(json['block'], 'block'),
    header: checked(json['header'], 'header'),
    logs: checked(json['logs'], 'logs'),
    transactions: each('transactions'),
    receipts: each('receipts'),
  }
}

function parse(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw new Fault('chain/malformed', `the client's JSON is invalid: ${messageOf(cause)}`, {}, { cause })
  }
}

function checked(value: unknown, what: string): FieldChanges {
  const { set, omit } = jsonObject(value, what)
  return {
    ...(set !== undefined && { set: jsonObject(set, what) }),
    ...(omit !== undefined && { omit: jsonList(omit, what).map(String) }),
  }
}
