/**
 * What it costs to follow a chain without rules: the CPU time of master and node for each source of state changes,
 * and the share of a provider's requests that replicas still answer. docs/reference/benchmarks.md describes the method.
 *
 *   --only NAME,…  `geth`, `amsterdam`, `large-state`, `reth` or `mix`
 *   --rounds N     measured rounds, at most 5
 *   --keep DIR     works in this new directory, and leaves the data directories and logs there
 */
import { join } from 'node:path'
import { symlinkSync } from 'node:fs'
import { type BuiltBlock, Devnet } from '#test/e2e/geth/devnet.ts'
import { gethVersionOf } from '#test/support/geth-version.ts'
import { GETH, needs, RETH } from '#test/support/prerequisites.ts'
import { exitWithError, integerFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { type LargeBlockBed, openLargeBlockBed, ROUND, ROUNDS_MAX } from './sources/bed.ts'
import type { Path } from './sources/follower.ts'
import { measureMix } from './sources/mix.ts'
import { type DrivenNode, measureSeries, type Series } from './sources/series.ts'
import { openBed, startNode } from './workload/bed.ts'
import { createRunDir } from './workload/run-dir.ts'

const PARTS = ['geth', 'amsterdam', 'large-state', 'reth', 'mix'] as const
type Part = (typeof PARTS)[number]
/** The workload's blocks are small, so it takes more of them to warm up V8 and the walk's cache. */
const LARGE_STATE_BLOCKS = { warmUp: 12, round: 4 }

/** No release has rules for a chain with this key. */
const NO_RULES = { parlia: {} }
const WITNESS: Path = { name: 'witness', source: 'witness' }
const WALK: Path = { name: 'walk', source: 'walk', config: NO_RULES }
const HINTS: Path = { name: 'hints', source: 'hints', config: NO_RULES, hidesPeerPort: true }
const BAL: Path = { name: 'bal', source: 'bal', config: NO_RULES }
const OUTCOME: Path = {
  name: 'outcome',
  source: 'outcome',
  config: NO_RULES,
  withheld: ['eth_getBlockAccessList', 'debug_getRawBlockAccessList'],
}

export const bench: Bench = {
  name: 'sources',
  summary: 'masters without rules vs. a master on witnesses, and who answers the provider mix without rules',
  flags: ['only', 'rounds', 'keep'],
  async run({ quick, flags, log }) {
    const parts = flags['only']?.split(',') ?? PARTS.filter((part) => !quick || part !== 'large-state')
    const unknown = parts.find((part) => !PARTS.includes(part as Part))
    if (unknown !== undefined)
      exitWithError('--only', `expected values from ${PARTS.join(', ')}, got ${unknown}`)
    const rounds = integerFlag(flags, 'rounds', quick ? 1 : ROUNDS_MAX - 1)
    if (rounds >= ROUNDS_MAX)
      exitWithError('--rounds', `the test bed has blocks for at most ${ROUNDS_MAX - 1}`)
    const needed = needs('geth', ...(RETH === undefined ? [] : (['reth-binary'] as const)))
    const missing = process.platform === 'linux' ? needed.skip : 'it reads CPU times from the /proc of Linux'
    if (missing !== undefined) exitWithError('bench sources', missing)

    process.setMaxListeners(32) // each node adds a listener for `exit`
    const runDir = createRunDir(flags['keep'])
    const rows: BenchRow[] = []
    for (const part of PARTS.filter((one) => parts.includes(one))) {
      if (part === 'reth' && RETH === undefined) log('reth: left out, because DROVER_RETH is not set')
      else if (part === 'mix') {
        log('the provider mix')
        rows.push(...(await measureMix(await openBed('quick', log), { rounds, runDir })))
      } else
        rows.push(
          ...(await measureSeries(await seriesOf(part, rounds, log), { dir: join(runDir, part), log })),
        )
    }
    return { rows, more: { geth: gethVersionOf(GETH) ?? 'unknown' } }
  },
}

async function seriesOf(
  part: Exclude<Part, 'mix'>,
  rounds: number,
  log: (line: string) => void,
): Promise<Series> {
  if (part === 'large-state') {
    const bed = await openBed('full', log)
    const blocks = inRounds(bed.nextBlocks, rounds, LARGE_STATE_BLOCKS)
    return {
      name: 'geth, large state',
      paths: [WITNESS, WALK, HINTS],
      ...blocks,
      startNode: (dir) => startNode(bed, dir, []),
    }
  }
  const bed = await openLargeBlockBed(log)
  const fork = part === 'amsterdam' ? 'amsterdam' : 'osaka'
  // An unoptimised reth is too slow to spend a large block on warming up.
  const warmUp = part === 'reth' ? ROUND.length - 1 : ROUND.length
  const blocks = inRounds(bed.branches[fork], rounds, { warmUp, round: ROUND.length })
  const startGeth = async (dir: string): Promise<DrivenNode> => {
    const started = await startNode(bed, dir, [])
    started.net.fork = fork
    return started
  }
  switch (part) {
    case 'geth': {
      // After a fork that changes nothing in these blocks, the master still executes them under the nearest rules.
      const nearest: Path = {
        ...WITNESS,
        name: 'nearest-rules',
        config: { unknownTime: blocks.start.timestamp + 1 },
      }
      return { name: 'geth', paths: [WITNESS, nearest, WALK, HINTS], ...blocks, startNode: startGeth }
    }
    case 'amsterdam':
      return {
        name: 'geth, Amsterdam',
        paths: [WITNESS, { ...BAL, usesEngineApi: true }, WALK],
        ...blocks,
        startNode: startGeth,
      }
    case 'reth':
      return {
        name: 'reth',
        paths: [WITNESS, BAL, OUTCOME],
        ...blocks,
        sharesNode: true,
        startNode: (dir) => startReth(bed, dir),
      }
  }
}

/** Divides a chain into the start block, a round for warming up, and the measured rounds. */
function inRounds(
  [start, ...blocks]: readonly BuiltBlock[],
  rounds: number,
  { warmUp, round }: { readonly warmUp: number; readonly round: number },
): Pick<Series, 'start' | 'rounds'> {
  return {
    start: start as BuiltBlock,
    rounds: [warmUp, ...Array<number>(rounds).fill(round)].map((count) => blocks.splice(0, count)),
  }
}

async function startReth(bed: LargeBlockBed, dir: string): Promise<DrivenNode> {
  const net = Devnet.open(dir)
  symlinkSync(join(bed.dir, 'genesis.json'), net.genesisFile)
  const node = await net.addNode({ kind: 'reth' })
  for (const block of bed.setupBlocks) {
    await net.importBlock(node, block)
    await net.setHead(node, block.hash)
  }
  return { net, node }
}
