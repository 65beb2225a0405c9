/**
 * Quorum of masters (`--master-quorum N`): a block joins the chain only after N masters on N different nodes
 * have derived the delta in its frame. The blocks that a head event lists as checked are its master's votes.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { HeadEvent, Rebase } from '#feed/records/records.ts'
import type { FeedState } from '#feed/fork-choice/machine-state.ts'

/** Counts the votes in a head event. Returns true if a block has received its last missing vote. */
export function countVotes(state: FeedState, producer: string, { client, checked }: HeadEvent): boolean {
  if (client === undefined) return false
  let isAnyAgreed = false
  for (const { block, deltaHash, level } of checked) {
    const first = state.firstFrames.find(({ hash }) => hash === block.hash)
    if (first?.votes === undefined || (first.level === 'healing') !== (level === 'healing')) continue
    // Within a gap, a vote confirms only the block. The votes for the `healed` frame confirm the resulting state.
    if (level !== 'healing' && first.deltaHash !== deltaHash) continue
    if (first.votes.some((vote) => vote.client === client || vote.producer === producer)) continue
    first.votes.push({ producer, client })
    if (first.votes.length < state.agree) continue
    delete first.votes
    isAnyAgreed = true
  }
  return isAnyAgreed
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
