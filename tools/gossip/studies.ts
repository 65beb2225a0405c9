/** The simulation studies of sim/gossip/README.md. Each returns the rows of its table. */
import assert from 'node:assert/strict'
import { createPrng } from '#base/lib/prng.ts'
import { PEER_OPTIONS } from '#cluster/gossip/hyparview/messages.ts'
import { capacity, POLICIES, runAdmission } from '#sim/gossip/collapse.ts'
import { crash, DETECTORS } from '#sim/gossip/crash.ts'
import { clustering, mean, meanPath, symmetry } from '#sim/gossip/graph.ts'
import { grow } from '#sim/gossip/grow.ts'
import { measureRule, TREE_RULES } from '#sim/gossip/tree-rules.ts'
import { World } from '#sim/gossip/world.ts'
import type { Plot } from './plot.ts'

export type Row = Readonly<Record<string, string | number>>
type Study = (size: { readonly nodes: number; readonly seed: number; readonly seeds: number }) => {
  readonly rows: readonly Row[]
  readonly plot?: Plot
}

const ORIGINS = 40

/**
 * Measures the HyParView graph for each seed. The last row has the means over all seeds.
 *
 * @throws if a link is asymmetric, or if a broadcast tree misses a node
 */
const graph: Study = ({ nodes, seed, seeds }) => {
  const rows = Array.from({ length: seeds }, (_, i) => {
    const prng = createPrng(seed + i)
    const startedMs = performance.now()
    const grown = grow(nodes, prng)
    const seconds = (performance.now() - startedMs) / 1_000
    const world = new World(grown, prng)
    const links = world.graph()
    const payloads = (): number => world.broadcast(0).runUntilIdle().sent.gossip ?? 0
    return {
      seed: seed + i,
      clustering: clustering(links),
      path: meanPath(links),
      full_degree: links.filter(({ length }) => length === PEER_OPTIONS.activeMax).length / nodes,
      symmetric: symmetry(links),
      seconds,
      first_payloads: payloads(),
      second_payloads: payloads(),
    }
  })
  for (const row of rows) {
    assert.equal(row.symmetric, 1, `seed ${row.seed}: all links are symmetric`)
    assert.equal(row.second_payloads, nodes - 1, `seed ${row.seed}: the tree reaches each node once`)
  }
  const names = ['clustering', 'path', 'full_degree', 'symmetric', 'seconds'] as const
  return {
    rows: [...rows, Object.fromEntries(names.map((name) => [name, mean(rows.map((row) => row[name]))]))],
  }
}

const crashes: Study = ({ nodes, seed }) => {
  const grown = grow(nodes, createPrng(seed))
  const xs = [10, 30, 50, 60, 70, 80, 90, 95]
  const variants = [
    ...DETECTORS.map((detector) => ({ name: detector, detector, rejoins: false })),
    { name: 'keep-alive, rejoin', detector: 'keep-alive', rejoins: true } as const,
  ]
  const lines = variants.map((variant) => {
    const reached = xs.map((percent) =>
      crash(grown, { ...variant, share: percent / 100 }, createPrng(`${seed}/${percent}`)),
    )
    const cells = reached.map((shares) => shares.map((share) => Math.floor(share * 10_000) / 100).join(' / '))
    return { name: variant.name, cells, ys: reached.map(([first = 0]) => first) }
  })
  const title = `Survivors that the first broadcast reaches (${nodes} nodes, seed ${seed})`
  return { rows: rowsOf('dead, %', xs, lines), plot: { title, xTitle: 'dead nodes, %', xs, lines } }
}

const trees: Study = ({ nodes, seed }) => {
  const prng = createPrng(seed)
  const grown = grow(nodes, prng)
  const origins = Array.from({ length: ORIGINS }, () => prng.between(0, nodes - 1))
  return {
    rows: Object.entries(TREE_RULES).map(([name, rule]) => ({
      rule: name,
      ...measureRule(grown, { rule, origins }, prng.child(name)),
    })),
  }
}

const admission: Study = ({ nodes, seed }) => {
  const xs = [...[100, 300, 400, 450, 500, 550, 750, 1_000].filter((count) => count < nodes), nodes]
  const lines = Object.entries(POLICIES).map(([name, policy]) => {
    const runs = xs.map((count) => runAdmission(count, policy, createPrng(seed)))
    const cells = runs.map(({ syncs, staleSeconds }) => `${syncs.toFixed(3)} / ${Math.round(staleSeconds)} s`)
    return { name, cells, ys: runs.map(({ syncs }) => syncs) }
  })
  const title = `Syncs per node per minute (seed ${seed})`
  return { rows: rowsOf('nodes', xs, lines), plot: { title, xTitle: 'nodes', xs, lines } }
}

/** Finds the smallest number of nodes, in steps of ten, at which shared slots lose a tenth of the syncs. */
const knee: Study = ({ seed }) => ({
  rows: [20, 40, 60, 80].map((slots) => {
    const shared = POLICIES['shared slots']
    const policy = { ...shared, syncs: { ...shared.syncs, count: slots } }
    let measured = 10 * Math.floor(capacity(slots) / 20)
    while (measured < 2 * capacity(slots) && runAdmission(measured, policy, createPrng(seed)).syncs > 0.9)
      measured += 10
    return { slots, formula: capacity(slots), measured }
  }),
})

/** The studies, each with its default number of nodes. */
export const STUDIES = {
  graph: { run: graph, nodes: 10_000 },
  crash: { run: crashes, nodes: 10_000 },
  trees: { run: trees, nodes: 2_000 },
  admission: { run: admission, nodes: 5_000 },
  knee: { run: knee, nodes: 1_000 },
}

function rowsOf(
  title: string,
  xs: readonly number[],
  lines: readonly { name: string; cells: string[] }[],
): Row[] {
  return xs.map((x, i) => ({
    [title]: x,
    ...Object.fromEntries(lines.map(({ name, cells }) => [name, cells[i] ?? ''])),
  }))
}
