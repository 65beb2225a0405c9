/** Compares the cost of one broadcast across six network topologies: three by formula, and three by simulation. */
import { createPrng } from '#base/lib/prng.ts'
import { grow } from '#sim/gossip/grow.ts'
import { World } from '#sim/gossip/world.ts'
import { byId, renderTable } from './dom.js'

const HEADERS = ['Topology', 'Links', 'Max degree', 'Payloads', 'Hops', 'Nodes reached', 'If a node fails']

/** Returns one table row per topology, for a network of `n` nodes. @param {number} n */
function rowsFor(n) {
  const prng = createPrng(1)
  const world = new World(grow(n, prng, 20), prng)
  const graph = world.graph()
  const linkStats = [graph.flat().length / 2, Math.max(...graph.map(({ length }) => length))]
  const broadcast = () => {
    const { sent, lastHop, reached } = world.broadcast(0).runUntilIdle()
    return [sent.gossip ?? 0, lastHop, reached.size]
  }
  // Random gossip: each node forwards the message once, to three random neighbours.
  const hops = new Map([[0, 0]])
  for (const [node, hop] of hops)
    for (let i = 0; i < 3; i++) {
      const peer = prng.pick(graph[node] ?? [])
      if (!hops.has(peer)) hops.set(peer, hop + 1)
    }
  return [
    ['full mesh', (n * (n - 1)) / 2, n - 1, n - 1, 1, n, 'no other node is affected'],
    ['star', n - 1, n - 1, n - 1, 2, n, 'the hub is a single point of failure'],
    [
      'static binary tree, sent from the root',
      n - 1,
      3,
      n - 1,
      Math.floor(Math.log2(n)),
      n,
      'its subtree is cut off',
    ],
    ['flood', ...linkStats, ...broadcast(), 'other links deliver the message'],
    [
      'random gossip, fanout 3',
      ...linkStats,
      3 * hops.size,
      Math.max(...hops.values()),
      hops.size,
      'a few more nodes miss the message',
    ],
    // The first broadcast floods and prunes the redundant links, so the second one follows the tree.
    ['Plumtree, as in Drover', ...linkStats, ...broadcast(), 'a lazy link takes over'],
  ]
}

function renderCustom() {
  const count = byId('count')
  if (count.value !== '' && count.reportValidity())
    renderTable('custom', HEADERS, rowsFor(count.valueAsNumber))
}

renderTable('small', HEADERS, rowsFor(16))
byId('count').onchange = renderCustom
renderCustom()
