/**
 * The attached rig (geth/attached/rig.ts) with reth as the cluster's node. geth builds the blocks, and reth gets
 * them through the Engine API. Without DROVER_RETH, a second geth behind the reth profile takes its place.
 */
import { type AttachedRig, type AttachedRigOptions, startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { type Need, RETH } from '#test/support/prerequisites.ts'
import { PROFILES } from './profiles.ts'
import { startProfileProxy } from './proxy.ts'

/** For test names and reports, so that nobody takes a run against the stand-in for a run against reth. */
export const RETH_OR_STAND_IN = RETH === undefined ? 'geth behind the reth profile (no DROVER_RETH)' : 'reth'

/** A DROVER_RETH that names no file must not fall back to the stand-in. */
export const RETH_NEEDS: readonly Need[] = RETH === undefined ? ['geth'] : ['geth', 'reth-binary']

/** Starts the rig. Its `socket` is that of reth on default flags but for its gas cap, or of the proxy. */
export async function startRethRig(options: Omit<AttachedRigOptions, 'client'>): Promise<AttachedRig> {
  // Replicas adopt the node's gas cap, so it must be that of the geth with which they are compared.
  const args = ['--rpc.gascap', '200000000']
  if (RETH !== undefined) return startAttachedRig({ ...options, client: { kind: 'reth', args } })

  const rig = await startProxyRig(options)
  const proxy = await startProfileProxy(rig.client.node, PROFILES.reth, rig.enodeWithoutSnap)
  return {
    ...rig,
    socket: proxy.url.slice('ipc:'.length),
    async stop() {
      proxy.stop()
      await rig.stop()
    },
  }
}

/** Starts a rig whose node is an archive geth, as proxies need. Its builder is a peer that serves no snap. */
export async function startProxyRig(
  options: Omit<AttachedRigOptions, 'client'>,
): Promise<AttachedRig & { readonly enodeWithoutSnap: string }> {
  const peers = ['--maxpeers', '50', '--nat', 'none']
  const rig = await startAttachedRig({
    ...options,
    args: [...peers, '--snapshot=false'],
    client: { kind: 'archive', args: peers },
  })
  const { enode } = (await rig.network.builder.rpc('admin_nodeInfo')) as { enode: string }
  return { ...rig, enodeWithoutSnap: enode }
}
