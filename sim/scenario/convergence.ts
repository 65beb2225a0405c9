/**
 * Convergence check for a healed cluster: every replica and gateway must be at the nodes' head,
 * every gateway must be linked to every master, and every local store must be in use.
 */
import { ancestorAt, type Consensus } from '#sim/client/consensus.ts'
import type { Cluster } from '#sim/cluster/cluster.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import { openStore } from '#store/open-store.ts'

/** Describes the first process that has not converged. Returns undefined once the whole cluster has. */
export function findUnconverged(cluster: Cluster, consensus: Consensus): string | undefined {
  const { head, safe, finalized } = consensus.canonical()
  for (const { client, process } of cluster.clients)
    if (client.head() !== head) return `${process.name} is at block ${client.head().number}`
  for (const { process, disk } of cluster.replicas) {
    const store = openStore(disk.kv, { compress: noCompression })
    if (store.identity() === undefined) return `${process.name} has no store`
    const storeView = store.view()
    const { heads } = storeView
    storeView.release()
    if (heads.head.hash !== head.hash) return `${process.name} is at block ${heads.head.number}`
    // A master that was disconnected when the safe block moved back keeps the higher one.
    const isSafe =
      heads.safe.hash === safe.hash || (heads.safe.number > safe.number && consensus.wasSafe(heads.safe.hash))
    if (!isSafe || heads.finalized.hash !== finalized.hash)
      return `${process.name} has safe ${heads.safe.number} and finalized ${heads.finalized.number}, expected ${safe.number} and ${finalized.number}`
  }
  return cluster.gateways.map((_, index) => gatewayDivergence(cluster, index, head.hash)).find(Boolean)
}

function gatewayDivergence(cluster: Cluster, index: number, hash: string): string | undefined {
  const status = cluster.runningGateway(index)?.status()
  if (status?.conditions.includes('gateway/no-lease')) return 'the gateway has no read lease'
  if (status?.head?.hash !== hash) return `the gateway serves block ${status?.head?.number ?? 'none'}`
  if (status.replicas.some(({ routable }) => !routable)) return 'the gateway does not route to every replica'
  const unlinked = status.masters.find(({ client }) => client === 'unlinked')
  if (unlinked !== undefined) return `the gateway has no link to ${unlinked.address}`
  // After a fork, a master reports the source of its last block. A local store stops at a forged frame.
  if (cluster.dishonesty || cluster.clients.some(({ client }) => client.offer !== undefined)) return undefined
  const onWitnesses = status.masters.find(
    ({ profile }, i) => cluster.masters[i]?.local && profile?.source !== 'execute',
  )
  return onWitnesses && `${onWitnesses.id} does not prove blocks on its local store`
}

/**
 * Reports whether any replica's head is on a branch that the nodes have abandoned. If they have
 * pruned the state at the fork point, the feed resumes only once a block above that branch is finalized.
 */
export function hasNonCanonicalHead({ replicas }: Cluster, consensus: Consensus): boolean {
  return replicas.some(({ disk }) => {
    const store = openStore(disk.kv, { compress: noCompression })
    if (store.identity() === undefined) return false
    const { heads, release } = store.view()
    release()
    return ancestorAt(consensus.canonical().head, heads.head.number)?.hash !== heads.head.hash
  })
}
