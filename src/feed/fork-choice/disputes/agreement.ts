/**
 * Quorum of masters (`--master-quorum N`): a block joins the chain only after N masters on N different nodes
 * have derived the delta in its frame. The blocks that a head event lists as checked are its master's votes.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { CheckedBlock, HeadEvent, Rebase } from '#feed/records/records.ts'
import type { FeedState, FirstFrame } from '#feed/fork-choice/machine-state.ts'

/** Counts the votes in a head event. Returns true if a block has received its last missing vote. */
export function countVotes(state: FeedState, producer: string, { client, checked }: HeadEvent): boolean {
  if (client === undefined) return false
  let isAnyAgreed = false
  for (const report of checked) {
    const first = state.firstFrames.find(({ hash }) => hash === report.block.hash)
    if (first?.votes === undefined || !confirms(state, first, report)) continue
    if (first.votes.some((vote) => vote.client === client || vote.producer === producer)) continue
    first.votes.push({ producer, client })
    if (first.votes.length < state.agree) continue
    delete first.votes
    if (first.level === 'healing') delete state.confirmedHealingTo
    isAnyAgreed = true
  }
  return isAnyAgreed
}

function confirms(
  { healingTo = -1 }: FeedState,
  first: FirstFrame,
  { block, deltaHash, level }: CheckedBlock,
): boolean {
  // Within a gap, a vote confirms only the block. The votes for the `healed` frame confirm the resulting state.
  if (first.level === 'healing' || level === 'healing') return first.level === level
  // A master that has executed the block has not seen the state that the gap's frames have left.
  if (first.level === 'healed' && level !== 'healed' && block.number - 1 <= healingTo) return false
  return first.deltaHash === deltaHash
}

/** Returns the hashes of the blocks that have a complete frame but not enough votes yet. */
export function blocksAwaitingVotes({ firstFrames }: FeedState): ReadonlySet<BlockHash> {
  return new Set(firstFrames.flatMap(({ hash, votes }) => (votes === undefined ? [] : hash)))
}

/**
 * Counts a rebase as a vote, so that a single node cannot move the head by claiming a gap. Returns true if
 * the proposed base has enough votes.
 */
export function voteForBase(state: FeedState, id: string, { after, base, client }: Rebase): boolean {
  const producer = state.producers.get(id)
  if (producer === undefined || client === undefined) return false
  producer.proposal = { after: after.hash, base: base.hash, client }
  const same = proposals(state).filter((each) => each.base === base.hash)
  return new Set(same.map((each) => each.client)).size >= state.agree
}

/** Returns the new bases that masters have proposed for a gap above the head. */
export function proposals({ producers, head }: FeedState): readonly Proposal[] {
  return [...producers].flatMap(([producer, { proposal }]) =>
    proposal?.after === head.hash ? { ...proposal, producer } : [],
  )
}

export interface Proposal {
  readonly producer: string
  readonly client: string
  readonly base: BlockHash
}
