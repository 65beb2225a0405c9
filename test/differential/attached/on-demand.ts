/** A cluster whose gateway has only an on-demand replica. Its peer is a complete replica that serves no callers. */
import { setTimeout as sleep } from 'node:timers/promises'
import { type PoolMember, startPool, untilStateSynced } from '#test/e2e/geth/attached/pool.ts'
import type { AttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'

const READY_MS = 120_000
/** How long a killed peer stays down. */
const DOWN_MS = 5_000

/** Starts the cluster, and waits until the on-demand replica has fetched a key from its peer. */
export async function startOnDemand({ socket, world }: AttachedRig) {
  const pool = await startPool(socket, () => [], 'gossip')
  try {
    const peer = await pool.replica('r1', '--state=sync', '--sync-duty-cycle=100', '--serve=none')
    await untilStateSynced(peer)
    const [replica, gateway] = await Promise.all([pool.replica('r2', '--state=on-demand'), pool.gateway([])])
    let reads = 0
    await waitFor('a key from the peer', READY_MS, async () => {
      // A key is fetched at its second read.
      await result(gateway.url, 'eth_getBalance', [world.holder(Math.floor(reads++ / 2)), 'latest'])
      return (await fetchedKeys(replica, 'replica')) > 0 || undefined
    })
    const kill = async (): Promise<void> => {
      await peer.process.kill('SIGKILL')
      await sleep(DOWN_MS)
      await peer.process.start()
    }
    return { pool, peer, replica, url: gateway.url, kill, stop: pool.stop }
  } catch (error) {
    const logs = pool.logs()
    await pool.stop()
    throw new Error(`the on-demand replica did not start:\n${logs}`, { cause: error })
  }
}

/** Returns how many keys a replica has fetched from one source. */
export async function fetchedKeys(replica: PoolMember, source: 'replica' | 'node'): Promise<number> {
  return (await replica.metric(`drover_replica_state_keys_fetched_total{source="${source}"}`)) || 0
}
