/** States how long all masters may be down before the node prunes the state that they need to continue. */
import { steadyPace } from '#ethereum/chain/header/timestamps.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHead } from '#master/client/fetch.ts'
import type { Finding } from '#master/profile/findings.ts'
import { type ClientProfile, oldestAt, stateSourceOf } from '#master/profile/profile.ts'
import { remedyFor } from '#master/profile/remedies.ts'
import { TRIE_DEPTH_BLOCKS } from '#master/chain/start-block.ts'

/** The shortest outage that the masters should survive. The reboot of a machine takes about this long. */
const OUTAGE_SECONDS_MIN = 120
/** The maximum number of recent blocks over which the block time is measured. */
const SAMPLE_BLOCKS = 128
/** Those blocks are timed in this many spans, so that a pause of the chain spoils only one. */
const SAMPLE_SPANS = 16

/**
 * Returns the finding on the longest safe outage. A master can catch up only while the node still has the
 * missed blocks, their state and the trie nodes that prove them. The shortest of those three retentions
 * counts, and is converted into seconds at the pace of the latest blocks.
 *
 * @throws the errors of ExecutionClient.request
 */
export async function checkOutage(
  client: ExecutionClient,
  profile: ClientProfile,
  { hasRules }: { readonly hasRules: boolean },
): Promise<Finding> {
  const topic = 'outage'
  const { head, state } = profile
  const blocks = Math.min(windowOf(profile.blocks), windowOf(state), provableDepth(profile, hasRules))
  if (blocks === Number.POSITIVE_INFINITY)
    return {
      topic,
      status: 'ok',
      text: 'of any length is safe, because the node is not known to prune state',
    }

  // Measure the block time on at most the newer half of the node's blocks, because the oldest may be pruned at any
  // moment.
  const halfOfRetained = Math.max(0, Math.ceil((head - oldestAt(profile.blocks, head)) / 2))
  const from = head - Math.min(SAMPLE_BLOCKS, halfOfRetained)
  const blockTimeMs = await fetchBlockTimeMs(client, from, head)
  if (blockTimeMs === undefined)
    return {
      topic,
      status: 'unknown',
      text: `the longest safe one is ${blocks} blocks, but the chain is too short to time them`,
    }

  const seconds = Math.floor((blocks * blockTimeMs) / 1_000)
  const text = `all masters can safely be down for ${seconds} s (${blocks} blocks of ${Math.round(blockTimeMs) / 1_000} s); a longer outage leaves a gap to bridge`
  if (seconds >= OUTAGE_SECONDS_MIN) return { topic, status: 'ok', text }

  // Suggest that the node keep more state only if it keeps too little. An archive node is limited by its tries.
  const lacksState = windowOf(state) * blockTimeMs < 1_000 * OUTAGE_SECONDS_MIN
  const alternative = lacksState ? `; or ${remedyFor('state', profile)}` : ''
  const remedy = `run a master on a second machine${alternative}`
  return { topic, status: 'limited', text, remedy }
}

/**
 * Returns for how many blocks below its head a node supplies the trie nodes that prove a block. `hasRules` is
 * whether a master can execute this chain's blocks. If it cannot, or if the node offers neither witnesses nor
 * proofs, the result is geth's depth: the 128 blocks whose tries geth serves over P2P.
 */
function provableDepth(profile: ClientProfile, hasRules: boolean): number {
  const { witness, stateproofs } = profile

  // The trie sets no limit if the node's witnesses list the accounts and slots that their block uses. Such a
  // node builds witnesses from its history of values, without stored tries, for as long as it has those
  // values.
  if (witness.kind === 'offered' && witness.hasKeys) return Number.POSITIVE_INFINITY

  // Find out how a master would get the state on which it executes a block: from witnesses or from proofs.
  const source = hasRules ? stateSourceOf(profile) : undefined
  if (source === undefined) return TRIE_DEPTH_BLOCKS

  // Any other node needs its trie, which it may prune long before the values. Nodes do not report how far
  // back they can build a witness, so assume that it is as far as they serve `eth_getProof`, but at least
  // geth's depth.
  return source === 'proofs' ? windowOf(stateproofs) : Math.max(TRIE_DEPTH_BLOCKS, windowOf(stateproofs))
}

/** Returns the block time between two heights, without pauses, or undefined if the timestamps do not advance. */
async function fetchBlockTimeMs(
  client: ExecutionClient,
  from: number,
  to: number,
): Promise<number | undefined> {
  // Start at block 1 at the earliest, because the timestamp of a genesis block is arbitrary.
  const first = Math.max(1, from)
  const numbers = Array.from({ length: SAMPLE_SPANS + 1 }, (_, i) =>
    Math.round(first + (i * (to - first)) / SAMPLE_SPANS),
  )

  // Fetch one at a time, because a provider may limit the rate.
  const samples = []
  for (const number of new Set(numbers)) samples.push(await fetchHead(client, number))

  const pace = steadyPace(samples.filter((sample) => sample !== undefined))
  return pace && (1_000 * pace.seconds) / pace.blocks
}

/**
 * Returns for how many recent blocks the node keeps some data: 0 if it does not serve it, and infinity if it
 * is not known to prune it.
 */
function windowOf(retention: ClientProfile['state']): number {
  return retention.kind === 'refused' ? 0 : (retention.window ?? Number.POSITIVE_INFINITY)
}
