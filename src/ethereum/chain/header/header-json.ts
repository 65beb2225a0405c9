/**
 * Reads a header from the result of eth_getBlockByHash. The header is encoded as RLP again and accepted only
 * if its hash is the block's hash.
 */
import { Fault } from '#base/lib/fault.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { Header } from './header.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOfHex } from '#ethereum/chain/codec/rlp-fields.ts'
import { headerFromFields, headerFromRlp, headerItems, type HeaderFields } from './header-rlp.ts'
import {
  jsonBigint,
  jsonBytes,
  jsonFixed,
  jsonHash,
  jsonNumber,
  jsonObject,
  type JsonObject,
} from '#ethereum/chain/codec/json-fields.ts'

/** All fields of an Ethereum block in JSON. Any other field suggests a chain with other rules. */
const KNOWN = new Set([
  'hash', 'parentHash', 'sha3Uncles', 'miner', 'stateRoot', 'transactionsRoot', 'receiptsRoot', 'logsBloom', 'difficulty', 'number',
  'gasLimit', 'gasUsed', 'timestamp', 'extraData', 'mixHash', 'nonce', 'baseFeePerGas', 'withdrawalsRoot', 'blobGasUsed', 'excessBlobGas',
  'parentBeaconBlockRoot', 'requestsHash', 'blockAccessListHash', 'slotNumber', 'size', 'totalDifficulty', 'transactions', 'uncles',
  'withdrawals', 'author',
]) // biome-ignore format: one table

/**
 * Decodes the header of a JSON-RPC block and verifies it against the block's `hash` field.
 *
 * If the known fields do not have that hash, a fork that this release does not know may have appended fields
 * to the header. So it tries appending the JSON's unknown fields, in every selection and order, until the
 * hash matches.
 *
 * @throws Fault chain/malformed, chain/header-mismatch
 */
export function headerFromJson(value: unknown): Header {
  const json = jsonObject(value, 'a block')
  const items = headerItems({ ...requiredFields(json), ...laterFields(json) })
  const header = headerFromRlp(encodeRlp(items))
  const claimed = jsonHash(json['hash'], 'hash')
  if (header.hash === claimed) return header

  const unknown = Object.keys(json).flatMap((name) => (KNOWN.has(name) ? [] : (rlpOfHex(json[name]) ?? [])))
  for (const appended of sequencesOf(unknown.slice(0, UNKNOWN_FIELDS_MAX))) {
    const longer = headerFromRlp(encodeRlp([...items, ...appended]))
    if (longer.hash === claimed) return longer
  }

  throw mismatch(json, header, claimed)
}

/**
 * Maximum number of unknown fields whose orders are tried. Four fields form 4 + 12 + 24 + 24 = 64 sequences
 * of one to four fields. If a header has more, a master fetches its RLP instead.
 */
const UNKNOWN_FIELDS_MAX = 4

/** Yields every non-empty sequence of distinct items. */
function* sequencesOf<T>(items: readonly T[]): Generator<readonly T[]> {
  for (const [i, first] of items.entries()) {
    yield [first]
    for (const rest of sequencesOf(items.toSpliced(i, 1))) yield [first, ...rest]
  }
}

/**
 * Decodes a header without checking its `hash` field, as is needed for a pending block, which has no hash.
 *
 * @throws Fault chain/malformed
 */
export function unverifiedHeaderFromJson(value: unknown): Header {
  const json = jsonObject(value, 'a block')
  return headerFromFields({ ...requiredFields(json), ...laterFields(json) })
}

function requiredFields(json: JsonObject): HeaderFields {
  return {
    parentHash: jsonHash(json['parentHash'], 'parentHash') as BlockHash,
    ommersHash: jsonFixed(json['sha3Uncles'], 32, 'sha3Uncles'),
    beneficiary: jsonFixed(json['miner'], 20, 'miner'),
    stateRoot: jsonFixed(json['stateRoot'], 32, 'stateRoot'),
    transactionsRoot: jsonFixed(json['transactionsRoot'], 32, 'transactionsRoot'),
    receiptsRoot: jsonFixed(json['receiptsRoot'], 32, 'receiptsRoot'),
    logsBloom: jsonFixed(json['logsBloom'], 256, 'logsBloom'),
    difficulty: jsonBigint(json['difficulty'], 'difficulty'),
    number: jsonNumber(json['number'], 'number'),
    gasLimit: jsonBigint(json['gasLimit'], 'gasLimit'),
    gasUsed: jsonBigint(json['gasUsed'], 'gasUsed'),
    timestamp: jsonNumber(json['timestamp'], 'timestamp'),
    extraData: jsonBytes(json['extraData'], 'extraData'),
    mixHash: jsonFixed(json['mixHash'], 32, 'mixHash'),
    nonce: jsonFixed(json['nonce'], 8, 'nonce'),
  }
}

function laterFields(json: JsonObject): Partial<HeaderFields> {
  const quantity = ['baseFeePerGas', 'blobGasUsed', 'excessBlobGas', 'slotNumber'] as const
  const hash = ['withdrawalsRoot', 'parentBeaconBlockRoot', 'requestsHash', 'blockAccessListHash'] as const
  const isPresent = (name: string): boolean => json[name] !== undefined && json[name] !== null
  return Object.fromEntries([
    ...quantity.filter(isPresent).map((name) => [name, jsonBigint(json[name], name)]),
    ...hash.filter(isPresent).map((name) => [name, jsonFixed(json[name], 32, name)]),
  ])
}

function mismatch(json: JsonObject, header: Header, claimed: string): Fault {
  const strange = Object.keys(json).filter((name) => !KNOWN.has(name))
  const hint =
    strange.length === 0
      ? ''
      : `; it has non-Ethereum fields (${strange.join(', ')}), so the chain may use different rules`

  return new Fault(
    'chain/header-mismatch',
    `block ${header.number} hashes to ${header.hash}, but the node reports ${claimed}${hint}`,
    { number: header.number, claimed, computed: header.hash, strange },
  )
}
