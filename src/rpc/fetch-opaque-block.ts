/**
 * Fetches a block with its receipts from an execution client, and proves them without any rule of the chain.
 *
 * The body and the receipts are taken as bytes from `debug_getRaw…`, or else rebuilt from JSON, and must hash to
 * the header's roots. Senders are recovered where a transaction has a known signature. The rest of the client's JSON
 * becomes the frame's `clientJson`, except for fields that contradict proven ones.
 */
import { blockFromJson, receiptFromJson } from '#chain/block/block-json.ts'
import type { Address, BlockHash } from '#chain/block/block-ref.ts'
import { anyBlockFromRlp, blockSize, type SenderlessBlock } from '#chain/block/block-rlp.ts'
import type { ClientJson, FieldChanges } from '#chain/block/client-json.ts'
import { compareField, type Difference } from '#chain/block/difference.ts'
import { envelopeType } from '#chain/block/envelope.ts'
import type { Block, BlockFrame, Frame } from '#chain/block/frame.ts'
import { opaqueBodyDifference, opaqueReceiptsDifference } from '#chain/block/opaque.ts'
import { type JsonObject, jsonBytes, jsonFixed, jsonList, jsonObject } from '#chain/codec/json-fields.ts'
import { decodeRlp } from '#chain/codec/rlp.ts'
import { headerFromJson } from '#chain/header/header-json.ts'
import type { Receipt } from '#chain/transaction/receipt.ts'
import { bloomIn, decodeAnyReceipt } from '#chain/transaction/receipt-rlp.ts'
import { contractAddressOf, recoverSender } from '#chain/transaction/sender.ts'
import { isSystem, type Transaction } from '#chain/transaction/transaction.ts'
import type { Clock } from '#io/clock.ts'
import { Fault, unlessFault } from '#lib/fault.ts'
import {
  changesFrom,
  isSameJson,
  ownBlock,
  ownHeader,
  ownLog,
  ownReceipt,
  ownTransaction,
} from './encode/opaque-json.ts'

/** The longest time for which transactions are processed without yielding to other tasks. */
const SLICE_MS = 5
/** Yellow Paper §11.1. */
const OMMERS_MAX = 2
const NO_SENDER = new Uint8Array(20)

export interface OpaqueBlock {
  readonly frame: BlockFrame & Pick<Frame, 'senders'>
  /** Fields of the client's JSON that contradict proven ones, such as `transaction.value`. */
  readonly ignored: readonly string[]
}

export interface OpaqueBlockDeps {
  /** Calls a method of the client. Resolves with null or undefined if it has no result, as for a method it lacks. */
  readonly call: (method: string, params: readonly unknown[]) => Promise<unknown>
  readonly clock: Pick<Clock, 'nowMs' | 'sleep'>
}

/**
 * Fetches and proves the block with this hash, as a frame without rules.
 *
 * @returns undefined if the client does not have the block or its receipts
 * @throws Fault chain/malformed or another chain/* if a response is invalid or does not prove, and the errors of `call`
 */
export async function fetchOpaqueBlock(
  hash: BlockHash,
  deps: OpaqueBlockDeps,
): Promise<OpaqueBlock | undefined> {
  const [blockResult, receiptsResult, headerResult, rawBlock, rawReceipts] = await Promise.all([
    deps.call('eth_getBlockByHash', [hash, true]),
    ...['eth_getBlockReceipts', 'eth_getHeaderByHash', 'debug_getRawBlock', 'debug_getRawReceipts'].map(
      (method) => deps.call(method, [hash]),
    ),
  ])
  if (isAbsent(blockResult)) return undefined
  const json = jsonObject(blockResult, 'a block')
  const body = await provenBody(hash, { json, raw: rawBlock }, deps)
  const count = body.transactions.length
  if (isAbsent(receiptsResult) && count > 0) return undefined
  const ignored = new Set<string>()
  const objects = (value: unknown, what: string): JsonObject[] => {
    const list = jsonList(value ?? [], what)
    if (list.length < count)
      throw new Fault('chain/malformed', `JSON has ${list.length} ${what}, not ${count}`)
    if (list.length > count) ignored.add(what)
    return list.slice(0, count).map((one) => jsonObject(one, what))
  }
  const client = {
    transactions: objects(json['transactions'], 'transactions'),
    receipts: objects(receiptsResult, 'receipts'),
  }
  const receipts = provenReceipts(body, { json: client.receipts, raw: rawReceipts })
  const pause = createPause(deps.clock)
  const { block, senders } = await withSenders(body, client.transactions, pause)
  const ignore: Ignore = (what) => (name) => void ignored.add(`${what}.${name}`)
  const clientJson: ClientJson = {
    block: blockChanges(block, json, ignore('block')),
    header: headerChanges(block, { header: headerResult, block: json }, ignore('header')),
    ...(await transactionChanges({ block, receipts }, client, { ignore, pause })),
  }
  return { frame: { block, receipts, senders, withoutRules: true, clientJson }, ignored: [...ignored] }
}

/** Returns the function that reports a contradicting field of a kind of object. */
type Ignore = (what: string) => (name: string) => void
type Pause = () => Promise<void> | undefined

function isAbsent(result: unknown): boolean {
  return result === undefined || result === null
}

function createPause(clock: OpaqueBlockDeps['clock']): Pause {
  let untilMs = clock.nowMs() + SLICE_MS
  return () =>
    clock.nowMs() < untilMs ? undefined : clock.sleep(0).then(() => void (untilMs = clock.nowMs() + SLICE_MS))
}

async function provenBody(
  hash: BlockHash,
  { json, raw }: { readonly json: JsonObject; readonly raw: unknown },
  { call }: OpaqueBlockDeps,
): Promise<SenderlessBlock> {
  const named = jsonList(json['uncles'] ?? [], 'uncles').slice(0, OMMERS_MAX)
  const ommers = await Promise.all(
    named.map((_, i) => call('eth_getUncleByBlockHashAndIndex', [hash, `0x${i}`])),
  )
  return firstProven(
    'debug_getRawBlock',
    {
      raw: isAbsent(raw) ? undefined : () => anyBlockFromRlp(decodeRlp(jsonBytes(raw, 'a raw block'))),
      json: () => ({ ...blockFromJson(json, hash), ommers: ommers.map((ommer) => headerFromJson(ommer)) }),
    },
    (body) =>
      compareField('hash', body.header.hash, hash) ??
      opaqueBodyDifference(
        body,
        blockChanges(body, json, () => {}),
      ),
  )
}

function provenReceipts(
  body: SenderlessBlock,
  { json, raw }: { readonly json: readonly JsonObject[]; readonly raw: unknown },
): Receipt[] {
  const decode = (bytes: unknown): Receipt => decodeAnyReceipt(jsonBytes(bytes, 'a raw receipt'))
  return firstProven(
    'debug_getRawReceipts',
    {
      raw: isAbsent(raw) ? undefined : () => jsonList(raw, 'raw receipts').map(decode),
      json: () => body.transactions.map((one, i) => receiptFromJson(json[i], envelopeType(one.raw))),
    },
    (receipts) =>
      opaqueReceiptsDifference(body, receipts) ??
      compareField('number of receipts', receipts.length, body.transactions.length),
  )
}

/** Decodes the raw form, or else the JSON, and returns the first in which `check` finds no difference. */
function firstProven<T>(
  rawMethod: string,
  forms: { readonly raw: (() => T) | undefined; readonly json: () => T },
  check: (decoded: T) => Difference | undefined,
): T {
  const problems = forms.raw === undefined ? [`${rawMethod} is not served`] : []
  for (const [name, decode] of [
    [rawMethod, forms.raw],
    ['JSON', forms.json],
  ] as const) {
    if (decode === undefined) continue
    try {
      const decoded = decode()
      const difference = check(decoded)
      if (difference === undefined) return decoded
      problems.push(`by ${name}, ${difference.field} is ${difference.computed}, not ${difference.expected}`)
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      problems.push(`by ${name}, ${error.message}`)
    }
  }
  throw new Fault('chain/malformed', `cannot prove the block: ${problems.join('; ')}`)
}

/** Adds the senders. Where no signature gives one, the sender and the transaction's hash are the client's. */
async function withSenders(
  body: SenderlessBlock,
  client: readonly JsonObject[],
  pause: Pause,
): Promise<Pick<Frame, 'block' | 'senders'>> {
  const transactions: Transaction[] = []
  const senders: Address[] = []
  let isClaimed = false
  for (const [i, transaction] of body.transactions.entries()) {
    await pause()
    const claimed = (name: string, length: number) =>
      unlessFault(() => jsonFixed(client[i]?.[name], length, name))
    // Frontier rules accept every signature that a later fork does.
    const recovered = recoverSender(transaction, 'frontier')
    isClaimed ||= recovered === undefined
    senders.push(recovered ?? claimed('from', 20) ?? NO_SENDER)
    const hash = isSystem(transaction) ? claimed('hash', 32) : undefined
    transactions.push(hash === undefined ? transaction : { ...transaction, hash })
  }
  return { block: { ...body, transactions, senders }, senders: isClaimed ? 'claimed' : 'recovered' }
}

function blockChanges(body: SenderlessBlock, json: JsonObject, ignore: (name: string) => void): FieldChanges {
  return changesFrom(ownBlock({ ...body, size: blockSize(body) }), { ...json, transactions: [] }, ignore)
}

/** Compares the client's header or, if it serves none, its block without the fields of the body. */
function headerChanges(
  { header }: Block,
  results: { readonly header: unknown; readonly block: JsonObject },
  ignore: (name: string) => void,
): FieldChanges {
  const json = Object.entries(jsonObject(results.header ?? results.block, 'a header')).filter(
    ([name]) => !['size', 'transactions', 'uncles', 'withdrawals'].includes(name),
  )
  return changesFrom(ownHeader(header), Object.fromEntries(json), ignore)
}

async function transactionChanges(
  { block, receipts }: BlockFrame,
  client: Readonly<Record<'transactions' | 'receipts', readonly JsonObject[]>>,
  { ignore, pause }: { readonly ignore: Ignore; readonly pause: Pause },
): Promise<Pick<ClientJson, 'transactions' | 'receipts' | 'logs'>> {
  const changes = { transactions: new Array<FieldChanges>(), receipts: new Array<FieldChanges>() }
  let logs: FieldChanges | undefined
  let firstLogIndex = 0
  for (const [index, receipt] of receipts.entries()) {
    await pause()
    const [transaction, sender] = [block.transactions[index] as Transaction, block.senders[index] as Address]
    const position = { header: block.header, transaction, sender, index }
    const theirs = { transaction: client.transactions[index] ?? {}, receipt: client.receipts[index] ?? {} }
    changes.transactions.push(
      changesFrom(ownTransaction(position, receipt.extra), theirs.transaction, ignore('transaction')),
    )
    const contractAddress = contractAddressOf(transaction, sender, receipt)
    const gasUsed = receipt.cumulativeGasUsed - (receipts[index - 1]?.cumulativeGasUsed ?? 0n)
    const own = ownReceipt({
      ...position,
      receipt: { ...receipt, gasUsed, firstLogIndex, ...(contractAddress && { contractAddress }) },
    })
    const ownLogs = own.json['logs'] as readonly JsonObject[]
    changes.receipts.push(changesFrom(own, { ...theirs.receipt, logs: ownLogs }, ignore('receipt')))
    const contradict = receipt.raw && bloomIn(receipt.raw) === undefined ? rejectLogs(index) : ignore('log')
    const theirLogs = jsonList(theirs.receipt['logs'] ?? [], 'logs')
    if (theirLogs.length !== ownLogs.length) contradict('count')
    else
      for (const [i, log] of ownLogs.entries())
        logs = commonTo(changesFrom(ownLog(log), jsonObject(theirLogs[i], 'a log'), contradict), logs)
    firstLogIndex += ownLogs.length
  }
  return { ...changes, logs: logs ?? {} }
}

/** In a receipt of unknown layout, logs are recognised by their shape. They count only if the client agrees. */
function rejectLogs(index: number): (name: string) => never {
  return (name) => {
    throw new Fault(
      'chain/malformed',
      `the logs found in receipt ${index} differ from its JSON in their ${name}`,
    )
  }
}

/** Keeps the changes that a log shares with those before it. */
function commonTo(changes: FieldChanges, before: FieldChanges = changes): FieldChanges {
  const set = Object.entries(before.set ?? {}).filter(([name, value]) =>
    isSameJson(value, changes.set?.[name]),
  )
  const omit = before.omit?.filter((name) => changes.omit?.includes(name)) ?? []
  return { ...(set.length > 0 && { set: Object.fromEntries(set) }), ...(omit.length > 0 && { omit }) }
}
