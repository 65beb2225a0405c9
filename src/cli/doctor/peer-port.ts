/** Checks whether replicas can sync the state from a node, by reading the Hello message of its P2P port. */
import { randomBytes } from 'node:crypto'
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { clientHostOf } from '#service/runtime/client-address.ts'
import { KeccakStream } from '#ethereum/revm/keccak-stream.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { Finding } from '#master/profile/findings.ts'
import type { ClientProfile } from '#master/profile/profile.ts'
import { remedyFor } from '#master/profile/remedies.ts'
import { createPeerDialer } from '#ethereum/devp2p/rlpx/dialer.ts'
import { dialCandidates, parseEnode } from '#ethereum/devp2p/enode.ts'
import { readPeerHello } from '#ethereum/devp2p/peer.ts'

const topic = 'state sync'
const OTHER_SOURCES =
  "name a node that serves snap/1 with --state-sync-enode, or run a replica on reth's machine with --reth-datadir"

export interface PeerPortDeps {
  readonly url: string
  readonly profile: ClientProfile
  readonly clock: Clock
  readonly file: ClusterFile | undefined
}

/**
 * Returns the finding on state sync. Its status is never `failed`, because replicas that cannot download the
 * full state still work, by fetching it on demand.
 */
export async function checkPeerPort(
  client: ExecutionClient,
  { url, profile, clock, file }: PeerPortDeps,
  signal: AbortSignal,
): Promise<Finding> {
  const processes = file?.machines.flatMap((machine) => machine.processes)
  if (processes?.some(({ role, options }) => role === 'replica' && options['state-sync-enode']?.text))
    return { topic, status: 'ok', text: 'from the nodes in stateSyncEnode, which doctor does not contact' }

  const onDemand = (why: string, nodeRemedy?: string): Finding => ({
    topic,
    status: 'limited',
    text: `${why}, so replicas fetch state on demand`,
    remedy: nodeRemedy === undefined ? OTHER_SOURCES : `${nodeRemedy}; or ${OTHER_SOURCES}`,
  })
  const enableSnap = remedyFor('snap', profile)
  const dialer = createPeerDialer(randomBytes(32), () => new KeccakStream())

  try {
    const info = await client.request('admin_nodeInfo', [])
    const enode = 'result' in info ? (info.result as { readonly enode?: unknown } | null)?.enode : undefined
    if (typeof enode !== 'string') {
      // Suggest the admin API only if this kind of node can serve snap/1, because its address is useless otherwise.
      const enableAdmin = enableSnap && remedyFor('admin', profile)
      return onDemand('the node serves no admin_nodeInfo, which has its P2P address', enableAdmin)
    }

    // Dial the host of the node's RPC endpoint first, and then the address that the node advertises.
    const [nearest, advertised] = dialCandidates(parseEnode(enode), clientHostOf(url))
    const greet = (address: typeof nearest) =>
      readPeerHello(address as NonNullable<typeof nearest>, { dialer, clock }, signal)
    const { servesState, capabilities } = await greet(nearest).catch((error: unknown) => {
      if (advertised === undefined || !(error instanceof Fault) || error.code !== 'peer/lost') throw error
      return greet(advertised)
    })

    if (servesState) return { topic, status: 'ok', text: "from the node's P2P port (snap/1)" }
    return onDemand(
      `the node's P2P port offers ${capabilities.join(', ') || 'nothing'} but no snap/1`,
      enableSnap,
    )
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    if (error.code === 'peer/full')
      return {
        topic,
        status: 'unknown',
        text: 'not checked, because the node has no free peer slot; a master asks it to admit a replica',
      }
    return onDemand(error.code === 'peer/address' ? 'the node has no open P2P port' : error.message)
  }
}
