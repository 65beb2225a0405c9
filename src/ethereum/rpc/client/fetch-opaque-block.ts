/**
 * Fetches a block with its receipts from a node, and proves them without any rule of the chain. Such a block
 * is called *opaque*.
 *
 * The body and the receipts are taken as bytes from `debug_getRaw…` or else rebuilt from JSON, and must hash to
 * the header's roots. Senders are recovered where a transaction has a known signature. Wherever the node's
 * JSON differs from the JSON that Drover would encode from this data, the block's `clientJson` records the
 * difference, so that replicas can reproduce it. Fields that contradict proven ones are ignored.
 *
 * This file makes the calls and divides the work. It cuts the node's lists into *batches* of consecutive transactions,
 * and has workers parse, hash and compare them (opaque-tasks.ts). It keeps only bytes, so its memory does not depend on
 * how many objects a block has.
 */
import { withdrawalFromJson } from '#ethereum/chain/block/block-json.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { type ClientJson, joinClientJson } from '#ethereum/chain/block/client-json.ts'
import { compareField } from '#ethereum/chain/block/difference.ts'
import { envelopeType } from '#ethereum/chain/block/envelope.ts'
import type { FlatBlock, FlatBody } from '#ethereum/chain/block/flat-block.ts'
import { withdrawalsRoot } from '#ethereum/chain/block/roots.ts'
import { jsonList, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import type { Clock } from '#base/io/clock.ts'
import { TimeSlices } from '#base/io/time-slices.ts'
import { inlineWorkers, mapConcurrently, type Workers } from '#base/io/workers.ts'
import { type ByteList, concatAll, concatLists, itemsOf, sliceList } from '#base/lib/byte-list.ts'
import { type Hex, releaseIfLong, toHex } from '#base/lib/bytes.ts'
import { Fault, unlessFault } from '#base/lib/fault.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { checkIsOfBlock, checkOrder, type ListName, withoutSurplus } from './listed-hashes.ts'
import {
  type ComparedBatch,
  type EncodedReceipts,
  IGNORED_MAX,
  OPAQUE_TASKS,
  type ProvenBody,
} from './opaque-tasks.ts'
import { checkDepth, type JsonItems, type JsonSlice, parseResult, splitList } from './unparsed-response.ts'

/** The most ommers that a block may have (Yellow Paper §11.1). */
const OMMERS_MAX = 2
/**
 * A batch ends with the transaction at which it reaches either limit. It then takes a few milliseconds, and its objects
 * die in the young generation.
 */
const BATCH_MAX = { transactions: 64, jsonBytes: 256 * 1024 }

export interface OpaqueBlock {
  readonly block: FlatBlock
  /** Whether it has a header field, body element, transaction or receipt of unknown layout. */
  readonly hasUnknownParts: boolean
  /** Fields of the node's JSON that contradict proven ones, such as `transaction.value`. */
  readonly ignored: readonly string[]
  /** About the most memory that fetching it has taken. */
  readonly bytes: number
}

export interface OpaqueBlockDeps {
  /**
   * Calls a method of the node. Resolves with null or undefined if it has no result, as for a method it lacks. The
   * result may be an `UnparsedResponse`.
   */
  readonly call: (method: string, params: readonly unknown[]) => Promise<unknown>
  readonly clock: Pick<Clock, 'nowMs' | 'sleep'>
  /** Without them, all work is done on this thread, in time slices. */
  readonly workers?: Workers<typeof OPAQUE_TASKS> | undefined
}

/**
 * Fetches and proves the block with this hash, and marks it `withoutRules`.
 *
 * @returns undefined if the node does not have the block or its receipts
 * @throws Fault chain/malformed or another chain/* if a response is invalid or does not prove, and the errors of `call`
 */
export function fetchOpaqueBlock(hash: BlockHash, deps: OpaqueBlockDeps): Promise<OpaqueBlock | undefined> {
  return new BlockFetch(hash, deps).run()
}

/** The node's transactions or receipts as JSON, and for each transaction of the body, the index of its item. */
interface Paired {
  readonly items: JsonItems
  readonly indexes: readonly number[]
  /** The hashes of the items that the body lacks. */
  readonly others: readonly Hex[]
}

/** The fetch of one block. */
class BlockFetch {
  readonly #hash: BlockHash
  readonly #call: OpaqueBlockDeps['call']
  readonly #workers: Workers<typeof OPAQUE_TASKS>
  readonly #slices: TimeSlices

  constructor(hash: BlockHash, { call, clock, workers }: OpaqueBlockDeps) {
    this.#hash = hash
    this.#call = call
    this.#workers = workers ?? inlineWorkers(OPAQUE_TASKS)
    this.#slices = new TimeSlices(clock)
  }

  async run(): Promise<OpaqueBlock | undefined> {
    const [fetched, forms] = await Promise.all([this.#fetchBody(), this.#fetchReceipts()])
    if (fetched === undefined) return undefined

    const { proven, json, items } = fetched
    const { body } = proven
    if (isAbsent(forms.json.rest) && body.transactions.lengths.length > 0) return undefined

    // Pair each transaction of the body with the node's JSON for it and for its receipt.
    const transactions = await this.#pair(body, 'transactions', { rest: json['transactions'], items })
    const listed = await this.#pair(body, 'receipts', forms.json)
    const receipts = await this.#proveReceipts(body, forms.raw, listed)

    const batches = await this.#compare(body, receipts, { transactions, receipts: listed })
    transactions.items.release()
    listed.items.release()

    const uncommitted = [...new Set([...transactions.others, ...listed.others])]
    const changes = { ...proven.changes, ...(uncommitted.length > 0 && { uncommitted }) }
    const jsonBytes = [...items.sizes, ...listed.items.sizes].reduce((sum, size) => sum + size, 0)
    return {
      bytes: jsonBytes + body.transactions.bytes.length + receipts.list.bytes.length,
      block: joinBatches(body, { receipts: receipts.list, batches, changes }),
      hasUnknownParts: proven.hasUnknownParts || batches.some(({ hasRawReceipt }) => hasRawReceipt),
      ignored: [...new Set([proven, ...batches].flatMap(({ ignored }) => ignored))].slice(0, IGNORED_MAX),
    }
  }

  /** Fetches the block, and proves its body. Returns undefined if the node does not have it. */
  async #fetchBody() {
    const hash = this.#hash
    const [{ rest, items }, header, raw] = await Promise.all([
      this.#fetchList('eth_getBlockByHash', [hash, true], 'transactions'),
      this.#fetchList('eth_getHeaderByHash', [hash], 'transactions'),
      this.#call('debug_getRawBlock', [hash]).then(checkDepth),
    ])
    if (isAbsent(rest)) return undefined

    const json = jsonObject(rest, 'a block')
    checkIsOfBlock(json['hash'], hash, 'fields')
    const named = jsonList(json['uncles'] ?? [], 'uncles').slice(0, OMMERS_MAX)
    const ommers = await Promise.all(
      named.map((_, i) => this.#call('eth_getUncleByBlockHashAndIndex', [hash, `0x${i}`]).then(parseResult)),
    )

    const forms = { hash, json, header: header.rest, raw, ommers }
    return { proven: await this.#proveBody(forms, items), json, items }
  }

  /**
   * Proves the body against the header. If the chain has redefined `withdrawalsRoot`, the body is proven without its
   * withdrawals, and `lacksWithdrawals` is set in its changes.
   */
  async #proveBody(
    forms: Omit<Parameters<typeof OPAQUE_TASKS.proveBody>[0], 'transactions'>,
    items: JsonItems,
  ): Promise<ProvenBody> {
    // Try the raw block alone first, which saves parsing all transactions in one task.
    const byRaw = isAbsent(forms.raw) ? undefined : this.#workers.run('proveBody', forms)
    const proven = await byRaw?.catch(ignoreChainFault)
    if (proven !== undefined) return proven

    const all = { ...forms, transactions: items.slice([...items.sizes.keys()]) }
    try {
      return await this.#workers.run('proveBody', all)
    } catch (error) {
      // Try again without the withdrawals. Accept the result only if an adjacent block's withdrawals also fail
      // to match their root.
      ignoreChainFault(error)
      const partial = await this.#workers
        .run('proveBody', { ...all, lacksWithdrawals: true })
        .catch(ignoreChainFault)
      if (partial === undefined || !(await this.#hasRedefinedWithdrawals(partial.body.header.number)))
        throw error
      return partial
    }
  }

  /**
   * Returns whether the withdrawals of the previous or the next block also fail to match their root. In a
   * single block, a redefined root cannot be told from wrong withdrawals, but a fork affects consecutive
   * blocks.
   */
  async #hasRedefinedWithdrawals(number: number): Promise<boolean> {
    for (const neighbour of [number - 1, number + 1]) {
      if (neighbour < 1) continue
      const { rest } = await this.#fetchList(
        'eth_getBlockByNumber',
        [quantityText(neighbour), false],
        'transactions',
      )
      if (isAbsent(rest)) continue

      const { withdrawals, withdrawalsRoot: root } = jsonObject(rest, 'a block')
      if (isAbsent(root) && isAbsent(withdrawals)) continue
      const list = unlessFault(() => jsonList(withdrawals ?? [], 'withdrawals').map(withdrawalFromJson))
      if (list === undefined || toHex(withdrawalsRoot(list)) !== (root ?? EMPTY_TRIE_ROOT)) return true
    }
    return false
  }

  /** Fetches the receipts in both forms. One follows the other, so that only one response is in memory at a time. */
  async #fetchReceipts() {
    // Keep a failure for later, because the JSON may prove the receipts alone.
    const raw = await this.#fetchRawReceipts().catch(asFault)
    return { raw, json: await this.#fetchList('eth_getBlockReceipts', [this.#hash]) }
  }

  async #fetchRawReceipts(): Promise<EncodedReceipts | undefined> {
    const { rest, items } = await this.#fetchList('debug_getRawReceipts', [this.#hash])
    if (isAbsent(rest)) return undefined

    jsonList(rest, 'raw receipts')
    const indexes = [...items.sizes.keys()]
    const parts = await this.#inBatches([{ items, indexes }], ([raw]) =>
      this.#workers.run('decodeRawReceipts', raw as JsonSlice),
    )
    items.release()
    return joinReceipts(parts)
  }

  /**
   * Returns the receipts from the first form that matches the header. That is the raw one, unless the root leaves out a
   * field of theirs, for which the JSON is the better source.
   *
   * @throws Fault chain/malformed, or the error with which the call for the raw receipts has failed
   */
  async #proveReceipts(
    body: FlatBody,
    raw: EncodedReceipts | Fault | undefined,
    json: Paired,
  ): Promise<EncodedReceipts> {
    const forms = [
      { name: 'debug_getRawReceipts', decode: async () => raw },
      { name: 'JSON', decode: () => this.#encodeJsonReceipts(body, json).catch(asFault) },
    ]
    const prefersJson = !(raw instanceof Fault) && raw?.isAllInRoot === false
    const problems: string[] = []

    for (const { name, decode } of prefersJson ? forms.toReversed() : forms) {
      const found = await decode()
      if (found === undefined || found instanceof Fault) {
        problems.push(found ? `by ${name}, ${found.message}` : `${name} is not served`)
        continue
      }

      const root = await this.#workers.run('receiptsRoot', found.list)
      const difference =
        compareField('receiptsRoot', toHex(root), toHex(body.header.receiptsRoot)) ??
        compareField('number of receipts', found.list.lengths.length, body.transactions.lengths.length)
      if (difference === undefined) return found
      problems.push(`by ${name}, ${difference.field} is ${difference.computed}, not ${difference.expected}`)
    }

    if (raw instanceof Fault) ignoreChainFault(raw)
    throw new Fault('chain/malformed', `cannot prove the block: ${problems.join('; ')}`)
  }

  async #encodeJsonReceipts(body: FlatBody, json: Paired): Promise<EncodedReceipts> {
    const types = itemsOf(body.transactions).map(envelopeType)
    const parts = await this.#inBatches([json], ([receipts], from, to) =>
      this.#workers.run('encodeJsonReceipts', {
        receipts: receipts as JsonSlice,
        types: types.slice(from, to),
      }),
    )
    return joinReceipts(parts)
  }

  /**
   * Pairs the items of one of the node's lists with the transactions of the body. `#compare` checks their order.
   *
   * @throws Fault chain/malformed
   */
  async #pair(
    body: FlatBody,
    name: ListName,
    { rest, items }: Awaited<ReturnType<typeof splitList>>,
  ): Promise<Paired> {
    jsonList(rest ?? [], name)
    const count = body.transactions.lengths.length
    const indexes = [...items.sizes.keys()]
    if (indexes.length === count) return { items, indexes, others: [] }
    if (indexes.length < count)
      throw new Fault('chain/malformed', `JSON has ${indexes.length} ${name}, not ${count}`)

    const hashes = await this.#inBatches([{ items, indexes }], ([slice]) =>
      this.#workers.run('listHashes', { name, hash: this.#hash, slice: slice as JsonSlice }),
    )
    return { items, ...withoutSurplus(name, hashes.flat(), body.hashes) }
  }

  /** Recovers the senders, and compares the node's JSON with the proven transactions and receipts. */
  async #compare(
    body: FlatBody,
    receipts: EncodedReceipts,
    json: Record<ListName, Paired>,
  ): Promise<ComparedBatch[]> {
    // Batches begin in order, so each can count its first log's index from the previous one's.
    let firstLogIndex = 0
    const batches = await this.#inBatches([json.transactions, json.receipts], async (slices, from, to) => {
      const batch = {
        header: body.header,
        firstIndex: from,
        firstLogIndex,
        gasBefore: receipts.cumulativeGas[from - 1] ?? 0n,
        transactions: sliceList(body.transactions, from, to),
        hashes: body.hashes.slice(32 * from, 32 * to),
        receipts: sliceList(receipts.list, from, to),
        json: { transactions: slices[0] as JsonSlice, receipts: slices[1] as JsonSlice },
      }
      for (const count of receipts.logCounts.slice(from, to)) firstLogIndex += count

      const compared = await this.#workers.run('compareBatch', batch)
      releaseIfLong(batch.receipts.bytes)
      return compared
    })

    for (const name of ['transactions', 'receipts'] as const)
      checkOrder(
        name,
        batches.flatMap(({ otherHashes }) => otherHashes[name]),
        body.hashes,
      )
    return batches
  }

  /** Calls a method, and separates the items of the list in its result from the rest. */
  async #fetchList(method: string, params: readonly unknown[], field?: string): ReturnType<typeof splitList> {
    return splitList(await this.#call(method, params), field, this.#slices)
  }

  /**
   * Cuts lists of equal length into batches, and calls `work` for each in order, with its slice of each list. Only as
   * many slices exist at a time as keep the workers busy.
   */
  #inBatches<Result>(
    lists: readonly Pick<Paired, 'items' | 'indexes'>[],
    work: (slices: readonly JsonSlice[], from: number, to: number) => Promise<Result>,
  ): Promise<Result[]> {
    return mapConcurrently(batchesOf(lists), 2 * this.#workers.count(), async ({ from, to }) => {
      const slices = lists.map(({ items, indexes }) => items.slice(indexes.slice(from, to)))
      const result = await work(slices, from, to)

      for (const slice of slices) if (slice instanceof Uint8Array) releaseIfLong(slice)
      if (this.#slices.isOver()) await this.#slices.pause()
      return result
    })
  }
}

/** Divides the indexes of lists of equal length into ranges. */
function batchesOf(lists: readonly Pick<Paired, 'items' | 'indexes'>[]): { from: number; to: number }[] {
  const count = lists[0]?.indexes.length ?? 0
  const batches = []
  let from = 0
  let bytes = 0

  for (let to = 1; to <= count; to++) {
    for (const { items, indexes } of lists) bytes += items.sizes[indexes[to - 1] as number] as number
    if (to < count && to - from < BATCH_MAX.transactions && bytes < BATCH_MAX.jsonBytes) continue

    batches.push({ from, to })
    from = to
    bytes = 0
  }
  return batches
}

function joinReceipts(parts: readonly EncodedReceipts[]): EncodedReceipts {
  const list = concatLists(parts.map((part) => part.list))
  for (const part of parts) releaseIfLong(part.list.bytes)

  return {
    list,
    logCounts: parts.flatMap(({ logCounts }) => logCounts),
    cumulativeGas: parts.flatMap(({ cumulativeGas }) => cumulativeGas),
    isAllInRoot: parts.every(({ isAllInRoot }) => isAllInRoot),
  }
}

/** Assembles the block. @throws Fault chain/malformed if the node adds too much to it */
function joinBatches(
  body: FlatBody,
  parts: {
    readonly receipts: ByteList
    readonly batches: readonly ComparedBatch[]
    readonly changes: Omit<ClientJson, 'transactions' | 'receipts' | 'logs'>
  },
): FlatBlock {
  const { receipts, batches } = parts
  const changes = batches.map((batch) => batch.changes)
  return {
    ...body,
    hashes: concatAll(batches.map(({ hashes }) => hashes)),
    senders: concatAll(batches.map(({ senders }) => senders)),
    areSendersClaimed: batches.some(({ areSendersClaimed }) => areSendersClaimed),
    receipts,
    logCount: changes.reduce((sum, { logCount }) => sum + logCount, 0),
    withoutRules: true,
    clientJson: joinClientJson(parts.changes, changes),
  }
}

/** Returns a Fault, and rethrows any other error. */
function asFault(error: unknown): Fault {
  if (error instanceof Fault) return error
  throw error
}

/** Rethrows any error except that of a response which is malformed or does not prove. */
function ignoreChainFault(error: unknown): undefined {
  if (error instanceof Fault && error.code.startsWith('chain/')) return undefined
  throw error
}

function isAbsent(result: unknown): boolean {
  return result === undefined || result === null
}
