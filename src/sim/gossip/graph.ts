/** The measures of an overlay's graph that the HyParView paper reports. */

/** The neighbours of each node. */
export type Graph = readonly (readonly number[])[]

/** Paths are measured from this many nodes, spread evenly, to all others. */
const SOURCES_MAX = 250

/** Of the pairs of a node's neighbours, the share that is linked; the mean of all nodes. */
export function clustering(graph: Graph): number {
  return mean(
    graph.map((peers) => {
      const linked = peers.flatMap((a) => peers.filter((b) => graph[a]?.includes(b))).length
      return linked === 0 ? 0 : linked / (peers.length * (peers.length - 1))
    }),
  )
}

/** The mean length of shortest paths, in hops. Infinity for a graph in pieces. */
export function meanPath(graph: Graph): number {
  const means: number[] = []
  for (let from = 0; from < graph.length; from += Math.ceil(graph.length / SOURCES_MAX))
    means.push(hopsFrom(graph, from).reduce((sum, hops) => sum + hops) / (graph.length - 1))
  return mean(means)
}

/** The share of links that the other end has too. */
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
