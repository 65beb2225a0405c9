/** Checks where replicas will get the full state. Like them, it tries reth's database before the node's P2P port. */
import { createRethFiles } from '#service/replica/reth-files.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { Finding } from '#master/profile/findings.ts'
import { findDatabase } from '#replica/state-sync/reth/find-database.ts'
import { checkPeerPort, type PeerPortDeps } from './peer-port.ts'

const topic = 'state sync'

/**
 * Returns the finding on state sync. Its status is never `failed`, because replicas that cannot download the
 * full state still work, by fetching it on demand.
 */
export async function checkStateSync(
  client: ExecutionClient,
  { genesisHash, ...deps }: PeerPortDeps & { readonly genesisHash: BlockHash | undefined },
  signal: AbortSignal,
): Promise<Finding> {
  const replicas = deps.file?.machines
    .flatMap(({ processes }) => processes)
    .filter(({ role }) => role === 'replica')
  const valuesOf = (flag: string): string[] =>
    replicas?.flatMap(({ options }) => options[flag]?.text || []) ?? []

  // Look for reth's database with the replicas' options from the cluster file. One that is found but cannot
  // be used has a `fault`.
  const [rethDataPath] = valuesOf('reth-datadir')
  const files = createRethFiles({ rethDataPath, stateSyncEnodes: valuesOf('state-sync-enode') })
  const found = genesisHash && findDatabase(files, { genesisHash, hashAt: () => undefined })
  if (found !== undefined && found.fault === undefined)
    return { topic, status: 'ok', text: `from reth's database ${found.path}, for a replica that may read it` }

  const overPeers = await checkPeerPort(client, deps, signal)
  if (found === undefined || overPeers.status === 'ok') return overPeers

  // Neither source works. Report the problem with reth's database, because one was found.
  if (rethDataPath !== undefined && found.fault.code === 'reth-db/not-readable')
    return {
      topic,
      status: 'unknown',
      text: `not checked, because doctor cannot read ${found.path}: run it as the replica's user, on the machine with rethDatadir`,
    }
  return {
    topic,
    status: 'limited',
    text: `${found.path} cannot be used, so replicas fetch state on demand`,
    remedy: found.fault.message,
  }
}
