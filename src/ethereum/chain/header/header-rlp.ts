/**
 * Converts between headers and RLP. The hash is computed over the RLP bytes, and every field is read from
 * them.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintFrom, fromHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Header } from './header.ts'
import { decodeRlp, encodeRlp, type RlpItem, shortLivedRlp } from '#ethereum/chain/codec/rlp.ts'
import { payloadFrom, payloadTo } from '#ethereum/chain/codec/rlp-scan.ts'
import {
  toBlockHash,
  rlpBigint,
  rlpBytes,
  rlpFixed,
  rlpNumber,
  rlpOf,
} from '#ethereum/chain/codec/rlp-fields.ts'

export type HeaderFields = Omit<Header, 'hash' | 'rlp' | 'hasUnknownFields'>

/** The number of fields that every Ethereum header has. */
const FIXED_FIELDS = 15
/** The number of fields up to `extraData`, which are in the same positions on every chain. */
const FIELDS_MIN = 13
/**
 * Maximum length of `extraData`. Ethereum's limit is 32 and geth's is 1,024 on some chains, but the genesis
 * blocks of proof-of-authority chains have more. Polygon lists validators and the dependencies of
 * transactions there.
 */
const EXTRA_BYTES_MAX = 102_400

/**
 * Decodes a header from RLP and computes its hash. Fields of an unknown layout stay in `rlp`, and set
 * `hasUnknownFields`.
 *
 * @throws Fault chain/rlp, chain/malformed
 */
export function headerFromRlp(rlp: Uint8Array): Header {
  const list = decodeRlp(rlp)
  if (list instanceof Uint8Array) throw new Fault('chain/malformed', 'header must be an RLP list')
  if (list.length < FIELDS_MIN)
    throw new Fault('chain/malformed', `header must have at least ${FIELDS_MIN} fields, got ${list.length}`)

  // Decode the fixed fields, and then the optional ones up to the first that has an unknown shape.
  const header: Record<string, unknown> & Header = fixedFields(list, rlp)
  let read = FIXED_FIELDS
  for (; read < list.length; read++) {
    const later = LATER[read - FIXED_FIELDS]
    const value = later?.read(list[read])
    if (later === undefined || value === undefined) break
    header[later.name as string] = value
  }

  // The layout is known if every item was decoded, and `fixedFields` did not replace the bloom, mix hash or
  // nonce with zeros.
  const isKnown =
    read === list.length &&
    header.logsBloom === list[6] &&
    header.mixHash === list[13] &&
    header.nonce === list[14]
  return isKnown ? header : { ...header, hasUnknownFields: true }
}

/**
 * Decodes a header like {@link headerFromRlp}, but accepts only the layouts of Ethereum's forks.
 *
 * @throws Fault chain/rlp, chain/malformed
 */
export function knownHeaderFromRlp(rlp: Uint8Array): Header {
  const header = headerFromRlp(rlp)
  if (header.hasUnknownFields === undefined) return header
  throw new Fault('chain/malformed', 'header has fields of an unknown layout')
}

/**
 * Builds a validated header by encoding the fields and decoding the result.
 *
 * @throws Fault chain/malformed if the fields do not form a header
 */
export function headerFromFields(fields: HeaderFields): Header {
  return knownHeaderFromRlp(encodeRlp(gaplessItemsOf(fields)))
}

/**
 * Adds the RLP and hash to trusted header fields without validating them. The RLP is part of a shared buffer,
 * so the header must not be kept for long or sent to another thread.
 */
export function withHash(fields: HeaderFields): Header {
  const rlp = shortLivedRlp(gaplessItemsOf(fields))
  return { ...fields, hash: toBlockHash(keccak256(rlp)), rlp }
}

/** Lists a header's RLP items, and throws if an optional field is present although an earlier one is absent. */
function gaplessItemsOf(fields: HeaderFields): RlpItem {
  const items = headerItems(fields)
  for (let i = FIXED_FIELDS; i < items.length; i++)
    if (fields[(LATER[i - FIXED_FIELDS] as Later).name] === undefined)
      throw new Fault('chain/malformed', 'header has an optional field but lacks an earlier one')
  return items
}

/** Lists the RLP items of a header. Optional fields that are absent are skipped. */
export function headerItems(fields: HeaderFields): RlpItem[] {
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
    ...LATER.flatMap(({ name }) => {
      const value = fields[name]
      return value === undefined ? [] : [typeof value === 'bigint' ? rlpOf(value) : value]
    }),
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
    logsBloom: fixedOrZeros(list[6], 256),
    difficulty: rlpBigint(list[7], 'difficulty'),
    number: rlpNumber(list[8], 'number'),
    gasLimit: rlpBigint(list[9], 'gasLimit', 8),
    gasUsed: rlpBigint(list[10], 'gasUsed', 8),
    timestamp: rlpNumber(list[11], 'timestamp'),
    extraData,
    mixHash: fixedOrZeros(list[13], 32),
    nonce: fixedOrZeros(list[14], 8),
  }
}

function fixedOrZeros(item: RlpItem | undefined, length: number): Uint8Array {
  return item instanceof Uint8Array && item.length === length ? item : new Uint8Array(length)
}

function readHash(item: RlpItem | undefined): Uint8Array | undefined {
  return item instanceof Uint8Array && item.length === 32 ? item : undefined
}

function readInteger(bytesMax: number): (item: RlpItem | undefined) => bigint | undefined {
  return (item) =>
    item instanceof Uint8Array && item.length <= bytesMax && item[0] !== 0 ? bigintFrom(item) : undefined
}

/** The optional fields in RLP order. A decoder returns undefined for an item of another shape. */
const LATER = [
  { name: 'baseFeePerGas', read: readInteger(32) },
  { name: 'withdrawalsRoot', read: readHash },
  { name: 'blobGasUsed', read: readInteger(8) },
  { name: 'excessBlobGas', read: readInteger(8) },
  { name: 'parentBeaconBlockRoot', read: readHash },
  { name: 'requestsHash', read: readHash },
  { name: 'blockAccessListHash', read: readHash },
  { name: 'slotNumber', read: readInteger(8) },
] as const
type Later = (typeof LATER)[number]

/** The names of the optional fields, which are the same in JSON. */
export const OPTIONAL_HEADER_FIELDS: readonly string[] = LATER.map(({ name }) => name)
