/**
 * Benchmark: compares two checkouts on executing and encoding mainnet blocks. Both run alternately in one
 * process, each with its own WebAssembly module.
 */
import assert from 'node:assert/strict'
import { join, resolve } from 'node:path'
import { needs, testData } from '#test/support/prerequisites.ts'
import { exitWithError } from '#tools/flags.ts'
import type { Bench } from './bench.ts'

const PROJECT = join(import.meta.dirname, '..', '..')
const BLOCKS = testData('mainnet-blocks')
/** Warm-up rounds for V8's optimising compiler, which are not counted. */
const WARM_ROUNDS = 2

export const bench: Bench = {
  name: 'against',
  summary:
    'time to process mainnet blocks vs. another checkout (--project DIR; default: this one, to show the noise)',
  flags: ['project'],
  async run({ quick, flags }) {
    const { skip } = needs('mainnet-blocks')
    if (skip !== undefined) exitWithError('bench', skip)
    const sides = [await loadWorkloads(PROJECT), await loadWorkloads(resolve(flags['project'] ?? PROJECT))]
    const rounds = WARM_ROUNDS + (quick ? 1 : 8)
    const rows = (['execute', 'blockJson', 'receiptsJson'] as const).map((name) => {
      const bestUs = sides.map((blocks) => blocks.map(() => Number.POSITIVE_INFINITY))
      for (let round = 0; round < rounds; round++)
        for (const block of sides[0]?.keys() ?? [])
          for (const side of round % 2 === 0 ? [0, 1] : [1, 0]) {
            const [own, us] = [
              bestUs[side] as number[],
              timeUs(sides[side]?.[block]?.[name] ?? assert.fail()),
            ]
            if (round >= WARM_ROUNDS) own[block] = Math.min(own[block] as number, us)
          }
      const [us = 0, other = 0] = bestUs.map((times) => Math.round(times.reduce((sum, one) => sum + one)))
      return { what: name, server: 'drover', us, other_us: other, ratio: Number((us / other).toFixed(3)) }
    })
    return { rows }
  },
}

function timeUs(work: () => unknown): number {
  const started = performance.now()
  work()
  return (performance.now() - started) * 1_000
}

async function loadWorkloads(project: string) {
  const load = <T>(path: string) => import(join(project, path)) as Promise<T>
  await load('test/support/wasm.ts')
  const recorded = await load<typeof import('#test/conformance/runner/recorded-block.ts')>(
    'test/conformance/runner/recorded-block.ts',
  )
  const { executeBlock } = await load<typeof import('#evm/block/execute-block.ts')>(
    'src/evm/block/execute-block.ts',
  )
  const { encodedBlock } = await load<typeof import('#rpc/encode/block-bytes.ts')>(
    'src/rpc/encode/block-bytes.ts',
  )
  const { encodedJson } = await load<typeof import('#rpc/encode/json-bytes.ts')>(
    'src/rpc/encode/json-bytes.ts',
  )
  const { createReceiptContext, writeReceipt } = await load<typeof import('#rpc/encode/receipt-bytes.ts')>(
    'src/rpc/encode/receipt-bytes.ts',
  )
  const codes = recorded.readCodes(BLOCKS)
  const all = recorded.blockFiles(BLOCKS).map((file) => recorded.readBlock(join(BLOCKS, file), codes))
  return all
    .filter(({ file, block }) => file.chain === undefined && block.header.difficulty === 0n)
    .map(({ block, rules, state }) => {
      const execute = () => executeBlock(block, rules, state)
      const executed = execute()
      assert.equal(executed.kind, 'executed')
      const sources = block.transactions.map(({ raw, hash }, index) => ({
        raw,
        hash,
        index,
        sender: block.senders[index] as Uint8Array,
        blobGasPrice: 1n,
        receipt: { ...(executed.receipts[index] ?? assert.fail()), gasUsed: 1n, firstLogIndex: 0 },
      }))
      const stored = {
        ...block,
        size: 0,
        transactions: sources.map(({ raw }) => raw),
        hashes: sources.map(({ hash }) => hash),
      }
      const context = createReceiptContext(block.header)
      const receiptsJson = () =>
        encodedJson((out) => sources.forEach((one) => writeReceipt(out, context, one))).free?.()
      return { execute, receiptsJson, blockJson: () => encodedBlock(stored).free?.() }
    })
}
