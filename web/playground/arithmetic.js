/** What one piece of news costs in each shape of a network. */
import { createPrng } from '#lib/prng.ts'
import { grow } from '#sim/gossip/grow.ts'
import { World } from '#sim/gossip/world.ts'
import { byId, fillTable } from './elements.js'

const TITLES = ['', 'links', 'most links of a node', 'payloads', 'hops', 'reached', 'if a node dies']

/** @param {number} n */
function rowsFor(n) {
  const prng = createPrng(1)
  const world = new World(grow(n, prng, 20), prng)
  const graph = world.graph()
  const shape = [graph.flat().length / 2, Math.max(...graph.map(({ length }) => length))]
  const broadcast = () => {
    const { sent, lastHop, reached } = world.broadcast(0).runUntilIdle()
    return [sent.gossip ?? 0, lastHop, reached.size]
  }
  const hops = new Map([[0, 0]])
  for (const [node, hop] of hops)
    for (let i = 0; i < 3; i++) {
      const peer = prng.pick(graph[node] ?? [])
      if (!hops.has(peer)) hops.set(peer, hop + 1)
    }
  return [
    ['full mesh', (n * (n - 1)) / 2, n - 1, n - 1, 1, n, 'no other is affected'],
    ['star', n - 1, n - 1, n - 1, 2, n, 'without the hub, all stops'],
    [
      'static binary tree, from its root',
      n - 1,
      3,
      n - 1,
      Math.floor(Math.log2(n)),
      n,
      'its branch is cut off',
    ],
    ['flood', ...shape, ...broadcast(), 'other links carry the news'],
    [
      'gossip: three random sends each',
      ...shape,
      3 * hops.size,
      Math.max(...hops.values()),
      hops.size,
      'a few more miss the news',
    ],
    ['Plumtree, as in Drover', ...shape, ...broadcast(), 'a lazy link takes over'],
  ]
}

function showMany() {
  const count = byId('count')
  if (count.value !== '' && count.reportValidity()) fillTable('many', TITLES, rowsFor(count.valueAsNumber))
}

fillTable('few', TITLES, rowsFor(16))
byId('count').onchange = showMany
showMany()
