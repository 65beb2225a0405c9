/**
 * Takes a node's responses for a block through the path of a block without rules (fetch, frame, store, JSON-RPC),
 * and compares a replica's responses with them.
 */
import assert from 'node:assert/strict'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import { encodeBlockFrame, frameDigestOf, decodeFrame } from '#cluster/feed/codec/frame.ts'
import { checkFrame } from '#cluster/feed/codec/frame-check.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { fromUtf8, joinParts, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchBlockWithoutRules } from '#master/client/fetch-without-rules.ts'
import { createTestHandler } from '#replica/testing/test-handler.ts'
import { frameOfFlat } from '#ethereum/chain/block/flat-block.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import '#test/support/wasm.ts'

/** A node's results for one block. It does not serve those that are absent. */
export interface ClientBlock {
  readonly block: JsonObject & { readonly transactions: readonly JsonObject[] }
  readonly receipts: readonly JsonObject[]
  readonly header?: JsonObject | undefined
  readonly raw?: string | undefined
  readonly rawReceipts?: readonly string[] | undefined
  /** Other blocks, which the node serves by number. */
  readonly neighbours?: readonly JsonObject[]
}

/** Returns the result of a call, or `FORWARDED`. */
export type Ask = (method: string, ...params: readonly unknown[]) => Promise<unknown>
export const FORWARDED = Symbol('forwarded')

/** Returns a node that has only this block. Like some real ones, it serves raw receipts only by number. */
export function clientOf(results: ClientBlock): ExecutionClient {
  const { hash, number } = results.block
  const byCall: Record<string, unknown> = {
    ...Object.fromEntries(
      results.neighbours?.map((one) => [`eth_getBlockByNumber ${one['number']}`, one]) ?? [],
    ),
    [`eth_getBlockByHash ${hash}`]: results.block,
    [`eth_getBlockByNumber ${number}`]: results.block,
    [`eth_getBlockReceipts ${hash}`]: results.receipts,
    [`eth_getHeaderByHash ${hash}`]: results.header,
    [`debug_getRawBlock ${hash}`]: results.raw,
    [`debug_getRawReceipts ${number}`]: results.rawReceipts,
  }
  return {
    call: async (method, [block]) => byCall[`${method} ${block}`] ?? null,
    async request(method, [block]) {
      const result = byCall[`${method} ${block}`]
      return result === undefined ? { error: { code: -32601, message: 'method not found' } } : { result }
    },
    connected: () => true,
    run: async () => {},
  }
}

/** Reads a block from a running node. */
export async function readClientBlock(ask: Ask, number: number): Promise<ClientBlock> {
  const block = (await ask('eth_getBlockByNumber', `0x${number.toString(16)}`, true)) as ClientBlock['block']
  const [receipts, header, raw, rawReceipts] = await Promise.all(
    ['eth_getBlockReceipts', 'eth_getHeaderByHash', 'debug_getRawBlock', 'debug_getRawReceipts'].map(
      (method) => ask(method, block['hash']),
    ),
  )
  return { block, receipts, header, raw, rawReceipts } as ClientBlock
}

export async function fetchFrom(results: ClientBlock) {
  const deps = { profile: { rawBlocks: 'hash', rawReceipts: 'number' } as const, clock: createVirtualClock() }
  const found = await fetchBlockWithoutRules(clientOf(results), results.block['hash'] as BlockHash, deps)
  assert.ok(found, 'no block')
  return { frame: frameOfFlat(found.block), ignored: found.ignored }
}

/** Encodes a frame, and checks it as a replica with `--verify strict` does. */
export function overFeed(frame: Parameters<typeof encodeBlockFrame>[0]): Frame | { readonly reason: string } {
  const bytes = encodeBlockFrame(frame, stored)
  const { header } = frame.block
  const { deltaHash, level } = decodeFrame(bytes, stored)
  const named = { block: refOf(header), parent: header.parentHash, level, deltaHash: toHex(deltaHash) }
  const verdict = checkFrame(bytes, { ...named, frameDigest: frameDigestOf(bytes) }, 'strict', stored)
  return verdict.kind === 'good' ? verdict.frame : verdict
}

/** Fetches a block, and returns its frame as a replica decodes it. The node must contradict nothing. */
export async function frameOf(results: ClientBlock): Promise<Frame> {
  const { frame, ignored } = await fetchFrom(results)
  assert.deepEqual(ignored, [])
  const received = overFeed(frame)
  return 'reason' in received ? assert.fail(received.reason) : received
}

/** Creates a store whose only block is this one. */
export function storeWith(frame: Frame): Store {
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(createChainBuilder().identity, {
    header: frame.block.header,
    hashesBelow: new Uint8Array(),
  })
  store.commit((writer) => writer.prepend(frame))
  return store
}

function noRules(): never {
  throw new Fault('chain/unknown-fork', 'the chain has no rule set')
}
export const NO_RULES = { ...createChainBuilder().genesis.config, rulesAt: noRules, simulatedRules: noRules }

/** Serves a store as a replica, by default one that has no rules for any block. */
export function handlerOn(store: Store, config: ChainConfig = NO_RULES, clock = createVirtualClock()) {
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  const { handle } = createTestHandler(
    {
      ...REPLICA_DEFAULTS,
      clientVersion: 'test',
      cacheBytes: 1_000_000,
      callGasMax: 0,
      callTimeMaxMs: 60_000,
    },
    {
      store,
      sharedStatus,
      config,
      clock,
      log: silent,
      meter: createMeterRegistry(),
    },
  )
  return handle
}

export function replicaOn(store: Store, config?: ChainConfig): Ask {
  const handle = handlerOn(store, config)
  return async (method, ...params) => {
    const got = await handle(
      utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })),
      new AbortController(),
    )
    const item = 'items' in got ? got.items[0] : undefined
    if (item?.kind === 'forward') return FORWARDED
    const text =
      item?.kind === 'encoded' ? fromUtf8(joinParts(item.parts)) : item?.kind === 'responded' && item.json
    const { result, error } = JSON.parse(text || assert.fail(`${method}: ${JSON.stringify(got)}`))
    return error ?? result
  }
}

/** Asserts that a replica responds as the node did, in every method that returns a part of the block. */
export async function assertSameAnswers(
  ask: Ask,
  { block, receipts, header, raw, rawReceipts }: ClientBlock,
  chain: 'canonical' | 'side' = 'canonical',
): Promise<void> {
  const { hash, number, transactions } = block
  const expect = async (result: unknown, method: string, ...params: readonly unknown[]): Promise<void> => {
    if (result === undefined) return
    assert.deepEqual({ [method]: await ask(method, ...params) }, { [method]: result })
  }
  const logs = receipts.flatMap((receipt) => receipt['logs'])
  await expect(block, 'eth_getBlockByHash', hash, true)
  await expect(
    { ...block, transactions: transactions.map((one) => one['hash']) },
    'eth_getBlockByHash',
    hash,
    false,
  )
  await expect(header, 'eth_getHeaderByHash', hash)
  await expect(receipts, 'eth_getBlockReceipts', hash)
  await expect(raw, 'debug_getRawBlock', hash)
  await expect(rawReceipts, 'debug_getRawReceipts', hash)
  await expect(logs, 'eth_getLogs', { blockHash: hash })
  // A filter consults the header's bloom, which need not cover the logs.
  for (const { address } of logs.slice(0, 1) as JsonObject[]) {
    const matching = (logs as JsonObject[]).filter((log) => log['address'] === address)
    await expect(matching, 'eth_getLogs', { blockHash: hash, address })
  }
  if (chain === 'canonical') await expect(logs, 'eth_getLogs', { fromBlock: number, toBlock: number })
  for (const [i, transaction] of transactions.entries()) {
    await expect(transaction, 'eth_getTransactionByBlockHashAndIndex', hash, `0x${i.toString(16)}`)
    if (chain === 'side') continue
    await expect(transaction, 'eth_getTransactionByHash', transaction['hash'])
    await expect(receipts[i], 'eth_getTransactionReceipt', transaction['hash'])
  }
}

/** Asserts that a replica responds as `client` did, after a master has fetched the block from `source`. */
export async function assertServed(client: ClientBlock, source = client): Promise<void> {
  await assertSameAnswers(replicaOn(storeWith(await frameOf(source))), client)
}
