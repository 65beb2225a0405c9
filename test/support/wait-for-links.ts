/**
 * Waits until a gateway is connected to all its members. A gateway that serves the head may still lack a link
 * to a master, and then rejects requests that need a node.
 */
import type { GatewayStatus } from '#gateway/status/status.ts'
import { waitFor } from './wait.ts'

const WAIT_MS = 60_000

/** Waits until the gateway at `url` can reach each of its replicas, and the node of each of its masters. */
export async function untilLinked(url: string, withinMs = WAIT_MS): Promise<void> {
  await waitFor(`every member at ${url}`, withinMs, async () => {
    const { replicas, masters } = (await (await fetch(new URL('/status', url))).json()) as GatewayStatus
    const hasClients = masters.every(({ client }) => client === 'connected')
    return (hasClients && replicas.every(({ routable }) => routable)) || undefined
  })
}
