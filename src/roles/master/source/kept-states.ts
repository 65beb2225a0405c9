/** Which states a client still keeps. */
import { jsonNumber, jsonObject } from '#chain/codec/json-fields.ts'
import { Fault, faultCode } from '#kernel/fault.ts'
import type { ExecutionClient } from '#roles/master/client/client.ts'
import { fetchRef } from '#roles/master/client/fetch.ts'

/** geth keeps the states of this many newest blocks on default flags. */
const KEPT_STATES = 128

/**
 * Number of the oldest block whose state the client can prove. An archive with geth's path scheme has the values of
 * all blocks, and only the usual tries. Witnesses may reach further back than `eth_getProof`, as in reth.
 * @throws those of ExecutionClient.ask
 */
export async function oldestState(client: ExecutionClient, head: number): Promise<number> {
  const usual = Math.max(0, head + 1 - KEPT_STATES)
  const outcome = await client.ask('eth_capabilities', [])
  if ('error' in outcome) return usual // older than geth 1.17, or another client
  try {
    const { state, stateproofs = state } = jsonObject(outcome.result, 'capabilities')
    const oldestOf = (kind: unknown): number =>
      jsonNumber(jsonObject(kind, 'a capability')['oldestBlock'], 'oldestBlock')
    return Math.max(oldestOf(state), Math.min(oldestOf(stateproofs), usual))
  } catch (thrown) {
    if (!(thrown instanceof Fault)) throw thrown
    return usual
  }
}

/** The result of `read`, or `gap` if it fails because the client no longer has the state for block `next`. */
export async function orGap<T>(
  next: number,
  client: ExecutionClient,
  read: () => Promise<T>,
): Promise<T | 'gap'> {
  try {
    return await read()
  } catch (thrown) {
    if (faultCode(thrown) !== 'master/client-error' || !(await isGap(next, client))) throw thrown
    return 'gap'
  }
}

/** True if the client no longer has the state for block `next`. @throws those of ExecutionClient.ask */
export async function isGap(next: number, client: ExecutionClient): Promise<boolean> {
  const head = await fetchRef(client, 'latest')
  return next - 1 < (await oldestState(client, head?.number ?? 0))
}
