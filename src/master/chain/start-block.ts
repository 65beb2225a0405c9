/**
 * Chooses the start block: the block of a running node at which a new feed starts, or continues after a gap.
 * The result is a *generation record*, the first record of a feed.
 *
 * Masters must be able to prove the start block's child, and then catch up with the node. The finalized block
 * is therefore chosen only if it is near the head. The choice is tested by a *trial*, which here means
 * proving a block after it and discarding the frame (prove/trial.ts). If the trial fails, a newer block is
 * chosen.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { concatBytes, equalBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Generation } from '#cluster/feed/records/records.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHeaderAt, fetchRef } from '#master/client/fetch.ts'
import { devStartBlock } from './dev-node.ts'
import { oldestAt } from '#master/profile/profile.ts'
import { describeSync } from '#master/profile/probe.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import type { StateRetention } from '#master/prove/state-retention.ts'
import type { TrialOutcome } from '#master/prove/trial.ts'

/** The number of ancestor hashes that the BLOCKHASH opcode can read. */
const HASHES_BELOW = 256
/** Depth of the start block if no recent block is finalized. Ordinary reorgs are not deeper. */
const REORG_DEPTH_BLOCKS = 64
/**
 * The greatest depth at which the finalized block is used as the start block. On a rollup, the finalized
 * block is hundreds of blocks deep, and reth proves blocks that old slowly.
 */
const FINALIZED_DEPTH_MAX = 128
/**
 * Margin for blocks that the node may import before the start block's state is read. It is smaller if the
 * node retains few states.
 */
const SPARE_BLOCKS = 16
/** The largest share of the node's retained states that the margin may take. */
const SPARE_SHARE = 1 / 8
/**
 * geth serves the tries of this many recent blocks over snap/1, its P2P protocol for state sync, even if it
 * keeps the values of older states.
 */
export const TRIE_DEPTH_BLOCKS = 128

/** What the generation record of an attached feed needs to know about its chain. */
export interface AttachedChain {
  readonly chainId: bigint
  readonly genesisHash: BlockHash
  readonly chainConfig: string
  /** The timestamp from which `chainConfig` is right, if it lacks the chain's earlier forks. */
  readonly rulesSince?: number | undefined
  /** True for a node for local development, such as anvil (dev-node.ts). */
  readonly isDev: boolean
}

export interface StartDeps {
  readonly profile: ProfileTracker
  readonly retention: StateRetention
  /**
   * Tries to prove a block, and discards the frame. Without it, the start block is chosen from the node's
   * profile alone.
   */
  readonly tryBlock?: ((block: BlockRef) => Promise<TrialOutcome>) | undefined
}

/** The number of a start block, and why it was chosen. */
interface Start {
  readonly number: number
  readonly reason: string
}

/**
 * Chooses a start block and builds the generation record of an attached feed. `occasion` is `gap` if an
 * existing feed is to skip a gap and continue at that block.
 *
 * @throws Fault master/client-error if the node is still syncing, its chain changes meanwhile, or no block
 * can be proven, and the errors of ExecutionClient.call
 */
export async function newAttachedFeed(
  client: ExecutionClient,
  { chainId, genesisHash, chainConfig, rulesSince = 0, isDev }: AttachedChain,
  deps: StartDeps & { readonly log: Logger },
  occasion?: 'gap',
): Promise<Generation> {
  const { log, profile } = deps
  const tags = isDev ? ['latest'] : ['latest', 'safe', 'finalized']
  const [head, safe, finalized] = await Promise.all(tags.map((tag) => fetchRef(client, tag)))
  if (head === undefined) throw changed('it has no latest block')

  // Refuse a node that is syncing or not ready. Probe it again only once its sync has ended, because a sync
  // may take days and each probe costs a witness.
  const notReadyReason =
    (await describeSync(client, head.number)) ??
    (profile.now().notReadyReason && (await profile.refresh()).notReadyReason)
  if (notReadyReason !== undefined)
    throw new Fault('master/client-error', `the node is not ready: ${notReadyReason}`)

  const { number, reason } = isDev
    ? { number: await devStartBlock(client, head.number), reason: 'this is a dev node' }
    : await chooseProvenStart(client, deps, { head: head.number, finalized: finalized?.number })

  // Move the start up to the first block for which `chainConfig` has the right rules.
  const base = await firstHeaderSince(client, isDev ? 0 : rulesSince, { from: number, to: head.number })

  // Fetch the hashes for BLOCKHASH, but request no block that the node has pruned. The oldest block that it still has
  // supplies one more hash, that of its parent.
  const hashesAvailable = base.number + 1 - oldestAt(profile.now().blocks, head.number + SPARE_BLOCKS)
  const hashesMax = isDev ? 1 : Math.max(1, Math.min(hashesAvailable, HASHES_BELOW))
  const hashesBelow = await fetchHashesBelow(client, base, hashesMax)

  // After a gap, log at debug level only, because the caller may still reject this block, and logs the
  // outcome itself.
  log[occasion === 'gap' ? 'debug' : 'info']('chose start block for the feed', {
    block: base.number,
    hash: base.hash,
    reason: base.number === number ? reason : 'the rules of earlier blocks are not known',
  })

  return {
    kind: 'generation',
    chainId,
    genesisHash,
    generation: 1,
    settings: isDev ? { allowRewind: true } : {},
    base: refOf(base),
    baseHeader: base.rlp,
    baseStateRoot: toHex(base.stateRoot),
    startBlock: { chainConfig, hashesBelow, ...(safe && { safe }), ...(finalized && { finalized }) },
  }
}

/**
 * Picks a start block such that a trial can prove the first block after it that changes the state. The head
 * itself needs no trial. No node reports how far back its witnesses, proofs and change sources reach, so the
 * depth below the head is halved after every failed trial.
 *
 * @throws Fault master/client-error if not even the head can be proven, and the errors of ExecutionClient.request
 */
export async function chooseProvenStart(
  client: ExecutionClient,
  deps: StartDeps,
  { head, finalized }: { readonly head: number; readonly finalized: number | undefined },
): Promise<Start> {
  let oldest = Math.min(await oldestStart(deps, head), head)
  for (;;) {
    const chosen = chooseStartBlock({ head, finalized, oldest })
    if (chosen.number === head || deps.tryBlock === undefined) return chosen

    const trial = await deps.tryBlock(await firstStateChange(client, { above: chosen.number, head }))
    if (trial.kind === 'proven') return chosen
    if (chosen.number + 1 === head)
      throw new Fault('master/client-error', `no source proves block ${head}. ${trial.reason}`, {
        trial: trial.kind,
      })

    oldest = Math.ceil((chosen.number + head) / 2)
  }
}

/**
 * Returns the first block after `above` that changes the state, or else the head. A block that changes
 * nothing is useless for a trial, because any source can prove it.
 */
async function firstStateChange(
  client: ExecutionClient,
  { above, head }: { readonly above: number; readonly head: number },
): Promise<BlockRef> {
  const { stateRoot } = await requireHeader(client, above)
  for (let number = above + 1; ; number++) {
    const header = await requireHeader(client, number)
    if (number === head || !equalBytes(header.stateRoot, stateRoot)) return refOf(header)
  }
}

async function requireHeader(client: ExecutionClient, number: number): Promise<Header> {
  const header = await fetchHeaderAt(client, number)
  if (header === undefined) throw changed(`it has no block ${number}`)
  return header
}

/**
 * Returns the oldest block that can be the start block, according to the node's profile. The node must still
 * have that block (`oldestBlock`) and the values of its state (`withValues`). If it offers no witnesses, it
 * must also serve proofs of that state (`withProofs`), on which the next block is then executed.
 */
async function oldestStart({ profile, retention }: StartDeps, head: number): Promise<number> {
  const { witness, blocks } = profile.now()
  const { withValues, withProofs } = await retention.oldest()
  const oldestBlock = oldestAt(blocks, head)

  // Without witnesses or proofs, a master cannot execute blocks, and instead checks a change source's report
  // against the state trie. The node then supplies that trie only over snap/1, so start no deeper than snap/1
  // reaches.
  if (!profile.servesState() && profile.servesChanges())
    return Math.max(oldestBlock, withValues, head - TRIE_DEPTH_BLOCKS)
  return Math.max(oldestBlock, witness.kind === 'refused' ? withProofs : withValues)
}

/** Finds the first block in a range whose timestamp is at least `since`, or else the last one. */
async function firstHeaderSince(
  client: ExecutionClient,
  since: number,
  { from, to }: { readonly from: number; readonly to: number },
): Promise<Header> {
  const first = await requireHeader(client, from)
  if (first.timestamp >= since) return first

  // Search by bisection. Block `before` is always too old.
  let before = from
  let found = await requireHeader(client, to)
  while (found.number - before > 1) {
    const middle = await requireHeader(client, Math.floor((before + found.number) / 2))
    if (middle.timestamp >= since) found = middle
    else before = middle.number
  }
  return found
}

/**
 * Picks the number of the start block. That is the finalized block, if the node will keep its state for a
 * while and it is at most `FINALIZED_DEPTH_MAX` deep. Otherwise it is `REORG_DEPTH_BLOCKS` below the head, or
 * newer if the node is about to prune that state.
 *
 * @param numbers.oldest the oldest state that the node retains
 */
function chooseStartBlock(numbers: {
  readonly head: number
  readonly finalized: number | undefined
  readonly oldest: number
}): Start {
  const { head, finalized, oldest } = numbers

  // Keep a margin above the oldest state, because the node goes on pruning. The margin ends at the head's
  // parent at the latest, and a node that still has block 0's state needs none.
  const spare = Math.min(SPARE_BLOCKS, Math.ceil((head - oldest) * SPARE_SHARE))
  const lowest = oldest === 0 ? 0 : Math.min(oldest + spare, Math.max(oldest, head - 1))

  // Use this block unless the finalized one is suitable.
  const number = Math.max(head - REORG_DEPTH_BLOCKS, lowest, 0)

  if (finalized === undefined) return { number, reason: 'nothing is finalized' }
  if (finalized < lowest)
    return { number, reason: `the state of finalized block ${finalized} is out of reach` }
  if (head - finalized > FINALIZED_DEPTH_MAX)
    return { number, reason: `finalized block ${finalized} is far below the head` }
  return { number: finalized, reason: 'it is finalized' }
}

/**
 * Fetches up to `max` ancestor hashes of `base` in ascending order, each verified by its child's parent hash.
 */
async function fetchHashesBelow(client: ExecutionClient, base: Header, max: number): Promise<Uint8Array> {
  const count = Math.min(base.number, max)
  const numbers = Array.from({ length: Math.max(0, count - 1) }, (_, i) => base.number - 1 - i)
  const older = await Promise.all(numbers.map((number) => fetchHeaderAt(client, number)))

  const hashes: BlockHash[] = count === 0 ? [] : [base.parentHash]
  for (const header of older) {
    if (header === undefined) break // the node may have pruned old blocks
    if (header.hash !== hashes.at(-1)) throw changed(`block ${header.number} is not the parent of the next`)
    hashes.push(header.parentHash)
  }

  return concatBytes(...hashes.reverse().map(fromHex))
}

/**
 * Creates the fault for a node whose chain has changed between two calls. It is transient, so the master
 * retries.
 */
function changed(what: string): Fault {
  return new Fault('master/client-error', `the node's chain is temporarily inconsistent: ${what}`)
}
