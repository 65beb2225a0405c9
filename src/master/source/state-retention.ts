/**
 * Determines which historical states the execution client still retains, to distinguish a gap from a
 * transient error.
 */
import { jsonNumber, jsonObject } from '#chain/codec/json-fields.ts'
import { Fault, faultCode } from '#lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchRef } from '#master/client/fetch.ts'

/** Number of recent states that geth retains with default flags. */
const DEFAULT_RETAINED_STATES = 128

/** Block numbers. A path-scheme archive node has the values of all blocks, but only the recent tries. */
interface Oldest {
  readonly withValues: number
  /**
   * An estimate if it is the higher of the two, because a client may serve witnesses further back than
   * `eth_getProof`.
   */
  readonly provable: number
}

/**
 * Returns the oldest states that the client retains, from `eth_capabilities` or else from geth's default.
 *
 * @throws the errors of ExecutionClient.request
 */
export async function oldestStates(client: ExecutionClient, head: number): Promise<Oldest> {
  const defaultOldest = Math.max(0, head + 1 - DEFAULT_RETAINED_STATES)
  const defaults = { withValues: defaultOldest, provable: defaultOldest }
  const outcome = await client.request('eth_capabilities', [])
  if ('error' in outcome) return defaults // older than geth 1.17, or another client
  try {
    const { state, stateproofs = state } = jsonObject(outcome.result, 'capabilities')
    const oldestOf = (kind: unknown): number =>
      jsonNumber(jsonObject(kind, 'a capability')['oldestBlock'], 'oldestBlock')
    const withValues = oldestOf(state)
    return { withValues, provable: Math.max(withValues, Math.min(oldestOf(stateproofs), defaultOldest)) }
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return defaults
  }
}

/**
 * Returns the result of `read`, or `gap` if it fails because the client has pruned the parent state of block
 * `next`.
 */
export async function orGap<T>(
  next: number,
  client: ExecutionClient,
  read: () => Promise<T>,
): Promise<T | 'gap'> {
  try {
    return await read()
  } catch (error) {
    if (faultCode(error) !== 'master/client-error' || (await prunedStateFor(next, client)) === 'nothing')
      throw error
    return 'gap'
  }
}

/**
 * Returns how much of the parent state of block `next` the client has pruned.
 *
 * @throws the errors of ExecutionClient.request
 */
export async function prunedStateFor(
  next: number,
  client: ExecutionClient,
): Promise<'nothing' | 'tries' | 'all'> {
  const head = await fetchRef(client, 'latest')
  const { withValues, provable } = await oldestStates(client, head?.number ?? 0)
  return next - 1 < withValues ? 'all' : next - 1 < provable ? 'tries' : 'nothing'
}
