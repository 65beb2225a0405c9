/** Makes a node accept a peer beyond its peer limit, until it restarts. */
import { classifyError } from '#ethereum/rpc/dialect/client-errors.ts'
import type { ExecutionClient } from './client.ts'

/**
 * Adds a trusted peer. Besu has no such peers, and exempts those of `admin_addPeer` instead.
 *
 * @returns undefined, or the calls that the node has rejected, with its reasons
 * @throws the errors of ExecutionClient.request
 */
export async function trustPeer(
  client: Pick<ExecutionClient, 'request'>,
  enode: string,
): Promise<string | undefined> {
  const trusted = await client.request('admin_addTrustedPeer', [enode])
  if ('result' in trusted) return undefined

  const rejected = `admin_addTrustedPeer (${trusted.error.message})`
  if (classifyError(trusted.error) !== 'unsupported') return rejected

  const added = await client.request('admin_addPeer', [enode])
  return 'result' in added ? undefined : `${rejected} and admin_addPeer (${added.error.message})`
}
