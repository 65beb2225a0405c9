/**
 * Encodes the JSON of a block whose chain rules Drover does not know. The result is Drover's own encoding,
 * with the differences of the node's JSON applied to it. The block's frame carries these differences as
 * `clientJson`.
 *
 * A field is *proven* if it follows from bytes that the block hash or one of the header's roots commits to.
 * Each encoder here returns an object's JSON together with the fields that a node may change, which are the
 * unproven ones. A master compares its node's JSON with that encoding (`changesFrom`), and a replica applies
 * the differences (`withChanges`). Both skip changes that are not allowed, so a proven field is never
 * overridden.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { type FieldChanges, isSameJson, type LogChanges } from '#ethereum/chain/block/client-json.ts'
import { envelopeType } from '#ethereum/chain/block/envelope.ts'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpList, rlpOfHex } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { OPTIONAL_HEADER_FIELDS } from '#ethereum/chain/header/header-rlp.ts'
import { BLOOM_BYTES, logsBloom } from '#ethereum/chain/transaction/bloom.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { bloomIn } from '#ethereum/chain/transaction/receipt-rlp.ts'
import { hasMessage, systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'
import { isOpaque, isSystem } from '#ethereum/chain/transaction/transaction.ts'
import { toHex } from '#base/lib/bytes.ts'
import { type BlockData, blockFields, headerJson, quantityText, systemFields } from './encode.ts'
import {
  type ChangedLogFields,
  createLogContext,
  logJson,
  type ReceiptData,
  receiptJson,
} from './receipt-bytes.ts'
import { transactionJson } from './transaction-bytes.ts'

/** An object as Drover encodes it. */
export interface OwnJson {
  readonly json: JsonObject
  /** Returns whether the field `name` may be as it is in `changed`: added, different or absent. */
  allows(name: string, changed: JsonObject): boolean
}

/** Applies the changes that `own` allows. */
export function withChanges(own: OwnJson, { set, omit = [] }: FieldChanges = {}): JsonObject {
  if (set === undefined && omit.length === 0) return own.json

  // Omit a field by setting it to undefined, which leaves it out of the JSON text.
  const changed: Record<string, unknown> = { ...own.json, ...set }
  for (const name of omit) if (Object.hasOwn(changed, name)) changed[name] = undefined

  // Restore Drover's value for each change that is not allowed.
  const refused = [...Object.keys(set ?? {}), ...omit].filter((name) => !own.allows(name, changed))
  for (const name of refused) if (Object.hasOwn(changed, name)) changed[name] = fieldOf(own.json, name)
  return changed
}

/**
 * Computes how a node's JSON differs from Drover's.
 *
 * @param ignore called with the name of each field that contradicts a proven one
 */
export function changesFrom(own: OwnJson, client: JsonObject, ignore: (name: string) => void): FieldChanges {
  const isAllowed = (name: string): boolean => {
    if (own.allows(name, client)) return true
    ignore(name)
    return false
  }

  // Allocate nothing unless a field differs, because this runs for every log.
  let set: [string, unknown][] | undefined
  for (const name in client)
    if (!isSameJson(fieldOf(own.json, name), client[name]) && isAllowed(name))
      (set ??= []).push([name, client[name]])

  let omit: string[] | undefined
  for (const name in own.json) if (!Object.hasOwn(client, name) && isAllowed(name)) (omit ??= []).push(name)

  if (set === undefined && omit === undefined) return NO_CHANGES
  return { ...(set && { set: Object.fromEntries(set) }), ...(omit && { omit }) }
}
const NO_CHANGES: FieldChanges = {}

/** Encodes a header as the result of `eth_getHeaderBy*`. */
export function ownHeader(header: Header): OwnJson {
  return withMovableFields(header, ownJson(headerJson(header), {}))
}

/** Encodes a block as the result of `eth_getBlockBy*`, but with an empty list of transactions. */
export function ownBlock(block: BlockData & { readonly extraElements?: unknown }): OwnJson {
  const { header, withdrawals } = block
  const json = blockFields(block)

  const { allows } = withMovableFields(
    header,
    ownJson(json, {
      unproven: ['size'],
      optional: withdrawals?.length === 0 ? ['withdrawals'] : [],
      reserved: ['withdrawals'],
    }),
  )
  if (withdrawals !== undefined || block.extraElements === undefined) return { json, allows }

  // The block has elements of an unknown layout, which may be withdrawals. Allow the node to add them only if
  // its JSON also has a valid `withdrawalsRoot`, because only that root can have proven them.
  const namesRoot = (changed: JsonObject): boolean => {
    const root = changed['withdrawalsRoot']
    if (typeof root !== 'string') return false
    return root === fieldOf(json, 'withdrawalsRoot') || allows('withdrawalsRoot', changed)
  }
  return {
    json,
    allows: (name, changed) => (name === 'withdrawals' && namesRoot(changed)) || allows(name, changed),
  }
}

/**
 * Encodes the transaction at `index` as the result of `eth_getTransactionBy*`. The less Drover can read from
 * the transaction's bytes, the more fields the node may change: few for a signed transaction, more for a
 * system transaction such as a deposit, and nearly all for an unknown type.
 *
 * @param extra the chain-specific integers of its receipt
 */
export function ownTransaction(
  { header, transaction, sender, index }: Omit<ReceiptData, 'receipt' | 'blobGasPrice'>,
  extra: Receipt['extra'],
): OwnJson {
  const json = transactionJson(transaction, sender, header, index)

  if (!isSystem(transaction))
    return ownJson(json, 'gasPrice' in transaction ? SIGNED : { ...SIGNED, unproven: ['gasPrice'] })

  if (isOpaque(transaction)) {
    const { blockHash, blockNumber, blockTimestamp, from, hash, transactionIndex } = json
    const type = quantityText(envelopeType(transaction.raw))
    return ownJson(
      { blockHash, blockNumber, blockTimestamp, from, hash, transactionIndex, type },
      { unproven: ['from', 'type'], optional: ['blockTimestamp'] },
    )
  }

  // This is a system transaction of a known type. Its type names the fields that come from its receipt
  // (`receiptExtra`), and `hasMessage` tells whether Drover can read the recipient, value and input from its
  // bytes.
  const unproven = [
    'gasPrice',
    'nonce',
    'v',
    'r',
    's',
    ...(systemTypeOf(transaction.type)?.receiptExtra ?? []),
  ]

  return ownJson(
    { ...json, ...systemFields(transaction, extra) },
    {
      unproven: hasMessage(transaction) ? unproven : [...unproven, 'from', 'to', 'gas', 'value', 'input'],
      optional: ['blockTimestamp'],
    },
  )
}

/**
 * A receipt's data without the blob gas price, which depends on the chain's rules and so comes from the node.
 */
export type OpaqueReceiptData = Omit<ReceiptData, 'blobGasPrice'>

/** Encodes a receipt as the result of `eth_getTransactionReceipt`, with `logs` as Drover encodes them. */
export function ownReceipt(data: OpaqueReceiptData): OwnJson {
  return describeReceipt(data, receiptJson({ ...data, blobGasPrice: undefined }))
}

/** Encodes a receipt like `ownReceipt`, but with an empty list of logs. `ownLogs` yields those one at a time. */
export function ownReceiptWithoutLogs(data: OpaqueReceiptData): OwnJson {
  const { logs } = data.receipt
  const json = receiptJson({ ...data, receipt: { ...data.receipt, logs: [] }, blobGasPrice: undefined })
  if (logs.length > 0) json['logsBloom'] = toHex(logsBloom(logs))
  return describeReceipt(data, json)
}

/** Yields the logs of `ownReceipt`, as `ownLog` describes them. */
export function* ownLogs({ header, transaction, index, receipt }: OpaqueReceiptData): Generator<OwnJson> {
  const [first] = receipt.logs
  if (first === undefined) return

  // Encode only the first log, and replace the fields in which the others differ.
  let logIndex = receipt.firstLogIndex
  const at = { transactionHash: transaction.hash, transactionIndex: index, logIndex }
  const shared = logJson(first, createLogContext(header), at)
  for (const { address, topics, data } of receipt.logs) {
    const own = { address: toHex(address), topics: topics.map((topic) => toHex(topic)), data: toHex(data) }
    yield ownLog({ ...shared, ...own, logIndex: quantityText(logIndex++) })
  }
}

function describeReceipt({ transaction, receipt }: OpaqueReceiptData, json: JsonObject): OwnJson {
  const unproven = ['gasUsed', 'effectiveGasPrice', 'contractAddress']
  if (!hasMessage(transaction)) unproven.push('from', 'to', 'type')
  const reserved = ['status', 'root']

  if (receipt.raw === undefined) return ownJson(json, { unproven, optional: ['type'], reserved })

  // The receipt has a layout that Drover does not know, so fewer of its fields may be proven.
  const bloom = bloomIn(receipt.raw)
  if (bloom === undefined)
    return ownJson(json, { unproven: [...unproven, 'type', 'status', 'cumulativeGasUsed', 'logsBloom'] })
  // Leave the bloom unproven if the receipt has no full one, because the node then computes it for its JSON.
  if (bloom.length !== BLOOM_BYTES) return ownJson(json, { unproven: [...unproven, 'logsBloom'], reserved })
  return ownJson({ ...json, logsBloom: toHex(bloom) }, { unproven, reserved })
}

/** Describes a log of `ownReceipt`. All of its fields are proven. */
export function ownLog(json: JsonObject): OwnJson {
  return ownJson(json, LOG)
}

/** Returns the members that the node has in place of the timestamp of a block's logs, if the block has such changes. */
export function changedLogFields(
  timestamp: number,
  changes: LogChanges | undefined,
): ChangedLogFields | undefined {
  if (changes === undefined) return undefined

  const context = createLogContext({ hash: '0x' as BlockHash, number: 0, timestamp })
  const at = { transactionHash: NO_BYTES, transactionIndex: 0, logIndex: 0 }
  const own = logJson({ address: NO_BYTES, topics: [], data: NO_BYTES }, context, at)
  const { logs, eachLog } = changes
  return {
    ofAll: logMembers(own, logs),
    ofEach: eachLog && ((logIndex) => logMembers(own, eachLog[logIndex] ?? {})),
  }
}

/** Formats the timestamp of a log, and the fields that the node adds to it, as JSON members in ASCII. */
function logMembers(own: JsonObject, changes: FieldChanges): string {
  return Object.entries(withChanges(ownLog(own), changes))
    .filter(
      ([name, value]) => value !== undefined && (name === 'blockTimestamp' || !Object.hasOwn(own, name)),
    )
    .map(([name, value]) => `,${JSON.stringify(name)}:${JSON.stringify(value)}`)
    .join('')
    .replace(/[^ -~]/g, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`)
}
const NO_BYTES = new Uint8Array(0)

/** What a node may change in an object. Any other field of Drover's is proven, and any new field may be added. */
interface Freedom {
  /**
   * Fields that the block does not prove, because they depend on the chain's rules or on data outside the
   * block.
   */
  readonly unproven?: readonly string[]
  /** Proven fields that a node may leave out. Any field that is null may be left out too. */
  readonly optional?: readonly string[]
  /** Fields that would be proven if the object had them. They may be added only as null or empty. */
  readonly reserved?: readonly string[]
}

/** What a node may change in a signed transaction. */
const SIGNED: Freedom = {
  optional: ['blockTimestamp', 'chainId', 'type', 'v', 'yParity'],
  reserved: ['accessList', 'authorizationList', 'blobVersionedHashes', 'chainId'],
}
const LOG: Freedom = { optional: ['blockTimestamp'] }

/**
 * Pairs an object's JSON with the rule for what a node may change. An unproven field may have any value, and a
 * proven one may at most be left out. A field may be added unless a library would take it for a proven one.
 */
function ownJson(json: JsonObject, { unproven, optional, reserved }: Freedom): OwnJson {
  return {
    json,
    allows(name, changed) {
      // The node's value for the field, or undefined if the node leaves it out.
      const value = fieldOf(changed, name)
      if (unproven?.includes(name)) return true

      const isProven = Object.hasOwn(json, name)
      if (isProven) {
        const mayBeLeftOut = optional?.includes(name) === true || json[name] === null
        return value === undefined && mayBeLeftOut
      }

      // In the remaining cases, the node adds the field.
      if (reserved?.includes(name)) return isEmpty(value)
      if (isNewName(name)) return true

      // Drover uses this name in another object, or libraries read it as an alias. Require its exact spelling.
      if (name !== KNOWN_NAMES.get(foldCase(name))) return false

      // An alias of a proven field, such as `data` for `input`, must have that field's value.
      const original = ALIASES.get(name)?.find((known) => Object.hasOwn(json, known))
      if (original === undefined || unproven?.includes(original)) return true
      return value === json[original]
    },
  }
}

/** Names that libraries such as ethers read in preference to the standard ones. A node may add them only as copies. */
const ALIASES: ReadonlyMap<string, readonly string[]> = new Map([
  ['data', ['input']],
  ['gasLimit', ['gas']],
  ['hash', ['transactionHash']],
  ['index', ['logIndex', 'transactionIndex']],
  ['prevRandao', ['mixHash']],
])

/**
 * The field names in Drover's encodings, by their case-folded form. Go and .NET match names in any case and
 * take the last match, so a field `Value` would replace the proven `value` for callers in those languages.
 */
const KNOWN_NAMES: ReadonlyMap<string, string> = new Map(
  [
    'number', 'parentHash', 'nonce', 'mixHash', 'sha3Uncles', 'logsBloom', 'stateRoot', 'miner', 'difficulty', 'extraData', 'gasUsed',
    'timestamp', 'transactionsRoot', 'receiptsRoot', 'size', 'transactions', 'uncles', 'withdrawals', ...OPTIONAL_HEADER_FIELDS,
    'blockHash', 'blockNumber', 'blockTimestamp', 'from', 'gas', 'gasPrice', 'input', 'to', 'transactionIndex', 'value', 'type', 'chainId',
    'accessList', 'maxFeePerGas', 'maxPriorityFeePerGas', 'maxFeePerBlobGas', 'blobVersionedHashes', 'authorizationList', 'v', 'r', 's',
    'yParity', 'sourceHash', 'mint', 'isSystemTx', 'depositNonce', 'depositReceiptVersion', 'transactionHash', 'cumulativeGasUsed',
    'contractAddress', 'logs', 'effectiveGasPrice', 'status', 'root', 'address', 'topics', 'logIndex', 'removed', ...ALIASES.keys(),
  ].map((name) => [foldCase(name), name]),
) // biome-ignore format: one table

/** Folds case as Go does, where the long s and the Kelvin sign match ASCII letters. */
function foldCase(name: string): string {
  return name.toUpperCase().toLowerCase()
}

function isNewName(name: string): boolean {
  return !KNOWN_NAMES.has(foldCase(name))
}

/**
 * Formats changes that only add fields to a signed transaction or its receipt, as JSON members that each begin with a
 * comma. Returns undefined for any other changes, which need `withChanges`.
 */
export function addedMembers({ set, omit }: FieldChanges = {}): string | undefined {
  if (omit !== undefined) return undefined
  if (set === undefined) return ''

  // Accept `blobGasUsed` although it is a known name. It is known as a header's field, and Drover's own
  // encoding of these objects lacks it.
  for (const name in set) if (name !== 'blobGasUsed' && !isNewName(name)) return undefined
  const members = JSON.stringify(set).slice(1, -1)
  return members && `,${members}`
}

function isEmpty(value: unknown): boolean {
  return value === null || value === '0x' || value === '0x0' || (Array.isArray(value) && value.length === 0)
}

function fieldOf(json: JsonObject, name: string): unknown {
  return Object.hasOwn(json, name) ? json[name] : undefined
}

/** The header fields that chains reshape, leave out or put in other positions. */
const MOVABLE = ['logsBloom', 'mixHash', 'nonce', ...OPTIONAL_HEADER_FIELDS]
const BLOOM_POSITION = 6
const MIX_HASH_POSITION = 13

/**
 * Extends `allows` to the `MOVABLE` fields of a header. The block hash proves the items of the header's RLP
 * but not their names, so a node may assign them to other fields than Drover does. A new value must be one of
 * those items. If Drover has decoded the field itself, two more conditions apply: the header must have
 * unknown fields or the node must omit a known one, and the node's fields must use up the items exactly
 * (`accountsFor`).
 */
function withMovableFields(header: Header, { json, allows }: OwnJson): OwnJson {
  return {
    json,
    allows(name, changed) {
      if (!MOVABLE.includes(name)) return allows(name, changed)

      // Allow a null for a field that Drover's JSON lacks.
      const value = fieldOf(changed, name)
      if (value === null && json[name] === undefined) return true

      // Reject a value that is not in the header's RLP.
      const items = movableItems(header)
      if (value !== undefined && !items.includes(itemOf(value))) return false

      // Allow the change if Drover's own value is not in the RLP, and so was not decoded from it.
      if (header.hasUnknownFields && !items.includes(itemOf(json[name]))) return true

      // The node contradicts Drover's decoding. That needs a sign that the chain has another header layout.
      const lacksKnownField = MOVABLE.some(
        (known) => json[known] !== undefined && changed[known] === undefined,
      )
      const mayHaveOtherLayout = header.hasUnknownFields === true || lacksKnownField
      return mayHaveOtherLayout && accountsFor(items, { json, changed })
    },
  }
}

/** Lists the byte strings in the positions of the movable fields, as hex. */
function movableItems({ rlp }: Header): (string | undefined)[] {
  return rlpList(decodeRlp(rlp), 'a header').flatMap((item, i) =>
    (i === BLOOM_POSITION || i >= MIX_HASH_POSITION) && item instanceof Uint8Array ? [toHex(item)] : [],
  )
}

function itemOf(value: unknown): string | undefined {
  const bytes = rlpOfHex(value)
  return bytes && toHex(bytes)
}

/**
 * Reports whether `changed` uses up the header's items exactly: each movable field matches a different item,
 * and the fields that Drover does not know match the remaining ones.
 */
function accountsFor(
  items: readonly (string | undefined)[],
  { json, changed }: { readonly json: JsonObject; readonly changed: JsonObject },
): boolean {
  const left = [...items]
  const take = (name: string): boolean => {
    const at = left.indexOf(itemOf(changed[name]))
    if (at < 0) return false
    left.splice(at, 1)
    return true
  }

  if (!MOVABLE.every((name) => (changed[name] ?? null) === null || take(name))) return false
  for (const name of Object.keys(changed))
    if (!MOVABLE.includes(name) && !Object.hasOwn(json, name)) take(name)
  return left.length === 0
}
