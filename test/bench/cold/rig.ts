/** What the parts of the benchmark share: their settings, and the ways to put geth and Drover on the slow disk. */
import assert from 'node:assert/strict'
import { globSync, mkdtempSync, statSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { addNode, type Bed, copyDatabase, saveDatabase, startNode } from '#test/bench/workload/bed.ts'
import { Deployment, type Member, type Path } from '#test/bench/workload/deployment.ts'
import { keep } from '#test/bench/workload/keep.ts'
import { untilIdle } from '#test/bench/workload/meter.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import type { SlowDisk } from './slow-disk.ts'

/** geth keeps the changes of this many blocks in memory. */
const DIFF_LAYERS = 128
/** Enough for the system contracts' changes in those blocks. */
const JOURNAL_BYTES_MAX = 3 << 20

export interface Rig {
  readonly bed: Bed
  readonly runDir: string
  readonly disk: SlowDisk
  readonly delayMs: number
  readonly rounds: number
  /** This checkout, and then the one of `--beside`. */
  readonly checkouts: readonly Checkout[]
  readonly log: (line: string) => void
}

export interface Checkout {
  readonly server: string
  /** The result of `bundleCheckout`, for another checkout. */
  readonly project?: string
}

/**
 * Returns a bed whose whole state is in geth's tables, and builds it first if necessary. In the original, all that
 * has changed since genesis, including the pools, is in geth's write buffer and diff layers, which survive a restart.
 */
export async function flushBed(bed: Bed): Promise<Bed> {
  const dir = `${bed.dir}-flushed`
  await keep(dir, async (result, scratch) => {
    const { net, node } = await startNode(bed, scratch, ['--ipcdisable', '--cache.gc', '0'])
    try {
      for (let i = 0; i < DIFF_LAYERS; i++) await net.produce()
      await saveDatabase(net, await net.produce(), result)
    } finally {
      await node.stop('SIGKILL')
    }
    const { size } = statSync(join(result, 'node0', 'geth', 'triedb', 'merkle.journal'))
    assert.ok(size < JOURNAL_BYTES_MAX, `geth still keeps ${size} bytes of state in memory`)
  })
  return { ...bed, dir, nextBlocks: [] }
}

/** Starts a geth with its tables on the slow disk. Only a new process has empty caches. */
export async function startColdNode(
  { bed, runDir, disk }: Rig,
  stack: AsyncDisposableStack,
): Promise<GethNode> {
  const dir = mkdtempSync(join(runDir, 'geth-'))
  copyDatabase(join(bed.dir, 'node0'), join(dir, 'node0'))
  // The write-ahead log has only bookkeeping, but its replay starts a compaction, whose tables would be on the fast disk.
  for (const log of globSync(join(dir, '**/chaindata/*.log'))) truncateSync(log)
  const tables = disk.adopt(dir, '**/*.sst')
  const node = await addNode(Devnet.open(dir), ['--rpc.evmtimeout', '60s', '--http.api', 'eth,admin'])
  stack.defer(() => node.stop('SIGKILL'))
  stack.defer(() =>
    assert.deepEqual(globSync(join(dir, '**/*.sst')).sort(), tables.sort(), 'geth has written tables'),
  )
  await untilIdle([node.pid as number])
  await disk.evict(tables)
  return node
}

/** Starts a checkout's feed host and master, on a node of their own that is not on the slow disk. */
export async function deploy(
  path: Path,
  { bed, runDir, project }: Rig & Checkout,
  stack: AsyncDisposableStack,
): Promise<{ deployment: Deployment; master: Member }> {
  const dir = mkdtempSync(join(runDir, 'cluster-'))
  const deployment = await Deployment.start(path, { bed, runDir: dir, project }, stack)
  return { deployment, master: await deployment.addMaster() }
}

/** Restarts a member with its databases on the slow disk, and returns their paths. */
export async function moveToDisk(member: Member, disk: SlowDisk): Promise<string[]> {
  await member.process.stop()
  const files = disk.adopt(dataDirOf(member), '**/{store,synced-state}/data.mdb')
  await member.process.start()
  return files
}

export function dataDirOf({ process: { args } }: Member): string {
  return args[args.indexOf('--datadir') + 1] as string
}
