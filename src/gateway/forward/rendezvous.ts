/** Rendezvous hashing over the nodes, by which all gateways choose the same node for a key without talking to each other. */
import { toHex, utf8 } from '#base/lib/bytes.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { Link } from '#cluster/link/client.ts'
import type { ClientStatus } from '#cluster/link/codec/master-status.ts'

interface RankedNode {
  readonly id: unknown
  readonly link?: Link | undefined
  readonly client?: ClientStatus | undefined
}

/**
 * Orders the nodes for a key. It hashes the node's id, or else its master's name, so all gateways get the
 * same order, and several masters of one node are adjacent.
 */
export function rankFor<N extends RankedNode>(key: string, nodes: readonly N[]): readonly N[] {
  if (nodes.length < 2) return nodes

  const scored = nodes.map((node) => {
    const name = node.link?.member.name ?? String(node.id)
    return { node, score: toHex(keccak256(utf8(`${key} ${node.client?.chain?.clientId ?? name}`))) + name }
  })
  return scored.sort((a, b) => (a.score < b.score ? -1 : 1)).map(({ node }) => node)
}
