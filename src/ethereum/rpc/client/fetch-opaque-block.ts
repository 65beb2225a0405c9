/**
 * Fetches a block with its receipts from a node, and proves them without any rule of the chain. Such a block
 * is called *opaque*.
 *
 * The body and the receipts are rebuilt from JSON or taken as bytes from `debug_getRaw…`, and must hash to
 * the header's roots. Senders are recovered where a transaction has a known signature. Wherever the node's
 * JSON differs from the JSON that Drover would encode from this data, the frame's `clientJson` records the
 * difference, so that replicas can reproduce it. Fields that contradict proven ones are ignored.
 */
import { blockFromJson, receiptFromJson, withdrawalFromJson } from '#ethereum/chain/block/block-json.ts'
import type { Address, BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { anyBlockFromRlp, blockSize, type SenderlessBlock } from '#ethereum/chain/block/block-rlp.ts'
import {
  type ClientJson,
  checkClientJsonSize,
  type FieldChanges,
  type LogChanges,
} from '#ethereum/chain/block/client-json.ts'
import { compareField, type Difference } from '#ethereum/chain/block/difference.ts'
import { envelopeType } from '#ethereum/chain/block/envelope.ts'
import type { Block, BlockFrame, Frame } from '#ethereum/chain/block/frame.ts'
import {
  opaqueBodyDifference,
  opaqueReceiptsDifference,
  rootOfUnknownList,
} from '#ethereum/chain/block/opaque.ts'
import { withdrawalsRoot } from '#ethereum/chain/block/roots.ts'
import {
  type JsonObject,
  jsonBytes,
  jsonFixed,
  jsonHash,
  jsonList,
  jsonObject,
} from '#ethereum/chain/codec/json-fields.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { bloomIn, decodeAnyReceipt } from '#ethereum/chain/transaction/receipt-rlp.ts'
import { contractAddressOf, recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { hasMessage } from '#ethereum/chain/transaction/system-types.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import type { Clock } from '#base/io/clock.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault, unlessFault } from '#base/lib/fault.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import {
  changesFrom,
  isSameJson,
  ownBlock,
  ownHeader,
  ownLog,
  ownReceipt,
  ownTransaction,
} from '#ethereum/rpc/encode/opaque-json.ts'

/** The longest time for which transactions are processed without yielding to other tasks. */
const SLICE_MS = 5
/** The most ommers that a block may have (Yellow Paper §11.1). */
const OMMERS_MAX = 2
/** The number of a receipt's logs that are processed between two chances to yield. */
const LOGS_PER_PAUSE = 256
/** The most contradicting fields that are reported for one block. */
const IGNORED_MAX = 100
/**
 * The deepest nesting that is accepted in the node's JSON, because comparing and serializing it are
 * recursive.
 */
const DEPTH_MAX = 64
const HASH = /^0x[\da-f]{64}$/i
const NO_SENDER = new Uint8Array(20)

export interface OpaqueBlock {
  readonly frame: BlockFrame & Pick<Frame, 'senders'>
  /** Fields of the node's JSON that contradict proven ones, such as `transaction.value`. */
  readonly ignored: readonly string[]
}

export interface OpaqueBlockDeps {
  /** Calls a method of the node. Resolves with null or undefined if it has no result, as for a method it lacks. */
  readonly call: (method: string, params: readonly unknown[]) => Promise<unknown>
  readonly clock: Pick<Clock, 'nowMs' | 'sleep'>
}

/**
 * Fetches and proves the block with this hash, as a frame that is marked `withoutRules`.
 *
 * @returns undefined if the node does not have the block or its receipts
 * @throws Fault chain/malformed or another chain/* if a response is invalid or does not prove, and the errors of `call`
 */
export async function fetchOpaqueBlock(
  hash: BlockHash,
  deps: OpaqueBlockDeps,
): Promise<OpaqueBlock | undefined> {
  const results = await Promise.all([
    deps.call('eth_getBlockByHash', [hash, true]),
    ...['eth_getBlockReceipts', 'eth_getHeaderByHash', 'debug_getRawBlock'].map((method) =>
      deps.call(method, [hash]),
    ),
  ])
  const [blockResult, receiptsResult, headerResult, rawBlock] = results
  if (isAbsent(blockResult)) return undefined

  if (isDeeperThan(results, DEPTH_MAX))
    throw new Fault('chain/malformed', `JSON has more than ${DEPTH_MAX} levels of nesting`)

  // Prove the body, and pair each of its transactions with the node's JSON for it and for its receipt.
  const json = jsonObject(blockResult, 'a block')
  const { body, lacksWithdrawals } = await provenBody(hash, { json, raw: rawBlock }, deps)
  if (isAbsent(receiptsResult) && body.transactions.length > 0) return undefined
  const listed = {
    transactions: listedFor(body, json['transactions'], 'hash'),
    receipts: listedFor(body, receiptsResult, 'transactionHash'),
  }
  const client = { transactions: listed.transactions.own, receipts: listed.receipts.own }
  const uncommitted = [...new Set([...listed.transactions.others, ...listed.receipts.others])]

  // Request the raw receipts only if the JSON does not prove, because reth computes every bloom again for them.
  const receipts =
    unlessFault(() => provenReceipts(body, { json: client.receipts, raw: undefined })) ??
    provenReceipts(body, { json: client.receipts, raw: await deps.call('debug_getRawReceipts', [hash]) })

  const pause = createPause(deps.clock)
  const { block, senders } = await withSenders(body, client.transactions, pause)

  // Record how the node's JSON differs from the JSON that the proven data yields.
  const ignored = new Set<string>()
  const ignore: Ignore = (what) => (name) => {
    if (ignored.size < IGNORED_MAX) ignored.add(`${what}.${name}`)
  }
  const ofBlock = lacksWithdrawals ? {} : blockChanges(block, json, ignore('block'))
  // The frame also lacks the withdrawals if the node lists some that the decoded body does not have, because
  // their layout is unknown.
  const omitsWithdrawals = ignored.has('block.withdrawals') && hasRenamedRoot(block, json)
  const clientJson: ClientJson = {
    block: ofBlock,
    header: headerChanges(block, { header: headerResult, block: json }, ignore('header')),
    ...(await transactionChanges({ block, receipts }, client, { ignore, pause })),
    ...(uncommitted.length > 0 && { uncommitted }),
    ...((lacksWithdrawals || omitsWithdrawals) && { lacksWithdrawals: true }),
  }

  checkClientJsonSize(clientJson)
  return { frame: { block, receipts, senders, withoutRules: true, clientJson }, ignored: [...ignored] }
}

/**
 * Returns whether the body has extra elements that may be withdrawals in an unknown layout, and the block's
 * JSON has their root under any field name.
 */
function hasRenamedRoot(block: SenderlessBlock, json: JsonObject): boolean {
  const root = block.withdrawals === undefined && block.extraElements && rootOfUnknownList(block)
  return root instanceof Uint8Array && Object.values(json).includes(toHex(root))
}

/**
 * Pairs the node's transactions or receipts with the transactions of the body. Returns them as `own`, and the
 * hashes of any that the body lacks as `others`.
 *
 * @throws Fault chain/malformed if they are of another block or in another order, because their unproven
 * fields would then be attached to the wrong transaction
 */
function listedFor(
  { header, transactions }: SenderlessBlock,
  value: unknown,
  hashName: 'hash' | 'transactionHash',
): { readonly own: readonly JsonObject[]; readonly others: readonly Hex[] } {
  const what = hashName === 'hash' ? 'transactions' : 'receipts'
  const own = jsonList(value ?? [], what).map((one) => jsonObject(one, what))
  if (own.length < transactions.length)
    throw new Fault('chain/malformed', `JSON has ${own.length} ${what}, not ${transactions.length}`)
  for (const one of own) checkIsOfBlock(one['blockHash'], header.hash, what)

  const hashes = transactions.map(({ hash }) => toHex(hash))
  const committed = new Set(hashes)

  // Remove the surplus entries, which no root commits to, starting from the end.
  const others: Hex[] = []
  for (let i = own.length - 1; i >= 0 && own.length > hashes.length; i--) {
    const hash = jsonHash(own[i]?.[hashName], hashName)
    if (committed.has(hash)) continue
    others.unshift(hash)
    own.splice(i, 1)
  }

  // Check the order of the remaining entries. A hash that the body lacks is allowed once, because a node may hash a
  // transaction of an unknown type differently.
  const seen = new Set<Hex>()
  for (const [i, one] of own.entries()) {
    const hash = hashIn(one[hashName])
    const isMisplaced = hash && hash !== hashes[i] && (committed.has(hash) || seen.has(hash))
    if (i >= hashes.length || isMisplaced)
      throw new Fault('chain/malformed', `JSON has the ${what} in another order, or one of them twice`)
    if (hash !== undefined) seen.add(hash)
  }

  return { own, others }
}

function checkIsOfBlock(named: unknown, hash: BlockHash, what: string): void {
  if ((hashIn(named) ?? hash) !== hash)
    throw new Fault('chain/malformed', `JSON has the ${what} of another block, ${hashIn(named)}`)
}

function hashIn(value: unknown): Hex | undefined {
  return typeof value === 'string' && HASH.test(value) ? (value.toLowerCase() as Hex) : undefined
}

/** Returns the function that reports a contradicting field of a kind of object. */
type Ignore = (what: string) => (name: string) => void
/** Returns a promise to await if the current time slice is used up, and otherwise undefined. */
type Pause = () => Promise<void> | undefined

function isAbsent(result: unknown): boolean {
  return result === undefined || result === null
}

function isDeeperThan(value: unknown, levels: number): boolean {
  if (typeof value !== 'object' || value === null) return false
  return levels === 0 || Object.values(value).some((inner) => isDeeperThan(inner, levels - 1))
}

function createPause(clock: OpaqueBlockDeps['clock']): Pause {
  let untilMs = clock.nowMs() + SLICE_MS
  return () => {
    if (clock.nowMs() < untilMs) return undefined
    return clock.sleep(0).then(() => {
      untilMs = clock.nowMs() + SLICE_MS
    })
  }
}

/**
 * Decodes the block's body and proves it against the header. If the chain has redefined `withdrawalsRoot`, the body is
 * proven without its withdrawals, and `lacksWithdrawals` is set.
 */
async function provenBody(
  hash: BlockHash,
  { json, raw }: { readonly json: JsonObject; readonly raw: unknown },
  { call }: OpaqueBlockDeps,
): Promise<{ readonly body: SenderlessBlock; readonly lacksWithdrawals?: true }> {
  checkIsOfBlock(json['hash'], hash, 'fields')
  const named = jsonList(json['uncles'] ?? [], 'uncles').slice(0, OMMERS_MAX)
  const ommers = await Promise.all(
    named.map((_, i) => call('eth_getUncleByBlockHashAndIndex', [hash, `0x${i}`])),
  )

  const prove = (kept: (body: SenderlessBlock) => SenderlessBlock, lacks?: { lacksWithdrawals: true }) =>
    firstProven(
      'debug_getRawBlock',
      {
        raw: isAbsent(raw)
          ? undefined
          : () => kept(anyBlockFromRlp(decodeRlp(jsonBytes(raw, 'a raw block')))),
        json: () => kept({ ...blockFromJson(json, hash), ommers: ommers.map((one) => headerFromJson(one)) }),
      },
      (body) =>
        compareField('hash', body.header.hash, hash) ??
        opaqueBodyDifference(body, { block: blockChanges(body, json, () => {}), ...lacks }),
    )

  try {
    return { body: prove((body) => body) }
  } catch (error) {
    // Try again without the withdrawals. Accept the result only if an adjacent block's withdrawals also fail
    // to match their root.
    const lacks = { lacksWithdrawals: true } as const
    const body = unlessFault(() =>
      prove(({ header, transactions, ommers }) => ({ header, transactions, ommers }), lacks),
    )
    if (body === undefined || !(await hasRedefinedWithdrawals(body.header.number, call))) throw error
    return { body, ...lacks }
  }
}

/**
 * Returns whether the withdrawals of the previous or the next block also fail to match their root. In a
 * single block, a redefined root cannot be told from wrong withdrawals, but a fork affects consecutive
 * blocks.
 */
async function hasRedefinedWithdrawals(number: number, call: OpaqueBlockDeps['call']): Promise<boolean> {
  for (const neighbour of [number - 1, number + 1]) {
    const json = neighbour < 1 ? null : await call('eth_getBlockByNumber', [quantityText(neighbour), false])
    if (isAbsent(json)) continue

    const { withdrawals, withdrawalsRoot: root } = jsonObject(json, 'a block')
    if (isAbsent(root) && isAbsent(withdrawals)) continue
    const list = unlessFault(() => jsonList(withdrawals ?? [], 'withdrawals').map(withdrawalFromJson))
    if (list === undefined || toHex(withdrawalsRoot(list)) !== (root ?? EMPTY_TRIE_ROOT)) return true
  }
  return false
}

/** Decodes the receipts, and proves them against the header. */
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

/**
 * Adds the senders to a body. If a sender cannot be recovered from a transaction's bytes, it is taken from
 * the node's JSON, and the block's senders count as `claimed`. The hash also comes from that JSON if Drover
 * cannot read the transaction's fields, because the chain's rules then define it.
 */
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

    const hash = hasMessage(transaction) ? undefined : claimed('hash', 32)
    transactions.push(hash === undefined ? transaction : { ...transaction, hash })
  }

  return { block: { ...body, transactions, senders }, senders: isClaimed ? 'claimed' : 'recovered' }
}

/** Returns how the node's JSON for the block differs from ours, apart from the transactions. */
function blockChanges(body: SenderlessBlock, json: JsonObject, ignore: (name: string) => void): FieldChanges {
  return changesFrom(ownBlock({ ...body, size: blockSize(body) }), { ...json, transactions: [] }, ignore)
}

/**
 * Returns how the node's JSON for the header differs from ours. If the node serves no headers, its JSON for
 * the block is used, without the fields of the body.
 */
function headerChanges(
  { header }: Block,
  results: { readonly header: unknown; readonly block: JsonObject },
  ignore: (name: string) => void,
): FieldChanges {
  const { size: _size, ...ofBlock } = results.block
  const json = isAbsent(results.header) ? ofBlock : jsonObject(results.header, 'a header')
  checkIsOfBlock(json['hash'], header.hash, 'header')
  const { transactions: _transactions, uncles: _uncles, withdrawals: _withdrawals, ...fields } = json
  return changesFrom(ownHeader(header), fields, ignore)
}

/** Returns how the node's JSON for each transaction, receipt and log differs from ours. */
async function transactionChanges(
  { block, receipts }: BlockFrame,
  client: Readonly<Record<'transactions' | 'receipts', readonly JsonObject[]>>,
  { ignore, pause }: { readonly ignore: Ignore; readonly pause: Pause },
): Promise<Pick<ClientJson, 'transactions' | 'receipts' | keyof LogChanges>> {
  const changes = { transactions: new Array<FieldChanges>(), receipts: new Array<FieldChanges>() }
  const eachLog: FieldChanges[] = []

  for (const [index, receipt] of receipts.entries()) {
    await pause()
    const transaction = block.transactions[index] as Transaction
    const sender = block.senders[index] as Address
    const position = { header: block.header, transaction, sender, index }
    const theirs = { transaction: client.transactions[index] ?? {}, receipt: client.receipts[index] ?? {} }
    changes.transactions.push(
      changesFrom(ownTransaction(position, receipt.extra), theirs.transaction, ignore('transaction')),
    )

    const contractAddress = contractAddressOf(transaction, sender, receipt)
    const gasUsed = receipt.cumulativeGasUsed - (receipts[index - 1]?.cumulativeGasUsed ?? 0n)
    const own = ownReceipt({
      ...position,
      receipt: {
        ...receipt,
        gasUsed,
        firstLogIndex: eachLog.length,
        ...(contractAddress && { contractAddress }),
      },
    })

    const ownLogs = own.json['logs'] as readonly JsonObject[]
    changes.receipts.push(changesFrom(own, { ...theirs.receipt, logs: ownLogs }, ignore('receipt')))

    // Ignore a log field that contradicts the proven one. But reject the block if the receipt does not begin
    // with Ethereum's four fields, because its logs were then only recognised by their shape.
    const contradict = receipt.raw && bloomIn(receipt.raw) === undefined ? rejectLogs(index) : ignore('log')
    const theirLogs = jsonList(theirs.receipt['logs'] ?? [], 'logs')
    const isPaired = theirLogs.length === ownLogs.length
    if (!isPaired) contradict('count')
    for (const [i, log] of ownLogs.entries()) {
      if (i % LOGS_PER_PAUSE === LOGS_PER_PAUSE - 1) await pause()
      eachLog.push(isPaired ? changesFrom(ownLog(log), jsonObject(theirLogs[i], 'a log'), contradict) : {})
    }
  }

  // Record the changes once if they are the same for all logs, and otherwise for each log.
  const [logs = {}] = eachLog
  const areLogsAlike = eachLog.every((one) => isSameJson(logs, one))
  return areLogsAlike ? { ...changes, logs } : { ...changes, logs: {}, eachLog }
}

/**
 * Returns a handler for contradicting log fields that rejects the block. It is for a receipt of unknown
 * layout, in which logs are recognised only by their shape, so the node's JSON must confirm them.
 */
function rejectLogs(index: number): (name: string) => never {
  return (name) => {
    throw new Fault(
      'chain/malformed',
      `the logs found in receipt ${index} differ from its JSON in their ${name}`,
    )
  }
}
