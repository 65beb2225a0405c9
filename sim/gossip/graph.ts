/** Graph metrics of an overlay, as reported in the HyParView paper. */

/** Adjacency lists: the neighbours of each node. */
export type Graph = readonly (readonly number[])[]

/** Path lengths are sampled from at most this many evenly spaced source nodes to all other nodes. */
const SOURCES_MAX = 250

/**
 * Returns the average clustering coefficient: the fraction of a node's neighbour pairs that are linked,
 * averaged over all nodes.
 */
export function clustering(graph: Graph): number {
  return mean(
    graph.map((peers) => {
      const linked = peers.flatMap((a) => peers.filter((b) => graph[a]?.includes(b))).length
      return linked === 0 ? 0 : linked / (peers.length * (peers.length - 1))
    }),
  )
}

/** Returns the average shortest path length in hops, or Infinity for a disconnected graph. */
export function meanPath(graph: Graph): number {
  const means: number[] = []
  for (let from = 0; from < graph.length; from += Math.ceil(graph.length / SOURCES_MAX))
    means.push(hopsFrom(graph, from).reduce((sum, hops) => sum + hops) / (graph.length - 1))
  return mean(means)
}

/** Returns the fraction of links that exist in both directions. */
export function symmetry(graph: Graph): number {
  return mean(graph.flatMap((peers, node) => peers.map((peer) => (graph[peer]?.includes(node) ? 1 : 0))))
}

export function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length
}

function hopsFrom(graph: Graph, from: number): Float64Array {
  const hops = new Float64Array(graph.length).fill(Number.POSITIVE_INFINITY)
  hops[from] = 0
  const queue = [from]
  for (const node of queue)
    for (const peer of graph[node] ?? []) {
      if (hops[peer] !== Number.POSITIVE_INFINITY) continue
      hops[peer] = (hops[node] as number) + 1
      queue.push(peer)
    }
  return hops
}
