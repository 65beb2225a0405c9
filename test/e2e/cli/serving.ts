/**
 * Waits until a `drover dev` cluster really serves. The command reports ready after a few seconds even if a
 * member has not caught up or connected yet.
 */
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { waitFor } from '#test/support/wait.ts'

const SERVING_MS = 60_000

/** Waits until the gateway has a head, can reach the node, and routes to this many replicas. */
export async function untilServing(gateway: string, replicas: number): Promise<void> {
  await waitFor('the cluster to serve', SERVING_MS, async () => {
    const status = await fetchStatus(gateway)
    const hasClient = status.masters.some(({ client }) => client === 'connected')
    const routable = status.replicas.filter((replica) => replica.routable).length
    return (status.head !== null && hasClient && routable === replicas) || undefined
  })
}
