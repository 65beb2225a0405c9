/** `drover dev` says that it is ready after a few seconds, even if a member has not caught up or is not linked yet. */
import { fetchStatus } from '#cli/dashboard/status.ts'
import { waitFor } from '#test/support/wait.ts'

const SERVING_MS = 60_000

/** Waits until the gateway has a head, can ask the client, and routes to this many replicas. */
export async function untilServing(gateway: string, replicas: number): Promise<void> {
  await waitFor('the cluster to serve', SERVING_MS, async () => {
    const status = await fetchStatus(gateway)
    const hasClient = status.masters.some(({ client }) => client === 'there')
    const routable = status.replicas.filter((replica) => replica.routable).length
    return (status.head !== null && hasClient && routable === replicas) || undefined
  })
}
