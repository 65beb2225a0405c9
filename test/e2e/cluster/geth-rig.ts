/**
 * Test fixture: a cluster with an embedded feed that follows geth, for runs that check balances. anvil is no
 * reference for those: while it mines, it may serve a block with the state of the next one (findings/).
 */
import { Network } from '#test/e2e/geth/network.ts'
import { createScenario } from '#test/e2e/geth/scenario.ts'
import { startCluster } from '#test/support/cluster.ts'
import type { RigOptions } from './rig.ts'

/** An account that receives a withdrawal in every block. */
export const CHANGING_ACCOUNT = '0x00000000000000000000000000000000000051c4'

/** Starts geth and the cluster. */
export async function openGethRig(
  options: RigOptions & { readonly isFromGenesis?: boolean },
  ends: AsyncDisposableStack,
) {
  const network = await Network.start({
    clients: 0, // the chain has no reorgs, so the cluster can follow the builder
    blockTimeMs: options.blockTimeMs,
    scenario: createScenario('light'),
  })
  ends.defer(() => network.stop())
  network.begin()
  const chain = { client: network.builder.webSocket, genesisFile: network.net.genesisFile }
  const cluster = ends.adopt(await startCluster({ ...options, ...chain }), (it) => it.stop())
  return { cluster, chain, reference: network.builder }
}
