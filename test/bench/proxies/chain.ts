/**
 * The chain that all setups share: the small test bed on two geth nodes, and on a third that builds the blocks and
 * is the callers' reference. Some of the bed's full blocks come first, and light blocks follow.
 */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { addNode, type Bed, copyDatabase } from '#test/bench/workload/bed.ts'
import { startCpuMeter, untilIdle } from '#test/bench/workload/meter.ts'
import { type BuiltBlock, Devnet, type Finality, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import type { DrivenClient } from '#test/e2e/geth/driven-client.ts'
import { Network } from '#test/e2e/geth/network.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { createScenario } from '#test/e2e/geth/scenario.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'

const BLOCK_MS = 1_000
const FINALITY_LAG_BLOCKS = 8
const FUNDS_GWEI = 10n ** 15n
export const WAIT_MS = 120_000

export interface Chain {
  readonly bed: Bed
  readonly network: Network
  /** The blocks that the builder has on top of the bed: full ones, and one that funds the light blocks. */
  readonly prepared: readonly BuiltBlock[]
  /** The CPU time that a node needs to import a full block. */
  readonly blockCpuMs: number
}

/** Starts the nodes. The two that serve requests are at the head of the bed until `announcePrepared`. */
export async function startChain(
  { bed, dir, fullBlocks }: { readonly bed: Bed; readonly dir: string; readonly fullBlocks: number },
  ends: AsyncDisposableStack,
): Promise<Chain> {
  const net = Devnet.open(dir)
  ends.defer(async () => void (await Promise.all(net.nodes.map((node) => node.stop('SIGKILL')))))
  const builder = await addCopy(net, bed)
  const full = bed.nextBlocks.slice(0, fullBlocks)
  const blockCpuMs = await measureBlocks(full, builder.pid as number, async (block, finality) => {
    await net.importBlock(builder, block)
    await net.setHead(builder, block.hash, finality)
  })
  const withdrawals = Object.keys(createScenario().alloc).map((address, i) => ({
    index: toHex(i),
    validatorIndex: toHex(i),
    address: address as Hex,
    amount: toHex(FUNDS_GWEI),
  }))
  const funding = await net.produce({ withdrawals })
  const nodes = [await addCopy(net, bed), await addCopy(net, bed)]
  const network = new Network(net, nodes, createScenario('light', funding.hash), BLOCK_MS)
  ends.defer(async () => {
    await network.quiet()
    await Promise.all(network.clients.map((client) => client.stop()))
  })
  return { bed, network, prepared: [...full, funding], blockCpuMs }
}

/** Announces the prepared blocks, and returns the CPU time that a server of the chain needs for a full one. */
export async function announcePrepared(
  { network, prepared }: Chain,
  server: { readonly url: string; readonly pid: number },
): Promise<number> {
  const announce = async (block: BuiltBlock, finality: Finality): Promise<void> => {
    await network.announce(block, finality)
    await untilAt(server.url, block.number)
  }
  const cpuMs = await measureBlocks(prepared.slice(0, -1), server.pid, announce)
  await announce(prepared.at(-1) as BuiltBlock, {})
  return cpuMs
}

/** Starts another node on a copy of the bed, and returns it once it has the head. */
export async function addCapacity(chain: Chain): Promise<GethNode> {
  const node = await addCopy(chain.network.net, chain.bed)
  await catchUp(chain, node)
  return node
}

/** Starts a killed node from the last state that it had saved, which is the bed's, and imports what it lost. */
export async function recover(chain: Chain, client: DrivenClient): Promise<void> {
  const { node } = client
  client.hold()
  rmSync(node.settings.dir, { recursive: true })
  copyDatabase(join(chain.bed.dir, 'node0'), node.settings.dir)
  await node.start()
  await catchUp(chain, node)
  client.release()
}

export async function headOf(url: string): Promise<number> {
  return Number(await result(url, 'eth_blockNumber'))
}

export async function untilAt(url: string, number: number): Promise<void> {
  await waitFor(`block ${number} at ${url}`, WAIT_MS, async () => (await headOf(url)) >= number || undefined)
}

/** Brings a node from the head of the bed to that of the chain. */
async function catchUp({ network, prepared }: Chain, node: GethNode): Promise<void> {
  const blocks = [...prepared, ...network.chain]
  for (const [i, block] of blocks.entries()) {
    await network.net.importBlock(node, block)
    // geth keeps 128 states, and must not lose that of its head.
    if (i % 64 === 63 || i === blocks.length - 1) await network.net.setHead(node, block.hash)
  }
}

function addCopy(net: Devnet, bed: Bed): Promise<GethNode> {
  copyDatabase(join(bed.dir, 'node0'), join(net.dir, `node${net.nodes.length}`))
  return addNode(net, [])
}

/** Returns the mean CPU time of a process for the later half of the blocks. The earlier half warms it up. */
async function measureBlocks(
  blocks: readonly BuiltBlock[],
  pid: number,
  deliver: (block: BuiltBlock, finality: Finality) => Promise<void>,
): Promise<number> {
  const times: number[] = []
  for (const [i, block] of blocks.entries()) {
    const finalized = blocks[i - FINALITY_LAG_BLOCKS]?.hash
    const cpuMs = startCpuMeter([pid])
    await deliver(block, { safe: finalized, finalized })
    await untilIdle([pid])
    times.push(cpuMs())
  }
  const later = times.slice(times.length >> 1)
  return later.reduce((sum, ms) => sum + ms) / later.length
}
