/**
 * A cluster that has imported the history of an archive geth with the path scheme, beside that geth: the size of the
 * history, and the CPU time of the mix's calls at drawn old blocks. The replica's segments also have
 * most of the newest blocks, which geth's size leaves out.
 */
import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdirSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import { silent } from '#base/io/logger.ts'
import { Catalog } from '#replica/history/catalog.ts'
import { openSealedChunks } from '#service/snapshot/sealed-history.ts'
import { bytesOf } from '#store/chunks/manifest.ts'
import { measureCpu, type Server, sendUntilWarm } from '#test/bench/workload/cpu.ts'
import { startCpuMeter, untilIdle } from '#test/bench/workload/meter.ts'
import { bodyOf, drawCalls } from '#test/bench/workload/requests.ts'
import { Devnet, FEE_RECIPIENT, toHex } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { PATH_ARCHIVE } from '#test/e2e/history/chain.ts'
import { openHistory, syncFrom } from '#test/e2e/history/cluster.ts'
import { waitFor } from '#test/support/wait.ts'
import type { Part } from './sealing.ts'

/** The newest blocks, which geth has not moved into its history, and a replica reads from its store. */
const RECENT_BLOCKS = 128
/** Enough for about 20,000 calls, as in the benchmark `workload`. */
const WARM_UP_CPU_MS = 20_000
const UNITS: Readonly<Record<string, number>> = { B: 1, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30 }

export const measureArchive: Part = async ({ quick, rounds, log }) => {
  const oldBlocks = quick ? 511 : 2_047
  await using scope = openScope('archive')
  const sizes = { holders: 20_000, traders: 200 }
  const owner = { after: (close: () => Promise<void>) => scope.defer(close) }
  const { chain, cluster, node } = await openHistory(owner, {
    nodes: [PATH_ARCHIVE],
    cancunAt: 0,
    blocks: 0,
    ...sizes,
  })
  const firstBlock = chain.head

  log(`building ${oldBlocks + RECENT_BLOCKS} blocks`)
  await chain.grow(oldBlocks + RECENT_BLOCKS - 1 - chain.head, quick ? 20 : 100)

  log('importing their history')
  await cluster.start(node.http)
  const replica = await cluster.addReplica('r1', '--state-history', 'all', ...(await syncFrom(node)))
  const pid = replica.process.pid as number
  const importMs = startCpuMeter([pid])
  await chain.grow(1)
  await cluster.untilStateFrom(0, replica.url, 3_600_000)
  const importRow = {
    what: 'import a block',
    server: 'replica',
    us: Math.round((1_000 * importMs()) / chain.head),
  }

  const servers: Server[] = [
    { server: 'geth', url: node.http, pids: [node.pid as number] },
    { server: 'replica', url: replica.url, pids: [pid] },
    { server: 'gateway', url: cluster.url, pids: [cluster.others.at(-1)?.pid as number, pid] },
  ]
  const prng = createPrng('old calls')
  const drawAt = (block: () => string): string[] =>
    drawCalls(1, { prng, targets: chain.builder.world }).map((call) => bodyOf(['eth_call', call, block()]))
  const draw = (): string[] => drawAt(() => toHex(prng.between(firstBlock, oldBlocks - 1)))
  await sendUntilWarm(servers, draw, WARM_UP_CPU_MS)
  const plan = { what: 'old calls', rounds, warmUpRounds: 0, turnsPerRound: 2, connections: 8, draw }
  const atHead = {
    ...plan,
    what: 'the same at the head',
    warmUpRounds: 1,
    draw: () => drawAt(() => 'latest'),
  }
  const calls = [...(await measureCpu(servers, plan)), ...(await measureCpu(servers, atHead))].map(
    ({ row }) => row,
  )

  await untilIdle([pid])
  const catalog = new Catalog(openSealedChunks({ dataPath: replica.dir }), createClock())
  await cluster.stop()
  await catalog.load(silent)
  const ours = bytesOf(catalog.at('served'))
  const geths = (await historyBytesOf(node)) - (await genesisBytesOf(chain.net))

  const sizeRow = (server: string, bytes: number) => ({
    what: 'state history',
    server,
    bytes,
    ratio: bytes / geths,
  })
  return {
    rows: [...calls, importRow, sizeRow('geth', geths), sizeRow('replica', ours)],
    headline: { archive: ours / geths, old_call: calls[1]?.ratio as number },
  }
}

/** Returns the size of geth's history of the genesis alone, of which a replica needs none. */
async function genesisBytesOf({ dir, genesisFile }: Devnet): Promise<number> {
  mkdirSync(join(dir, 'empty'))
  const net = Devnet.open(join(dir, 'empty'))
  copyFileSync(genesisFile, net.genesisFile)

  const node = await net.addNode(PATH_ARCHIVE)
  for (let i = 0; i <= RECENT_BLOCKS; i++) await net.produce()
  await waitFor('the index of the genesis', 60_000, () => node.rpc('eth_getBalance', FEE_RECIPIENT, '0x0'))
  return historyBytesOf(node)
}

/** Stops geth, and returns the size of its state history and of the index to it. */
async function historyBytesOf(node: GethNode): Promise<number> {
  await node.stop()
  const { geth, dir } = node.settings
  const freezer = join(dir, 'geth', 'chaindata', 'ancient', 'state')
  const histories = readdirSync(freezer).reduce((sum, file) => sum + statSync(join(freezer, file)).size, 0)

  const table = execFileSync(geth, ['db', 'inspect', '--datadir', dir], {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'ignore'],
  })
  const [, size, unit = ''] = /state.*index\D*([\d.]+) (\w+)/i.exec(table) ?? []
  if (!(Number(size) > 0)) throw new Error(`geth db inspect shows no index of the state history:\n${table}`)
  return histories + Number(size) * (UNITS[unit] as number)
}
