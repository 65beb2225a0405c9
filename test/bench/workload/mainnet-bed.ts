/**
 * A test bed whose genesis merges the prestates of recorded mainnet blocks, with their transactions as calls. The
 * blocks are the suite `mainnet-blocks`, whose sources docs/internals/testing.md names.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fromRlp, parseTransaction, toRlp } from 'viem'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import {
  type Codes,
  readBlock,
  readCodes,
  type RecordedBlock,
} from '#test/conformance/runner/recorded-block.ts'
import { type Alloc, type BuiltBlock, Devnet, genesisJson, toHex as quantity } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { testData } from '#test/support/prerequisites.ts'
import '#test/support/wasm.ts'
import { addNode, type Chain, keepBed, saveDatabase } from './bed.ts'
import { word } from './calls.ts'
import { sendAll } from './cpu.ts'
import { bodyOf } from './requests.ts'

/** Raise it with every change to the code that builds this bed. */
const RECIPE_VERSION = 2
/** The recorded blocks since Shanghai that have transactions, and a prestate with plain keys. The oldest is first. */
const BLOCKS = [17666333, 18426253, 18988207, 19426587, 19932148, 19933122, 19934116, 22188088]
const EMPTY_BLOCKS = 24
const CONNECTIONS = 4

export interface MainnetCall {
  readonly from: Hex
  readonly to: Hex
  readonly gas: Hex
  readonly value: Hex
  readonly data: Hex
}

export interface MainnetBed extends Chain {
  /** The transactions to contracts that succeed as calls at each of `nextBlocks`. */
  readonly calls: readonly MainnetCall[]
}

/** Returns the bed, and builds it first if necessary. */
export function openMainnetBed(log: (line: string) => void): Promise<MainnetBed> {
  const recipe = { name: `mainnet-v${RECIPE_VERSION}`, inputs: [BLOCKS, EMPTY_BLOCKS] }
  return keepBed<MainnetBed>(recipe, log, async (result, scratch) => {
    const dir = testData('mainnet-blocks')
    const codes = readCodes(dir)
    const blocks = BLOCKS.map((number) => readBlock(join(dir, `${number}.json.br`), codes))
    // Swaps have deadlines, so the chain has the time of the oldest block.
    let timestamp = Number(blocks[0]?.block.header.timestamp)
    const net = Devnet.open(scratch)
    const alloc = mergePrestates(blocks, codes)
    const genesis = { ...genesisJson(alloc), timestamp: quantity(timestamp) }
    writeFileSync(net.genesisFile, JSON.stringify(genesis))

    const node = await addNode(net, ['--ipcdisable'])
    try {
      const produce = (): Promise<BuiltBlock> => net.produce({ timestamp: ++timestamp })
      await saveDatabase(net, await produce(), result)

      // Two thirds of the transactions are plain payments, which nobody sends as calls.
      const recorded = blocks.flatMap(callsOf).filter(({ to }) => alloc[to]?.code !== undefined)
      // A call that fails here, because of the merged state or this chain's time and id, would end too early.
      let calls = await succeeding(recorded, node)
      const nextBlocks: BuiltBlock[] = []
      while (nextBlocks.length < EMPTY_BLOCKS) {
        nextBlocks.push(await produce())
        calls = await succeeding(calls, node)
      }
      log(`${calls.length} of ${recorded.length} calls of contracts succeed`)
      return { nextBlocks, calls }
    } finally {
      await node.stop('SIGKILL')
    }
  })
}

/** Merges the prestates. An account has its highest balance, and a slot the value of the first block that read it. */
export function mergePrestates(
  blocks: readonly { readonly file: Pick<RecordedBlock['file'], 'accounts'> }[],
  codes: Codes,
): Alloc {
  const alloc: Alloc = {}
  for (const { file } of blocks)
    for (const [address, { nonce, balance, codeHash, storage = {} }] of Object.entries(file.accounts ?? {})) {
      const earlier = alloc[address]
      const code = codes.get(codeHash as Hex)
      const slots = Object.entries(storage).map((slot) => slot.map((number) => `0x${word(BigInt(number))}`))
      alloc[address] = {
        nonce,
        ...(code && { code: toHex(code) }),
        ...earlier,
        balance: BigInt(earlier?.balance ?? 0) > BigInt(balance) ? (earlier?.balance as string) : balance,
        storage: { ...Object.fromEntries(slots), ...earlier?.storage },
      }
    }
  return alloc
}

/** Returns a block's transactions as calls, apart from those that create a contract. */
function callsOf({ file, block }: RecordedBlock): MainnetCall[] {
  const [, transactions] = fromRlp(file.block) as [unknown, (Hex | Hex[])[]]
  return transactions.flatMap((item, i) => {
    const {
      to,
      gas = 0n,
      value = 0n,
      data = '0x',
    } = parseTransaction(Array.isArray(item) ? toRlp(item) : item)
    const from = toHex(block.senders[i] as Uint8Array)
    return to ? { from, to, gas: quantity(gas), value: quantity(value), data } : []
  })
}

async function succeeding(calls: readonly MainnetCall[], node: GethNode): Promise<MainnetCall[]> {
  const bodies = calls.map((call) => bodyOf(['eth_call', call, 'latest']))
  const responses = await sendAll({ server: 'geth', url: node.http }, bodies, CONNECTIONS)
  return calls.filter((_, i) => 'result' in JSON.parse(String(responses[i]?.body)))
}
