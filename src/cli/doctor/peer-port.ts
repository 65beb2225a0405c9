/** Checks whether replicas can sync the state from a node, by the Hello message of its P2P port. */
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
import { CHECK_FILTERS, dialClient, refusalIn } from '#ethereum/devp2p/dial-client.ts'
import { requireSnap } from '#ethereum/devp2p/peer.ts'

const topic = 'state sync'
const OTHER_SOURCES =
  "name a node that serves snap/1 with --state-sync-enode, or run a replica on reth's machine with --reth-datadir"

export interface PeerPortDeps {
  readonly url: string
  readonly profile: ClientProfile
  readonly clock: Clock
  readonly file: ClusterFile | undefined
  /** An earlier check's dial. Its outcome is used, because a node may refuse a second one from this address. */
  readonly earlierDial?: Promise<unknown> | undefined
}

/**
 * Returns the finding on state sync. Its status is never `failed`, because replicas that cannot download the
 * full state still work, by fetching it on demand.
 */
export async function checkPeerPort(
  client: ExecutionClient,
  { url, profile, clock, file, earlierDial }: PeerPortDeps,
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

    await (earlierDial ??
      dialClient(enode, clientHostOf(url), {
        dial: (address) => requireSnap(address, { dialer, clock }, signal),
        admit: () => Promise.reject(new Fault('peer/full', 'only a master adds a trusted peer')),
      }))
    return { topic, status: 'ok', text: "from the node's P2P port (snap/1)" }
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    if (error.code === 'peer/no-snap')
      return onDemand(
        `the node's P2P port offers ${error.detail['capabilities'] || 'nothing'} but no snap/1`,
        enableSnap,
      )

    const refusal = refusalIn(error)
    if (refusal === undefined)
      return onDemand(error.code === 'peer/address' ? 'the node has no open P2P port' : error.message)

    const why = refusal.isFull ? 'has no free peer slot' : 'has closed the connection'
    const text = `not checked, because the node ${why}; a master asks it to admit a replica`
    return { topic, status: 'unknown', text, ...(!refusal.isFull && { remedy: CHECK_FILTERS }) }
  }
}
