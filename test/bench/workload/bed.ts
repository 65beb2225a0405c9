/**
 * The test bed: a geth data directory with the workload's state and a history of light blocks, and the full
 * blocks that follow them, ready to be imported. It is built once for each size and kept in .peers/workload.
 * Runs work on copies.
 */
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import {
  constants,
  copyFileSync,
  existsSync,
  linkSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import type { Hex } from '#base/lib/bytes.ts'
import { type BuiltBlock, Devnet } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { gethVersionOf } from '#test/support/geth-version.ts'
import { GETH, WORKLOAD_BEDS } from '#test/support/prerequisites.ts'
import { fetchArtifacts, PACKAGES } from './artifacts.ts'
import { ChainBuilder } from './chain.ts'
import { writeGenesis } from './genesis.ts'
import { keep } from './keep.ts'
import { WIDE_BLOCKS } from './requests.ts'
import type { World } from './world.ts'

/** Raise it with every change to the code that builds a bed. */
const RECIPE_VERSION = 1

const SIZES = {
  quick: { holders: 50_000, fullBlocks: 224 },
  full: { holders: 750_000, fullBlocks: 288 },
}

export interface Bed extends World {
  /** Has `genesis.json`, and geth's data directory `node0`. */
  readonly dir: string
  /** The number of accounts and slots at genesis. */
  readonly leaves: number
  readonly pools: readonly Hex[]
  /** The full blocks that follow the head of the data directory. */
  readonly nextBlocks: readonly BuiltBlock[]
}

/** Returns the bed of a size, and builds it first if necessary. */
export async function openBed(size: keyof typeof SIZES, log: (line: string) => void): Promise<Bed> {
  const inputs = hash('sha256', JSON.stringify([SIZES[size], WIDE_BLOCKS, PACKAGES, gethVersionOf(GETH)]))
  const dir = join(WORKLOAD_BEDS, `${size}-v${RECIPE_VERSION}-${inputs.slice(0, 8)}`)
  if (!existsSync(dir)) log(`the test bed is built once, which takes some minutes, and kept in ${dir}`)
  await keep(dir, (result, scratch) => build(SIZES[size], { result, scratch }, log))
  return { ...JSON.parse(readFileSync(join(dir, 'bed.json'), 'utf8')), dir }
}

/** Starts a geth with default settings on a copy of the bed, in the empty directory `dir`. */
export async function startNode(
  bed: Pick<Bed, 'dir'>,
  dir: string,
  args: readonly string[],
): Promise<{ net: Devnet; node: GethNode }> {
  copyDatabase(join(bed.dir, 'node0'), join(dir, 'node0'))
  const net = Devnet.open(dir)
  return { net, node: await addNode(net, args) }
}

async function build(
  size: (typeof SIZES)['full'],
  { result, scratch }: { readonly result: string; readonly scratch: string },
  log: (line: string) => void,
): Promise<void> {
  log(`fetching ${PACKAGES.join(', ')}`)
  const artifacts = await fetchArtifacts(join(scratch, 'packages'))
  const chain = new ChainBuilder(size.holders)
  const net = Devnet.open(scratch)
  const leaves = await writeGenesis(net.genesisFile, { world: chain.world, artifacts })
  log(`initialising geth with ${leaves} accounts and slots`)
  const node = await addNode(net, ['--ipcdisable'])
  try {
    const pools = await chain.deploy(net, artifacts)
    log(`producing ${WIDE_BLOCKS} light blocks`)
    for (let i = 1; i < WIDE_BLOCKS; i++) await chain.produceLight(net)
    await saveDatabase(net, await chain.produceLight(net), result)

    log(`producing ${size.fullBlocks} full blocks`)
    const nextBlocks: BuiltBlock[] = []
    for (let i = 0; i < size.fullBlocks; i++) nextBlocks.push(await chain.produceFull(net))
    const bed: Omit<Bed, 'dir'> = { ...chain.world, leaves, pools, nextBlocks }
    writeFileSync(join(result, 'bed.json'), JSON.stringify(bed))
    renameSync(net.genesisFile, join(result, 'genesis.json'))
  } finally {
    await node.stop('SIGKILL')
  }
}

/** Copies the database of a devnet's only node, whose newest block is `head`, into the directory of a bed. */
export async function saveDatabase(
  net: Devnet,
  { hash, parentHash }: BuiltBlock,
  dir: string,
): Promise<void> {
  const node = net.nodes[0] as GethNode
  await net.setHead(node, hash, { safe: parentHash, finalized: parentHash })
  await node.stop()
  // Otherwise geth would compact its database during the measurements.
  execFileSync(GETH, ['db', 'compact', '--datadir', node.settings.dir], { stdio: 'pipe' })
  copyDatabase(node.settings.dir, join(dir, 'node0'))
  await node.start()
}

export function addNode(net: Devnet, args: readonly string[]): Promise<GethNode> {
  return net.addNode({
    kind: 'ordinary',
    args: ['--nat', 'none', '--http.api', 'eth,debug,testing', ...args],
  })
}

/** Copies a data directory. Pebble never modifies a table file, so those are linked where possible. */
export function copyDatabase(from: string, to: string): void {
  mkdirSync(to)
  const canLink = statSync(from).dev === statSync(to).dev
  for (const entry of readdirSync(from, { withFileTypes: true })) {
    const source = join(from, entry.name)
    const target = join(to, entry.name)
    if (entry.isDirectory()) copyDatabase(source, target)
    else if (canLink && entry.name.endsWith('.sst')) linkSync(source, target)
    else copyFileSync(source, target, constants.COPYFILE_FICLONE)
  }
}
