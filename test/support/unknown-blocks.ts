/**
 * Draws blocks of chains and forks that Drover does not know, with the responses of their node. The bytes and the
 * JSON are written here, without Drover's encoders for blocks, transactions and receipts.
 */
import * as fc from 'fast-check'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { logsBloom } from '#ethereum/chain/transaction/bloom.ts'
import type { Log } from '#ethereum/chain/transaction/receipt.ts'
import { orderedTrieRoot } from '#ethereum/chain/trie/trie-root.ts'
import { concatBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { ClientBlock } from './without-rules.ts'

const bytes = (length: number): fc.Arbitrary<Uint8Array> =>
  fc.uint8Array({ minLength: length, maxLength: length })
const quantity = (value: number): string => `0x${value.toString(16)}`
const typed = (type: number, item: RlpItem): Uint8Array =>
  type === 0 ? encodeRlp(item) : concatBytes(Uint8Array.of(type), encodeRlp(item))

/** A field of a header: its name and value in JSON, and its RLP item. */
type Field = readonly [name: string, json: unknown, item: RlpItem]
const dataField = (name: string, data: Uint8Array): Field => [name, toHex(data), data]
const integerField = (name: string, value: number): Field => [name, quantity(value), rlpOf(value)]

const unknownField: fc.Arbitrary<(name: string) => Field> = fc.oneof(
  fc.nat().map((value) => (name: string) => integerField(name, value)),
  fc.oneof(bytes(32), bytes(65), bytes(0)).map((data) => (name: string) => dataField(name, data)),
  bytes(4).map(
    (data) =>
      (name: string): Field => [name, [{ id: toHex(data) }], [[data]]],
  ),
)

/** Fields that only a node can supply, with any name and value that JSON allows. */
const addedFields: fc.Arbitrary<JsonObject> = fc
  .dictionary(
    fc.constantFrom('l1Fee', 'timestampMs', 'opGasRefund', '__proto__', 'toString', 'größe'),
    fc.oneof(
      fc.nat().map(quantity),
      fc.string({ unit: 'binary', maxLength: 4 }),
      fc.constantFrom(null, true, [{ a: 1 }]),
    ),
    { maxKeys: 3 },
  )
  .map((fields) => JSON.parse(JSON.stringify(fields)))

const anyLog = fc.record({
  address: bytes(20),
  topics: fc.array(bytes(32), { maxLength: 4 }),
  data: fc.uint8Array(),
})

const anyTransactionShape = fc.record({
  kind: fc.constantFrom('signed', 'unsigned', 'deposit', 'unknown type', 'unknown layout', 'not RLP'),
  type: fc.constantFrom(0, 2, 0x7e, 0x7f),
  hasOwnHash: fc.boolean(),
  from: bytes(20),
  transactionFields: addedFields,
  receipt: fc.constantFrom('plain', 'extra fields', 'empty bloom', 'other bloom', 'longer logs', 'nested'),
  logs: fc.array(anyLog, { maxLength: 2 }),
  cumulativeGas: fc.nat(),
  gasUsed: fc.nat(),
  price: fc.nat(),
  contractAddress: fc.option(bytes(20)),
  receiptFields: addedFields,
  numbersLogs: fc.boolean(),
})
type TransactionShape = typeof anyTransactionShape extends fc.Arbitrary<infer T> ? T : never

export const anyBlockShape = fc.record({
  knownFields: fc.subarray([0, 1, 2, 3, 4, 5, 6, 7]),
  unknownFields: fc.array(fc.tuple(fc.nat(10), unknownField), { maxLength: 3 }),
  seal: fc.constantFrom('mixHash', 'mixHash', 'signature'),
  hasBloom: fc.boolean(),
  withdrawals: fc.constantFrom('empty', 'known', 'longer'),
  extraElements: fc.array(fc.oneof(bytes(3), fc.array(bytes(2), { minLength: 1, maxLength: 2 })), {
    maxLength: 2,
  }),
  hasBlockTimestamp: fc.boolean(),
  headerFields: addedFields,
  logFields: addedFields,
  transactions: fc.array(anyTransactionShape, { maxLength: 4 }),
})
export type BlockShape = typeof anyBlockShape extends fc.Arbitrary<infer T> ? T : never

/** The example of EIP-155. */
const SIGNED = {
  raw: fromHex(
    '0xf86c098504a817c800825208943535353535353535353535353535353535353535880de0b6b3a76400008025a028ef61340bd939bc2195fe537567866003e1a15d3c71ff63e1590620aa636276a067cbe9d8997f761aecb703304b3800ccf555c9f3dc64214b297fb1966a3b6d83',
  ),
  json: {
    type: '0x0',
    chainId: '0x1',
    nonce: '0x9',
    gasPrice: '0x4a817c800',
    gas: '0x5208',
    from: '0x9d8a62f656a8d1615c1294fd71e9cfb3e4855a4f',
    to: `0x${'35'.repeat(20)}`,
    value: '0xde0b6b3a7640000',
    input: '0x',
    v: '0x25',
    r: '0x28ef61340bd939bc2195fe537567866003e1a15d3c71ff63e1590620aa636276',
    s: '0x67cbe9d8997f761aecb703304b3800ccf555c9f3dc64214b297fb1966a3b6d83',
  },
}

function transactionOf(
  shape: TransactionShape,
  index: number,
): { type: number; raw: Uint8Array; json: JsonObject } {
  const none = rlpOf(0)
  const id = rlpOf(index + 1)
  const from = toHex(shape.from)
  const made = (type: number, raw: Uint8Array, fields: JsonObject, hasOwnHash = shape.hasOwnHash) => {
    const hash = toHex(keccak256(hasOwnHash ? keccak256(raw) : raw))
    return { type, raw, json: { type: quantity(type), from, hash, ...fields, ...shape.transactionFields } }
  }
  const message = { gas: quantity(index + 1), to: null, value: '0x0', input: '0x' }
  // A block has a transaction only once.
  if (shape.kind === 'signed' && index === 0) return made(0, SIGNED.raw, SIGNED.json, false)
  switch (shape.kind) {
    case 'signed':
    case 'unsigned': {
      const raw = typed(2, [rlpOf(1), none, none, rlpOf(9), id, none, none, none, [], none, none, none])
      const fees = { maxPriorityFeePerGas: '0x0', maxFeePerGas: '0x9', gasPrice: quantity(shape.price) }
      const signature = { v: '0x0', r: '0x0', s: '0x0' }
      return made(
        2,
        raw,
        { chainId: '0x1', nonce: '0x0', accessList: [], ...message, ...fees, ...signature },
        false,
      )
    }
    case 'deposit': {
      const raw = typed(0x7e, [keccak256(id), shape.from, none, none, none, id, none, none])
      return made(
        0x7e,
        raw,
        { ...message, sourceHash: toHex(keccak256(id)), mint: '0x0', nonce: '0x7' },
        false,
      )
    }
    case 'unknown type':
      return made(0x7d, typed(0x7d, [rlpOf(1), id, [[id, rlpOf(shape.gasUsed)]]]), {
        gas: '0x0',
        input: toHex(id),
      })
    case 'unknown layout':
      return made(shape.type, typed(shape.type, [id, shape.from]), { to: from, calls: [{ value: '0x1' }] })
    case 'not RLP':
      return made(0x05, concatBytes(Uint8Array.of(0x05, 0xff), id), {})
  }
}

function receiptOf(
  shape: TransactionShape,
  type: number,
): { raw: Uint8Array; logs: Log[]; bloom: Uint8Array } {
  const isLonger = shape.receipt === 'longer logs'
  const logs = shape.logs.map((log) =>
    isLonger ? { ...log, topics: [...log.topics, keccak256(log.data)] } : log,
  )
  const items = logs.map(
    ({ address, topics, data }): RlpItem => [address, topics, data, ...(isLonger ? [data] : [])],
  )
  const status = rlpOf(1)
  const gas = rlpOf(shape.cumulativeGas)
  const bloom = shape.receipt === 'other bloom' ? new Uint8Array(256).fill(1) : logsBloom(logs)
  const fields: Record<TransactionShape['receipt'], RlpItem> = {
    plain: [status, gas, bloom, items],
    'extra fields': [status, gas, bloom, items, shape.from, [gas]],
    'empty bloom': [status, gas, new Uint8Array(0), items],
    'other bloom': [status, gas, bloom, items],
    'longer logs': [status, gas, bloom, items],
    nested: [gas, shape.from, items.map((log) => [status, gas, [log]])],
  }
  return { raw: typed(type, fields[shape.receipt]), logs, bloom }
}

/** Builds the child of `parent`. It has its parent's timestamp, as on a chain with several blocks a second. */
export function buildBlock(
  shape: BlockShape,
  parent: Header,
  withdrawalsRoot?: Uint8Array,
): ClientBlock & { raw: string; rawReceipts: string[] } {
  const transactions = shape.transactions.map(transactionOf)
  const receipts = shape.transactions.map((one, i) => receiptOf(one, transactions[i]?.type ?? 0))
  const credit = [
    rlpOf(5),
    rlpOf(6),
    new Uint8Array(20),
    rlpOf(7),
    ...(shape.withdrawals === 'longer' ? [rlpOf(8)] : []),
  ]
  const credits = shape.withdrawals === 'empty' ? [] : [credit]
  // After a deposit, the root of an empty list has another meaning.
  const isRedefined = credits.length === 0 && transactions[0]?.type === 0x7e
  const word = (n: number): Uint8Array => keccak256(Uint8Array.of(n))
  const later = [
    integerField('baseFeePerGas', 1_001),
    dataField(
      'withdrawalsRoot',
      withdrawalsRoot ?? (isRedefined ? word(0) : orderedTrieRoot(credits.map((one) => encodeRlp(one)))),
    ),
    integerField('blobGasUsed', 1_002),
    integerField('excessBlobGas', 1_003),
    dataField('parentBeaconBlockRoot', word(1)),
    dataField('requestsHash', word(2)),
    dataField('blockAccessListHash', word(3)),
    integerField('slotNumber', 1_004),
  ].filter((_, i) => shape.knownFields.includes(i))
  for (const [i, [at, field]] of shape.unknownFields.entries()) later.splice(at, 0, field(`field${i}`))
  const fields = [
    dataField('parentHash', fromHex(parent.hash)),
    dataField('sha3Uncles', keccak256(encodeRlp([]))),
    dataField('miner', new Uint8Array(20)),
    dataField('stateRoot', parent.stateRoot),
    dataField('transactionsRoot', orderedTrieRoot(transactions.map(({ raw }) => raw))),
    dataField('receiptsRoot', orderedTrieRoot(receipts.map(({ raw }) => raw))),
    dataField(
      'logsBloom',
      shape.hasBloom ? logsBloom(receipts.flatMap(({ logs }) => logs)) : new Uint8Array(0),
    ),
    ...Object.entries({
      difficulty: 0,
      number: parent.number + 1,
      gasLimit: 1,
      gasUsed: 2,
      timestamp: parent.timestamp,
    }).map(([name, value]) => integerField(name, value)),
    dataField('extraData', new Uint8Array(shape.hasBlockTimestamp ? 0 : 2_000)),
    ...(shape.seal === 'mixHash'
      ? [dataField('mixHash', word(4)), dataField('nonce', new Uint8Array(8))]
      : [integerField('step', 1_005), dataField('signature', new Uint8Array(65).fill(9))]),
    ...later,
  ]
  const headerItem = fields.map(([, , item]) => item)
  const hash = toHex(keccak256(encodeRlp(headerItem)))
  const hasWithdrawals = shape.knownFields.includes(1)
  const raw = encodeRlp([
    headerItem,
    transactions.map((one) => (one.type === 0 ? decodeRlp(one.raw) : one.raw)),
    [],
    ...(hasWithdrawals ? [credits] : []),
    ...shape.extraElements,
  ])
  const header = {
    hash,
    ...Object.fromEntries(fields.map(([name, json]) => [name, json])),
    ...shape.headerFields,
  }
  const inBlock = { blockHash: hash, blockNumber: quantity(parent.number + 1) }
  const time = shape.hasBlockTimestamp ? { blockTimestamp: quantity(parent.timestamp) } : {}
  const withdrawals = credits.map(({ length }) => ({
    ...{ index: '0x5', validatorIndex: '0x6', address: toHex(new Uint8Array(20)), amount: '0x7' },
    ...(length > 4 && { fee: '0x8' }),
  }))
  let logIndex = 0
  return {
    header,
    raw: toHex(raw),
    rawReceipts: receipts.map((one) => toHex(one.raw)),
    block: {
      ...header,
      size: quantity(raw.length),
      uncles: [],
      ...(hasWithdrawals && { withdrawals }),
      ...(shape.extraElements.length > 0 && { extraBody: toHex(encodeRlp(shape.extraElements)) }),
      transactions: transactions.map(({ json }, i) => ({
        ...json,
        ...inBlock,
        ...time,
        transactionIndex: quantity(i),
      })),
    },
    receipts: shape.transactions.map((one, i) => {
      const { type, from, to = null, hash: transactionHash } = transactions[i]?.json ?? {}
      const position = { ...inBlock, transactionHash, transactionIndex: quantity(i) }
      return {
        ...{ ...position, type, from, to, status: '0x1', ...one.receiptFields },
        cumulativeGasUsed: quantity(one.cumulativeGas),
        gasUsed: quantity(one.gasUsed),
        effectiveGasPrice: quantity(one.price),
        contractAddress: one.contractAddress && toHex(one.contractAddress),
        logsBloom: toHex(receipts[i]?.bloom ?? new Uint8Array(0)),
        logs: receipts[i]?.logs.map(({ address, topics, data }, at) => ({
          ...(one.numbersLogs && { transactionLogIndex: quantity(at) }),
          ...{ ...position, ...time, ...shape.logFields, logIndex: quantity(logIndex++), removed: false },
          ...{ address: toHex(address), topics: topics.map((topic) => toHex(topic)), data: toHex(data) },
        })),
      }
    }),
  }
}
