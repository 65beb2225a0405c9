import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Frame } from '#chain/block/frame.ts'
import type { Genesis } from '#chain/fork/genesis.ts'
import { parseGenesis } from '#chain/fork/genesis-file.ts'
import { recoverSender } from '#chain/transaction/sender.ts'
import { receiptsDifference } from '#chain/block/verify-block.ts'
import { concatBytes } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { createPrng } from '#lib/prng.ts'
import { silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'
import { openScope } from '#lib/scope.ts'
import { createMemoryRecordLog } from '#io/testing/memory-record-log.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { openStore } from '#store/open-store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { decodeRecord, encodeRecord } from '#feed/codec/record.ts'
import { readFileBlocks, type ReadableFile } from './chain-file.ts'
import { type FeedSink, openFeedSink, openNullSink } from './feed-sink.ts'
import { importChain } from './importer.ts'
import { createMasterMetrics } from '#master/metrics.ts'

const SUITE = testData('execution-apis')
const CORRUPTIONS_PER_BLOCK = 6

function fileOf(bytes: Uint8Array): ReadableFile {
  return {
    size: async () => bytes.length,
    read: async (offset, length) => bytes.subarray(offset, offset + length),
  }
}

/** Creates an importer with its own store. Each file continues from the end of the previous one. */
function createImports(genesis: Genesis) {
  const store = openStore(memoryKeyValue(), { compress: stored, trie: true })
  const frames: Frame[] = []
  return {
    frames,
    store,
    undoTo: (number: number) =>
      store.commit((writer) => {
        while (writer.head().number > number) writer.undo()
      }),
    async take(bytes: Uint8Array, into?: { sink: FeedSink; start: BlockRef }): Promise<BlockRef> {
      const { sink, start } = into ?? openNullSink({ store, genesis })
      const { head } = await importChain(
        {
          file: fileOf(bytes),
          genesis,
          store,
          sink: into?.sink ?? {
            ...sink,
            frame: async (frame) => void frames.push(frame),
          },
          recoverSenders: async (transactions, fork) => {
            const senders = transactions.map((transaction) => recoverSender(transaction, fork))
            return senders.some((sender) => sender === undefined)
              ? undefined
              : concatBytes(...(senders as Uint8Array[]))
          },
          onProgress: async () => {},
        },
        start,
        new AbortController().signal,
      )
      return head
    },
  }
}

async function rejectionOf(importing: Promise<unknown>): Promise<string> {
  try {
    await importing
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return `${error.code}: ${error.message}`
  }
  return 'accepted'
}

const load = async () => {
  const text = readFileSync(join(SUITE, 'genesis.json'), 'utf8')
  const blocks: Uint8Array[] = []
  for await (const { rlp } of readFileBlocks(fileOf(readFileSync(join(SUITE, 'chain.rlp'))))) blocks.push(rlp)
  return { text, genesis: parseGenesis(text), blocks }
}

test(
  'importChain rejects a corrupted bit in any block, at that block or its child, and names the number and field',
  needs('execution-apis'),
  async () => {
    const { genesis, blocks } = await load()
    const imports = createImports(genesis)
    const prng = createPrng(5)
    const fields = new Set<string>()
    for (const [i, rlp] of blocks.entries()) {
      const before = i === 0 ? [] : [blocks[i - 1] as Uint8Array]
      for (let n = 0; n < CORRUPTIONS_PER_BLOCK; n++) {
        const corrupted = rlp.slice()
        const at = prng.between(0, rlp.length - 1)
        corrupted[at] = (corrupted[at] as number) ^ (1 << prng.between(0, 7))
        const rejection = await rejectionOf(
          imports.take(concatBytes(...before, corrupted, ...blocks.slice(i + 1, i + 2))),
        )
        imports.undoTo(i) // a change that only the child reveals was accepted
        const what = `block ${i + 1}, byte ${at}: ${rejection}`
        // An author may choose any seal and extra data, so a last block with other values is still valid.
        if (rejection === 'accepted') assert.equal(i, blocks.length - 1, what)
        else if (rejection.startsWith('import/malformed'))
          assert.match(rejection, new RegExp(`in block ${i + 1},|within a block|no block starts`), what)
        else {
          const named =
            /^import\/(rejected|gap|chain-mismatch): .*?block (\d+).*?(?:: (\w+): |$)/.exec(rejection) ??
            assert.fail(what)
          assert.ok([i, i + 1, i + 2].includes(Number(named[2])), what)
          if (named[3]) fields.add(named[3])
        }
      }
      const head = await imports.take(concatBytes(...before, rlp))
      assert.equal(head.number, i + 1)
    }
    assert.ok(fields.size > 5, [...fields].join(' '))
  },
)

test(
  'a corrupted bit in a genesis account or a receipt is rejected with the name of the field',
  needs('execution-apis'),
  async () => {
    const { text, genesis, blocks } = await load()
    const { alloc } = JSON.parse(text) as { alloc: Record<string, { balance: string }> }
    const addresses = Object.keys(alloc)
    assert.ok(addresses.length > 3)
    for (const address of addresses) {
      const other = JSON.parse(text) as { alloc: Record<string, { balance?: string }> }
      const account = other.alloc[address] ?? assert.fail()
      account.balance = `0x${(BigInt(account.balance ?? '0x0') ^ 1n).toString(16)}`
      const imports = createImports(parseGenesis(JSON.stringify(other)))
      assert.match(
        await rejectionOf(imports.take(blocks[0] as Uint8Array)),
        /^import\/rejected: block 1 .*: parentHash: /,
        address,
      )
    }
    const imports = createImports(genesis)
    assert.equal((await imports.take(concatBytes(...blocks))).number, 54)
    let corruptions = 0
    for (const { block, receipts } of imports.frames) {
      assert.equal(receiptsDifference(block, receipts), undefined)
      const at = block.header.number % Math.max(receipts.length, 1)
      const receipt = receipts[at]
      if (receipt === undefined) continue
      const corrupted = receipts.with(at, { ...receipt, cumulativeGasUsed: receipt.cumulativeGasUsed ^ 1n })
      assert.match(receiptsDifference(block, corrupted)?.field ?? '', /^(gasUsed|receiptsRoot)$/)
      corruptions++
    }
    assert.ok(corruptions > 40)
  },
)

test(
  'importChain finalizes the last block of an import that was killed before doing so',
  needs('execution-apis'),
  async () => {
    const { genesis, blocks } = await load()
    const { store, take } = createImports(genesis)
    const log = createMemoryRecordLog()
    /** Returns the finalized blocks of all head events so far. */
    const run = async (lost: Partial<FeedSink> = {}, count = 3) => {
      const [scope, clock] = [openScope('import'), createVirtualClock()]
      const deps = {
        store,
        compress: stored,
        genesis,
        clock,
        log: silent,
        random: createPrng((await log.bounds()).next),
      }
      const openLog = async () => ({ ...log, close: async () => {} })
      const metrics = createMasterMetrics(createMeterRegistry())
      let isOver = false
      const taken = openFeedSink(
        { id: 'file', cluster: undefined, generation: 1, heartbeatMs: 500 },
        { ...deps, openLog, metrics },
        scope,
      )
        .then(({ sink, start }) =>
          take(concatBytes(...blocks.slice(0, count)), { sink: { ...sink, ...lost }, start }),
        )
        .finally(() => (isOver = true))
      while (!isOver) await clock.advance(10)
      await taken
      await scope.close()
      const bodies = []
      while (bodies.length < (await log.bounds()).next)
        for (const { bytes } of await log.read(bodies.length, { maxBytes: 1 }))
          bodies.push(decodeRecord(bytes).body)
      return bodies.flatMap((body) => (body.kind === 'headEvent' ? [body.finalized?.number] : []))
    }
    assert.deepEqual(await run({ finalize() {} }), [undefined])
    assert.deepEqual(await run({}, 2), [undefined], 'a block beyond the file is not final')
    assert.deepEqual(await run(), [undefined, 3])
    assert.deepEqual(await run(), [undefined, 3], 'a third one changes nothing')
  },
)

test(
  'openFeedSink sets the generation of a new feed and rejects a feed that requires agreement',
  needs('execution-apis'),
  async () => {
    const { genesis } = await load()
    const { store } = createImports(genesis)
    const open = async (log: RecordLog): Promise<void> => {
      await using stack = new AsyncDisposableStack()
      const scope = stack.adopt(openScope('import'), (one) => one.close())
      const deps = {
        store,
        compress: stored,
        genesis,
        clock: createVirtualClock(),
        log: silent,
        random: createPrng(1),
      }
      const openLog = async () => ({ ...log, close: async () => {} })
      const metrics = createMasterMetrics(createMeterRegistry())
      const options = { id: 'file', cluster: undefined, generation: 2, heartbeatMs: 500 }
      await openFeedSink(options, { ...deps, openLog, metrics }, scope)
    }
    const [fresh, agreeing] = [createMemoryRecordLog(), createMemoryRecordLog()]
    await open(fresh)
    const [{ bytes }] = (await fresh.read(0, { maxBytes: 1 })) as [LogRecord]
    const { body, ...envelope } = decodeRecord(bytes)
    assert.ok(body.kind === 'generation')
    assert.equal(body.generation, 2)
    await agreeing.append([
      encodeRecord({ ...envelope, body: { ...body, settings: { ...body.settings, agree: 2 } } }),
    ])
    await assert.rejects(open(agreeing), { code: 'import/needs-quorum' })
  },
)
