/**
 * Executes a chain block by block into an in-memory store, and provides a replica's RPC handler at its head.
 */
import assert from 'node:assert/strict'
import { blockFromRlp } from '#ethereum/chain/block/block-rlp.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { type Dialect, GETH_DIALECT } from '#ethereum/chain/dialect.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import type { RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { executeBlock } from '#ethereum/evm/block/execute-block.ts'
import type { Clock } from '#base/io/clock.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { createTestHandler, type TestHandler } from '#replica/testing/test-handler.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { openStore } from '#store/open-store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { fromUtf8, joinParts, utf8 } from '#base/lib/bytes.ts'
import type { JsonRpcResponse } from '#test/support/json-rpc.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import '#test/support/wasm.ts'

export interface ExecutedChain {
  /** The key-value database behind the store. */
  readonly kv: KeyValue
  /** Executes a block. @param isFinal marks it safe and finalized immediately; otherwise no block is */
  add(block: RlpItem, isFinal: boolean): Frame
  /** Takes the newest blocks off the chain. */
  undo(blocks: number): void
  /** Creates an RPC handler at the current head. */
  rpcHandler(clock?: Clock, dialect?: Dialect): TestHandler
}

/** Creates a chain that has only its genesis block. @param genesisText a genesis file in geth's format */
export function createExecutedChain(genesisText: string): ExecutedChain {
  const genesis = parseGenesis(genesisText)
  const { config } = genesis
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: createZstd(), trie: true })
  store.initialise(
    {
      cluster: 'suite',
      feed: 'suite',
      generation: 1,
      chainId: config.chainId,
      genesisHash: genesis.header.hash,
    },
    genesis,
  )
  const first = refOf(genesis.header)
  let head = first
  return {
    kv,
    add(item, isFinal) {
      const read = blockFromRlp(item)
      const senders = read.transactions.map((one) => recoverSender(one) ?? assert.fail('a sender'))
      const block = { ...read, senders }
      const { number, timestamp } = block.header
      const storeView = store.view()
      const executed = executeBlock(
        block,
        config.rulesAt(number, timestamp),
        storeView.stateAt(head.number),
        {
          trie: storeView.trieRows(),
        },
      )
      storeView.release()
      if (executed.kind === 'rejected') assert.fail(executed.reason)
      const { receipts, delta, deltaHash } = executed
      const proof = { senders: 'recovered', source: 'file', level: 'receipts' } as const
      const frame: Frame = { block, receipts, delta, deltaHash, ...proof }
      head = refOf(block.header)
      const final = isFinal ? head : first
      store.commit((writer) => {
        writer.apply(frame)
        writer.setFinality({ safe: final, finalized: final, verified: head })
      })
      return frame
    },
    undo(blocks) {
      store.commit((writer) => {
        writer.setFinality({ safe: first, finalized: first, verified: first })
        for (let i = 0; i < blocks; i++) writer.undo()
        head = writer.head()
      })
    },
    rpcHandler(clock = createClock(), dialect = GETH_DIALECT) {
      const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
      sharedStatus.settings.setLearned({ dialect })
      sharedStatus.setReady()
      sharedStatus.announce(head.number)
      return createTestHandler(
        {
          ...REPLICA_DEFAULTS,
          clientVersion: 'drover/test',
          cacheBytes: 1_000_000,
          callGasMax: 50_000_000,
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
    },
  }
}

/** Returns a function that sends one call to the handler. */
export function senderTo(
  handler: TestHandler,
): (method: string, params: readonly unknown[]) => Promise<JsonRpcResponse> {
  return async (method, params) => {
    const request = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
    const got = await handler.handle(request, { signal: new AbortController().signal })
    const item = 'items' in got ? got.items[0] : undefined
    // No node has a block that the chain lacks.
    if (item?.kind === 'forward' && item.reason === 'unknown_block')
      return JSON.parse(item.otherwise) as JsonRpcResponse
    const text =
      item?.kind === 'encoded' ? fromUtf8(joinParts(item.parts)) : item?.kind === 'responded' && item.json
    return JSON.parse(text || assert.fail(JSON.stringify(got))) as JsonRpcResponse
  }
}
