/**
 * Checks that a node is at the head of its public network. `eth_syncing` cannot show this, because a
 * node without a consensus client or peers does not know that it is behind.
 */
import { presetNameOf } from '#ethereum/chain/fork/presets.ts'
import type { Finding } from '#master/profile/findings.ts'

/** 50 of Ethereum's slots. A public network does not pause for that long, and a clock is rarely that far off. */
const HEAD_AGE_MS_MAX = 600_000

/** Returns a finding if the head is old. Any other chain may be idle, so it has none. */
export function checkHeadAge(
  { genesisHash, head }: { genesisHash: string; head: { number: number; timestamp: number } },
  wallMs: number,
): Finding | undefined {
  const network = presetNameOf(genesisHash)
  if (network === undefined || wallMs - head.timestamp * 1_000 <= HEAD_AGE_MS_MAX) return undefined
  const minute = (): string => new Date(head.timestamp * 1_000).toISOString().slice(0, 16).replace('T', ' ')
  return {
    topic: 'head',
    status: head.number === 0 ? 'waiting' : 'limited',
    text:
      head.number === 0
        ? `the node is behind ${network}: it is still at its genesis, so a master waits for it`
        : `the node is behind ${network}: it is at block ${head.number}, from ${minute()} UTC, so a cluster may serve that block as latest`,
    remedy: 'check its consensus client and its peers, and let it sync before you attach',
  }
}
