/**
 * Converts between headers and RLP. The hash is computed over the RLP bytes, and every field is read from
 * them.
 */
import { keccak256 } from '#wasm/keccak.ts'
import { fromHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Header } from './header.ts'
import { decodeRlp, encodeRlp, type RlpItem, shortLivedRlp } from '#chain/codec/rlp.ts'
import { payloadFrom, payloadTo } from '#chain/codec/rlp-scan.ts'
import { toBlockHash, rlpBigint, rlpBytes, rlpFixed, rlpNumber, rlpOf } from '#chain/codec/rlp-fields.ts'

export type HeaderFields = Omit<Header, 'hash' | 'rlp'>

const FIXED_FIELDS = 15
const FIELDS_MAX = 23
/**
 * Ethereum's limit is 32 and geth's is 1,024 on some chains, but the genesis blocks of proof-of-authority
 * chains have more. Polygon lists validators and the dependencies of transactions there.
 */
const EXTRA_BYTES_MAX = 102_400

/**
 * Decodes a header from RLP and computes its hash.
 *
 * @throws Fault chain/rlp, chain/malformed
 */
export function headerFromRlp(rlp: Uint8Array): Header {
  const list = decodeRlp(rlp)
  if (list instanceof Uint8Array) throw new Fault('chain/malformed', 'header must be an RLP list')
  if (list.length < FIXED_FIELDS || list.length > FIELDS_MAX) {
    throw new Fault(
      'chain/malformed',
      `header must have ${FIXED_FIELDS} to ${FIELDS_MAX} fields, got ${list.length}`,
    )
  }
  const header: Record<string, unknown> & Header = fixedFields(list, rlp)
  for (let i = FIXED_FIELDS; i < list.length; i++) {
    const [name, read] = LATER[i - FIXED_FIELDS] as (typeof LATER)[number]
    header[name as string] = read(list[i])
  }
  return header
}

/**
 * Builds a validated header by encoding the fields and decoding the result.
 *
 * @throws Fault chain/malformed if the fields do not form a header
 */
export function headerFromFields(fields: HeaderFields): Header {
  return headerFromRlp(encodeRlp(itemsOf(fields)))
}

/**
 * Adds the RLP and hash to trusted header fields without validating them. The RLP is short-lived; see {@link
 * shortLivedRlp}.
 */
export function withHash(fields: HeaderFields): Header {
  const rlp = shortLivedRlp(itemsOf(fields))
  return { ...fields, hash: toBlockHash(keccak256(rlp)), rlp }
}

function itemsOf(fields: HeaderFields): RlpItem {
  return [
    fromHex(fields.parentHash),
    fields.ommersHash,
    fields.beneficiary,
    fields.stateRoot,
    fields.transactionsRoot,
    fields.receiptsRoot,
    fields.logsBloom,
    rlpOf(fields.difficulty),
    rlpOf(fields.number),
    rlpOf(fields.gasLimit),
    rlpOf(fields.gasUsed),
    rlpOf(fields.timestamp),
    fields.extraData,
    fields.mixHash,
    fields.nonce,
    ...laterValues(fields),
  ]
}

/** The number of fields before the timestamp. The timestamp lies in the first 600 bytes. */
const TIMESTAMP_FIELD = 11

/** Reads the timestamp (seconds) from a header's RLP without decoding the rest. The RLP must be canonical. */
export function timestampIn(rlp: Uint8Array): number {
  let at = payloadFrom(rlp, 0)
  for (let field = 0; field < TIMESTAMP_FIELD; field++) at = payloadTo(rlp, at)
  const to = payloadTo(rlp, at)
  let seconds = 0
  for (let i = payloadFrom(rlp, at); i < to; i++) seconds = seconds * 256 + (rlp[i] as number)
  return seconds
}

function fixedFields(list: readonly RlpItem[], rlp: Uint8Array) {
  const extraData = rlpBytes(list[12], 'extraData')
  if (extraData.length > EXTRA_BYTES_MAX)
    throw new Fault('chain/malformed', `extraData is over ${EXTRA_BYTES_MAX} bytes`)
  return {
    hash: toBlockHash(keccak256(rlp)),
    rlp,
    parentHash: toBlockHash(rlpFixed(list[0], 32, 'parentHash')),
    ommersHash: rlpFixed(list[1], 32, 'ommersHash'),
    beneficiary: rlpFixed(list[2], 20, 'beneficiary'),
    stateRoot: rlpFixed(list[3], 32, 'stateRoot'),
    transactionsRoot: rlpFixed(list[4], 32, 'transactionsRoot'),
    receiptsRoot: rlpFixed(list[5], 32, 'receiptsRoot'),
    logsBloom: rlpFixed(list[6], 256, 'logsBloom'),
    difficulty: rlpBigint(list[7], 'difficulty'),
    number: rlpNumber(list[8], 'number'),
    gasLimit: rlpBigint(list[9], 'gasLimit', 8),
    gasUsed: rlpBigint(list[10], 'gasUsed', 8),
    timestamp: rlpNumber(list[11], 'timestamp'),
    extraData,
    mixHash: rlpFixed(list[13], 32, 'mixHash'),
    nonce: rlpFixed(list[14], 8, 'nonce'),
  }
}

/** The optional fields in RLP order, each with its decoder. */
const LATER = [
  ['baseFeePerGas', (item: RlpItem | undefined) => rlpBigint(item, 'baseFeePerGas')],
  ['withdrawalsRoot', (item: RlpItem | undefined) => rlpFixed(item, 32, 'withdrawalsRoot')],
  ['blobGasUsed', (item: RlpItem | undefined) => rlpBigint(item, 'blobGasUsed', 8)],
  ['excessBlobGas', (item: RlpItem | undefined) => rlpBigint(item, 'excessBlobGas', 8)],
  ['parentBeaconBlockRoot', (item: RlpItem | undefined) => rlpFixed(item, 32, 'parentBeaconBlockRoot')],
  ['requestsHash', (item: RlpItem | undefined) => rlpFixed(item, 32, 'requestsHash')],
  ['blockAccessListHash', (item: RlpItem | undefined) => rlpFixed(item, 32, 'blockAccessListHash')],
  ['slotNumber', (item: RlpItem | undefined) => rlpBigint(item, 'slotNumber', 8)],
] as const

function laterValues(fields: HeaderFields): RlpItem[] {
  const values = LATER.map(([name]) => fields[name])
  const count = values.findIndex((value) => value === undefined)
  const present = count < 0 ? values : values.slice(0, count)
  if (values.slice(present.length).some((value) => value !== undefined)) {
    throw new Fault('chain/malformed', 'header has an optional field but lacks an earlier one')
  }
  return present.map((value) => (typeof value === 'bigint' ? rlpOf(value) : (value as Uint8Array)))
}
