/**
 * Measures several paths on the same blocks. Each block is first imported, and then shown to one master after the
 * other, so the node's CPU time is only that of serving the master.
 */
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import { checkFrames } from '#test/bench/workload/compare.ts'
import { ratioOf, takeTurns } from '#test/bench/workload/rounds.ts'
import type { BuiltBlock, Devnet } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { Follower, type Path, type Sample } from './follower.ts'

/** A node, and the devnet that drives it. */
export interface DrivenNode {
  readonly net: Devnet
  readonly node: GethNode
}

export interface Series {
  readonly name: string
  /** The first is the baseline, the witness path under trusted rules. */
  readonly paths: readonly Path[]
  /** The block at which the masters start. It is a child of the node's head. */
  readonly start: BuiltBlock
  /** The following blocks, by round. The first round only warms up. */
  readonly rounds: readonly (readonly BuiltBlock[])[]
  /** Whether all paths use one node. geth must not be shared: its first reader of a block recovers the senders for all. */
  readonly sharesNode?: boolean
  /** Starts a node in an empty directory. */
  startNode(dir: string): Promise<DrivenNode>
}

/**
 * Returns a row for each size of block and each path.
 *
 * @throws unless every frame is proven, comes from its path, and has the same delta as the baseline's
 */
export async function measureSeries(
  series: Series,
  { dir, log }: { readonly dir: string; readonly log: (line: string) => void },
): Promise<BenchRow[]> {
  const { paths, start } = series
  await using stack = new AsyncDisposableStack()
  const advance = async ({ net, node }: DrivenNode, block: BuiltBlock): Promise<void> => {
    await net.importBlock(node, block)
    await net.setHead(node, block.hash, { safe: start.hash, finalized: start.hash })
  }
  const nodes: DrivenNode[] = []
  const followers: Follower[] = []
  for (const path of paths) {
    const own = join(dir, path.name)
    mkdirSync(own, { recursive: true })
    if (nodes.length === 0 || !series.sharesNode) {
      const started = await series.startNode(own)
      stack.defer(() => started.node.stop('SIGKILL'))
      await advance(started, start)
      nodes.push(started)
    }
    const { node } = nodes.at(-1) as DrivenNode
    followers.push(await Follower.start(path, { node, dir: join(own, 'drover') }, stack))
  }

  /** By number of transactions: for each round, the mean cost of each path. */
  const costs = new Map<number, Cost[][]>()
  for (const [round, blocks] of series.rounds.entries()) {
    log(`${series.name}: ${round === 0 ? 'warming up' : `round ${round}`}`)
    const measured: { size: number; samples: Sample[] }[] = []
    for (const [i, block] of blocks.entries()) {
      for (const follower of followers) follower.hide(block)
      for (const node of nodes) await advance(node, block)
      const samples = await takeTurns(round + i, followers, (follower) => follower.follow(block))
      checkSamples(block, paths, samples)
      measured.push({ size: (block.payload['transactions'] as unknown[]).length, samples })
    }
    if (round === 0) continue
    for (const [size, ofSize] of Map.groupBy(measured, (one) => one.size)) {
      const means = paths.map((_, path) => meanOf(ofSize.map(({ samples }) => samples[path] as Sample)))
      costs.set(size, [...(costs.get(size) ?? []), means])
    }
  }
  return [...costs]
    .toSorted(([a], [b]) => a - b)
    .flatMap(([size, rounds]) =>
      paths.map(({ name }, path) => ({
        what: `${series.name}, ${size} transactions`,
        server: name,
        ...columnsOf('master', rounds, path),
        ...columnsOf('node', rounds, path),
      })),
    )
}

type Cost = Pick<Sample, 'masterMs' | 'nodeMs'>

function checkSamples({ number }: BuiltBlock, paths: readonly Path[], samples: readonly Sample[]): void {
  for (const [i, { name, source }] of paths.entries()) {
    const { frame } = samples[i] as Sample
    checkFrames([frame], [number], source)
    assert.equal(frame.withoutRules, i > 0, `${name}: block ${number} is ${i > 0 ? 'with' : 'without'} rules`)
    assert.equal(frame.deltaHash, samples[0]?.frame.deltaHash, `${name}: block ${number} has another delta`)
  }
}

function meanOf(costs: readonly Cost[]): Cost {
  const mean = (field: keyof Cost) => costs.reduce((sum, cost) => sum + cost[field], 0) / costs.length
  return { masterMs: mean('masterMs'), nodeMs: mean('nodeMs') }
}

function columnsOf(process: 'master' | 'node', rounds: readonly (readonly Cost[])[], path: number) {
  const figuresOf = (index: number) => rounds.map((round) => (round[index] as Cost)[`${process}Ms`])
  const { ratio, range } = ratioOf(figuresOf(path), figuresOf(0))
  return {
    [`${process}Ms`]: Math.round(median(figuresOf(path))),
    [`${process}Ratio`]: ratio,
    [`${process}Range`]: path === 0 || rounds.length === 1 ? undefined : range,
  }
}
