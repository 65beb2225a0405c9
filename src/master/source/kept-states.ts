/** Which states a client still keeps. */
import { jsonNumber, jsonObject } from '#chain/codec/json-fields.ts'
import { Fault, faultCode } from '#lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchRef } from '#master/client/fetch.ts'

/** geth keeps the states of this many newest blocks on default flags. */
const KEPT_STATES = 128

/** Numbers of blocks. An archive with geth's path scheme has the values of all blocks, and only the usual tries. */
interface Oldest {
  readonly withValues: number
  /** A guess where it is the higher one: a client may give witnesses further back than `eth_getProof`. */
  readonly provable: number
}

/** The oldest states that the client keeps. @throws those of ExecutionClient.ask */
export async function oldestStates(client: ExecutionClient, head: number): Promise<Oldest> {
  const usual = Math.max(0, head + 1 - KEPT_STATES)
  const unsaid = { withValues: usual, provable: usual }
  const outcome = await client.ask('eth_capabilities', [])
  if ('error' in outcome) return unsaid // older than geth 1.17, or another client
  try {
    const { state, stateproofs = state } = jsonObject(outcome.result, 'capabilities')
    const oldestOf = (kind: unknown): number =>
      jsonNumber(jsonObject(kind, 'a capability')['oldestBlock'], 'oldestBlock')
    const withValues = oldestOf(state)
    return { withValues, provable: Math.max(withValues, Math.min(oldestOf(stateproofs), usual)) }
  } catch (thrown) {
    if (!(thrown instanceof Fault)) throw thrown
    return unsaid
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
    if (faultCode(thrown) !== 'master/client-error' || (await lacksFor(next, client)) === 'nothing')
      throw thrown
    return 'gap'
  }
}

/** What the client no longer has of the state for block `next`. @throws those of ExecutionClient.ask */
export async function lacksFor(next: number, client: ExecutionClient): Promise<'nothing' | 'tries' | 'all'> {
  const head = await fetchRef(client, 'latest')
  const { withValues, provable } = await oldestStates(client, head?.number ?? 0)
  return next - 1 < withValues ? 'all' : next - 1 < provable ? 'tries' : 'nothing'
}
