/**
 * Accusation: a member that finds a mismatch in state from a replica reports it to that replica. The replica
 * then checks its own state root, and stops serving state only if that check fails. A false accusation
 * therefore costs one pass over its state, and nothing else.
 */
import { anySignal } from '#base/lib/abort.ts'
import { Fault } from '#base/lib/fault.ts'
import type { DialDeps, Target } from '#cluster/net/dial.ts'
import { openExchange } from '#cluster/net/exchange.ts'
import { createStateRequester } from './codec/state-sync.ts'

/** The accused replica's link address, the accuser's identity, and what the accuser has seen, for the log. */
export type Accusation = Pick<Target, 'address' | 'role' | 'name' | 'secret'> & { readonly reason: string }

/** Connects to a replica and accuses it. Resolves with false if it is unreachable or does not take the request. */
export async function accuseReplica(
  { reason, ...target }: Accusation,
  deps: DialDeps,
  signal: AbortSignal,
): Promise<boolean> {
  const done = new AbortController()
  try {
    const exchange = await openExchange(target, deps, anySignal(signal, done.signal))
    await createStateRequester(exchange)('accuse', { reason: `${target.name}: ${reason}` })
    return true
  } catch (error) {
    if (error instanceof Fault) return false
    throw error
  } finally {
    done.abort()
  }
}
