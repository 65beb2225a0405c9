/** Test fixture: an attached master that may catch its node up through the Engine API. */
import type { GethNode } from '#test/e2e/geth/node.ts'
import { waitFor } from '#test/support/wait.ts'
import type { Pool, PoolMember } from './pool.ts'

export const SENT_METRIC = 'drover_master_engine_blocks_total'
/** Includes the time for which a master looks out for a consensus client. */
export const CATCH_UP_MS = 120_000

/** Starts the master `m2` beside `node`. */
export function addEngineMaster(
  pool: Pool,
  node: GethNode,
  ...options: readonly string[]
): Promise<PoolMember> {
  const engine = ['--engine', `http://127.0.0.1:${node.ports.auth}`, '--engine-jwt', node.settings.jwtFile]
  return pool.addMaster('m2', '--client', node.ipc, ...engine, ...options)
}

export async function headOf(node: GethNode): Promise<number> {
  return Number(await node.rpc('eth_blockNumber'))
}

/** Waits until `isDone`, and adds the cluster's logs to a timeout. */
export async function until(
  pool: Pool,
  what: string,
  isDone: () => boolean | Promise<boolean>,
): Promise<void> {
  await waitFor(what, CATCH_UP_MS, async () => (await isDone()) || undefined).catch((cause: unknown) => {
    throw new Error(`${String(cause)}\n${pool.logs()}`, { cause })
  })
}
