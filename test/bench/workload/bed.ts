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
import { type BuiltBlock, Devnet, type DevnetFork, genesisJson } from '#test/e2e/geth/devnet.ts'
import type { GethNode, Json } from '#test/e2e/geth/node.ts'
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

interface Size {
  readonly holders: number
  readonly lightBlocks: number
  readonly fullBlocks: number
  /** Activates after the contracts have been deployed. */
  readonly fork?: 'amsterdam'
}

const SIZES = {
  quick: { holders: 50_000, lightBlocks: WIDE_BLOCKS, fullBlocks: 224 },
  full: { holders: 750_000, lightBlocks: WIDE_BLOCKS, fullBlocks: 288 },
  amsterdam: { holders: 50_000, lightBlocks: 1, fullBlocks: 96, fork: 'amsterdam' },
} satisfies Record<string, Size>

/** The time from genesis to a bed's fork, which is long enough for the blocks that deploy the contracts. */
const FORK_DELAY_SECONDS = 10_000
/** From Amsterdam on, new accounts and slots cost much more gas (EIP-8037), and a swap can create dozens of slots. */
const AMSTERDAM_TRAFFIC = { gas: 8_000_000n }

/** What a deployment needs of a bed. */
export interface Chain {
  /** Has `genesis.json`, and geth's data directory `node0`. */
  readonly dir: string
  /** The blocks that follow the head of the data directory. */
  readonly nextBlocks: readonly BuiltBlock[]
  /** The fork of those blocks, unless it is the devnet's default. */
  readonly fork?: DevnetFork | undefined
}

export interface Bed extends World, Chain {
  /** The number of accounts and slots at genesis. */
  readonly leaves: number
  readonly pools: readonly Hex[]
}

/** Returns the bed of a size, and builds it first if necessary. */
export function openBed(name: keyof typeof SIZES, log: (line: string) => void): Promise<Bed> {
  const size: Size = SIZES[name]
  const { lightBlocks, ...rest } = size
  const recipe = { name: `${name}-v${RECIPE_VERSION}`, inputs: [rest, lightBlocks, PACKAGES] }
  return keepBed<Bed>(recipe, log, (result, scratch) => build(size, { result, scratch }, log))
}

/**
 * Returns the bed of a recipe and of this release of geth, and builds it first if necessary.
 *
 * @param build saves a database in `result`, leaves its `genesis.json` in `scratch`, and returns the bed's fields
 */
export async function keepBed<T extends Chain>(
  { name, inputs }: { readonly name: string; readonly inputs: readonly unknown[] },
  log: (line: string) => void,
  build: (result: string, scratch: string) => Promise<Omit<T, 'dir'>>,
): Promise<T> {
  const digest = hash('sha256', JSON.stringify([...inputs, gethVersionOf(GETH)]))
  const dir = join(WORKLOAD_BEDS, `${name}-${digest.slice(0, 8)}`)
  if (!existsSync(dir)) log(`the test bed is built once, which takes some minutes, and kept in ${dir}`)

  await keep(dir, async (result, scratch) => {
    writeFileSync(join(result, 'bed.json'), JSON.stringify(await build(result, scratch)))
    renameSync(join(scratch, 'genesis.json'), join(result, 'genesis.json'))
  })
  return { ...JSON.parse(readFileSync(join(dir, 'bed.json'), 'utf8')), dir }
}

/** Starts a geth with default settings on a copy of the bed, in the empty directory `dir`. */
export async function startNode(
  bed: Pick<Chain, 'dir' | 'fork'>,
  dir: string,
  args: readonly string[],
): Promise<{ net: Devnet; node: GethNode }> {
  copyDatabase(join(bed.dir, 'node0'), join(dir, 'node0'))
  const net = Devnet.open(dir)
  net.fork = bed.fork ?? net.fork
  return { net, node: await addNode(net, args) }
}

async function build(
  size: Size,
  { result, scratch }: { readonly result: string; readonly scratch: string },
  log: (line: string) => void,
): Promise<Omit<Bed, 'dir'>> {
  log(`fetching ${PACKAGES.join(', ')}`)
  const artifacts = await fetchArtifacts(join(scratch, 'packages'))
  const chain = new ChainBuilder(size.holders)
  const net = Devnet.open(scratch)
  const { fork } = size
  const genesis = genesisJson({}, fork)
  const forkTime = Number(genesis['timestamp']) + FORK_DELAY_SECONDS
  if (fork) genesis['config'] = { ...(genesis['config'] as Json), [`${fork}Time`]: forkTime }
  const leaves = await writeGenesis(net.genesisFile, { world: chain.world, artifacts }, genesis)

  log(`initialising geth with ${leaves} accounts and slots`)
  const node = await addNode(net, ['--ipcdisable'])
  try {
    const pools = await chain.deploy(net, artifacts)
    log(`producing ${size.lightBlocks} light blocks`)
    for (let i = 1; i < size.lightBlocks; i++) await chain.produceLight(net)
    let head = await chain.produceLight(net)
    if (fork) {
      net.fork = fork
      head = await net.produce({ timestamp: forkTime })
    }
    await saveDatabase(net, head, result)

    log(`producing ${size.fullBlocks} full blocks`)
    const nextBlocks: BuiltBlock[] = []
    for (let i = 0; i < size.fullBlocks; i++)
      nextBlocks.push(await chain.produceFull(net, fork && AMSTERDAM_TRAFFIC))
    return { ...chain.world, leaves, pools, nextBlocks, fork }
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
