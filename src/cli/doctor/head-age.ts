/**
 * Checks that a node is at the head of its public network. `eth_syncing` cannot show this, because a
 * node without a consensus client or peers does not know that it is behind.
 */
import { presetNameOf } from '#ethereum/chain/fork/presets.ts'
import type { Finding } from '#master/profile/findings.ts'

/**
 * The age at which a head counts as old, which is 50 of Ethereum's slots of 12 s. A public network does not
 * pause for that long, and a clock is rarely that far off.
 */
const HEAD_AGE_MS_MAX = 600_000

/**
 * Returns a finding if the head of a public network is old. Other chains are not checked, because they may be
 * idle.
 */
export function checkHeadAge(
  { genesisHash, head }: { genesisHash: string; head: { number: number; timestamp: number } },
  wallMs: number,
): Finding | undefined {
  const network = presetNameOf(genesisHash)
  if (network === undefined || wallMs - head.timestamp * 1_000 <= HEAD_AGE_MS_MAX) return undefined

  const topic = 'head'
  const remedy = 'check its peers and any consensus client or rollup node, and let it sync before you attach'
  if (head.number === 0) {
    const text = `the node is behind ${network}: it is still at its genesis, so a master waits for it`
    return { topic, status: 'waiting', text, remedy }
  }

  const minute = new Date(head.timestamp * 1_000).toISOString().slice(0, 16).replace('T', ' ')
  const text = `the node is behind ${network}: it is at block ${head.number}, from ${minute} UTC, so a cluster may serve that block as latest`
  return { topic, status: 'limited', text, remedy }
}
