/**
 * Encodes and decodes receipts in their consensus form: type ‖ rlp([status or root, cumulative gas, bloom,
 * logs]).
 */
import { equalBytes, shortLived } from '#base/lib/bytes.ts'
import { Fault, unlessFault } from '#base/lib/fault.ts'
import { BLOOM_BYTES, logsBloom } from './bloom.ts'
import { envelopeType, isUntyped, splitEnvelope } from '#ethereum/chain/block/envelope.ts'
import type { Log, Receipt } from './receipt.ts'
import { decodeRlp, type RlpItem, typedRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpBigint, rlpBytes, rlpFixed, rlpList, rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { systemTypeOf } from './system-types.ts'

/** Maximum number of topics in a log, as LOG4 emits. */
const TOPICS_MAX = 4
/**
 * Maximum number of topics in a log of a receipt with an unknown layout, because the store counts them in one
 * byte.
 */
const OPAQUE_TOPICS_MAX = 255

/** Encodes a receipt in its consensus form, computing its bloom from the logs. */
export function encodeReceipt(receipt: Receipt): Uint8Array {
  return shortLivedReceipt(receipt, logsBloom(receipt.logs)).slice()
}

/**
 * Encodes a receipt whose bloom is already known. The result is part of a shared buffer ({@link shortLived}),
 * and must not be kept.
 */
export function shortLivedReceipt(receipt: Receipt, bloom: Uint8Array): Uint8Array {
  if (receipt.raw !== undefined) return receipt.raw

  const { outcome, logs } = receipt
  const fields: RlpItem[] = [
    'status' in outcome ? rlpOf(outcome.status) : outcome.stateRoot,
    rlpOf(receipt.cumulativeGasUsed),
    bloom,
    logs.map((log) => [log.address, log.topics, log.data]),
  ]
  if (receipt.extra !== undefined) fields.push(...receipt.extra.map(rlpOf))
  return typedRlp(receipt.type, fields, shortLived)
}

/**
 * Decodes a receipt from its consensus form. The bloom is dropped, because it follows from the logs;
 * `receiptsRootAndBloom` recomputes it to check the receipts root.
 *
 * @throws Fault chain/rlp, chain/malformed
 */
export function decodeReceipt(bytes: Uint8Array): Receipt {
  const { type, payload } = splitEnvelope(bytes, 'a receipt')
  const list = rlpList(decodeRlp(payload), 'a receipt')

  const fieldsMax = 4 + (systemTypeOf(type)?.receiptExtra.length ?? 0)
  if (list.length < 4 || list.length > fieldsMax)
    throw new Fault('chain/malformed', `receipt must have ${fieldsMax} fields, got ${list.length}`)
  rlpFixed(list[2], BLOOM_BYTES, 'logsBloom')

  const receipt = {
    type,
    outcome: decodeOutcome(rlpBytes(list[0], 'status')),
    cumulativeGasUsed: rlpBigint(list[1], 'cumulativeGasUsed', 8),
    logs: rlpList(list[3], 'logs').map(decodeLog),
  }
  if (list.length === 4) return receipt
  return { ...receipt, extra: list.slice(4).map((item) => rlpBigint(item, 'a field after the logs', 8)) }
}

/**
 * Decodes a receipt of any layout, so that `encodeReceipt` returns the same bytes. In an unknown layout, the logs are
 * all lists that have the shape of a log, in order.
 */
export function decodeAnyReceipt(raw: Uint8Array): Receipt {
  const known = unlessFault(() => decodeReceipt(raw))
  if (known !== undefined) return equalBytes(encodeReceipt(known), raw) ? known : { ...known, raw }

  const fields = fieldsIn(raw)
  const leading = leadingFields(fields)
  return {
    type: envelopeType(raw),
    outcome: leading?.outcome ?? { status: 0 },
    cumulativeGasUsed: leading?.cumulativeGasUsed ?? 0n,
    logs: logsIn(leading === undefined ? fields : (fields[3] as RlpItem)),
    raw,
  }
}

/**
 * Returns the bloom of a receipt that begins with Ethereum's four fields. If it does not, the result is undefined, and
 * the outcome and gas from {@link decodeAnyReceipt} are placeholders.
 */
export function bloomIn(raw: Uint8Array): Uint8Array | undefined {
  return leadingFields(fieldsIn(raw))?.bloom
}

function fieldsIn(raw: Uint8Array): readonly RlpItem[] {
  return unlessFault(() => rlpList(decodeRlp(isUntyped(raw) ? raw : raw.subarray(1)), 'a receipt')) ?? []
}

/** Decodes a receipt's outcome, gas and bloom, or returns undefined unless it begins with Ethereum's four fields. */
function leadingFields([outcome, gas, bloom, logs]: readonly RlpItem[]) {
  if (!Array.isArray(logs) || !logs.every((log) => asLog(log) !== undefined)) return undefined
  return unlessFault(() => ({
    outcome: decodeOutcome(rlpBytes(outcome, 'status')),
    cumulativeGasUsed: rlpBigint(gas, 'cumulativeGasUsed', 8),
    bloom: rlpBytes(bloom, 'logsBloom'),
  }))
}

function logsIn(item: RlpItem): Log[] {
  if (item instanceof Uint8Array) return []
  return item.flatMap((inner) => asLog(inner) ?? logsIn(inner))
}

/**
 * Decodes a list that begins with an address, topics and data as a log, or returns undefined for any other
 * item.
 */
function asLog(item: RlpItem): Log | undefined {
  if (item instanceof Uint8Array) return undefined
  const [address, topics, data] = item

  const isFixed = (field: RlpItem | undefined, length: number): field is Uint8Array =>
    field instanceof Uint8Array && field.length === length
  if (!isFixed(address, 20) || !(data instanceof Uint8Array) || !Array.isArray(topics)) return undefined
  const areTopics = topics.length <= OPAQUE_TOPICS_MAX && topics.every((topic) => isFixed(topic, 32))
  return areTopics ? { address, topics, data } : undefined
}

/** Decodes a receipt's first field: a status (EIP-658), or a state root before Byzantium. */
function decodeOutcome(bytes: Uint8Array): Receipt['outcome'] {
  if (bytes.length === 32) return { stateRoot: bytes }
  const status = rlpBigint(bytes, 'status', 1)
  if (status > 1n) throw new Fault('chain/malformed', `receipt status must be 0 or 1, got ${status}`)
  return { status: status === 1n ? 1 : 0 }
}

function decodeLog(item: RlpItem): Log {
  const [address, topics, data, ...rest] = rlpList(item, 'a log')
  const words = rlpList(topics, 'topics')
  if (rest.length > 0 || words.length > TOPICS_MAX)
    throw new Fault('chain/malformed', `log must have 3 fields and at most ${TOPICS_MAX} topics`)

  return {
    address: rlpFixed(address, 20, 'address'),
    topics: words.map((topic) => rlpFixed(topic, 32, 'a topic')),
    data: rlpBytes(data, 'data'),
  }
}
