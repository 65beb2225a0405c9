/**
 * Verifies a snapshot by reading all of it back: the hash of every chunk, the roots and parent hashes of its
 * blocks, the state root, and that any trie is the trie of that state.
 *
 * A snapshot's manifest lists its chunks and names its block. Its history is the blocks up to the feed's
 * start block, in segments of consecutive blocks. The later blocks are called ordinary here.
 */
import { type BlockHash, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Compressor } from '#base/io/compress.ts'
import { fractionBelow } from '#store/base-state/entries.ts'
import { decodeJoinPoint } from '#store/base-state/join-point.ts'
import type { Draft, Manifest, Run } from '#store/chunks/manifest.ts'
import { difference, type SortedRows } from '#store/chunks/sorted-rows.ts'
import { type Counts, Prover } from '#store/chunks/state-root.ts'
import { consumeTrie, type SnapshotState } from '#store/chunks/trie-rows.ts'
import { getU32 } from '#store/codec/bytes.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { findRootMismatch } from '#cluster/feed/codec/frame-check.ts'
import { chunksOf, framesOf } from './history.ts'
import type { Repository } from './repository.ts'

/**
 * Progress callback, awaited between the steps of a long task. It may report progress, pause, or throw to
 * cancel the task.
 * @param share the fraction that is done, 0 to 1
 */
export type ProgressCallback = (what: string, share: number) => Promise<void>

export interface VerifyDeps {
  readonly repository: Repository
  readonly compress: Compressor
  readonly step: ProgressCallback
}

/**
 * Verifies a snapshot's join point, blocks and state root, and returns the counts of its state rows. Its
 * history is left to `verifyHistory`.
 *
 * @param proven chunks whose blocks were verified earlier. Only their hashes and their first and last blocks
 *   are checked again.
 * @param deps.prover continues an interrupted check
 * @throws Fault snapshot/damaged, snapshot/unproven, snapshot/storage
 */
export async function verifySnapshot(
  manifest: Draft,
  deps: VerifyDeps & { readonly prover?: Prover },
  proven: Run = [],
): Promise<Counts> {
  const { repository, step, prover = new Prover(manifest) } = deps
  const { layers, trie, hasPlainKeys } = manifest

  // Skip the blocks when continuing an interrupted check, which has verified them already. `prover.after` is
  // the last state key that has been read, or `0x` in a new check.
  if (prover.after === '0x') await verifyChain(manifest, deps, proven)

  const rest = repository.state(layers, prover.after)
  const counts = await prover.prove(withProgress('verifying the state', rest, step))

  const rows = withProgress('verifying the trie', repository.state(layers), step)
  if (trie) await verifyTrie(trie, { rows, hasPlainKeys }, repository)
  return counts
}

/**
 * Verifies that a snapshot's join point matches its manifest, and that its ordinary blocks are valid. Also
 * reads back its checkpoint, if it has one, which is the saved view of the feed from which a master can
 * start. `proven` is as in `verifySnapshot`.
 */
async function verifyChain(manifest: Draft, deps: VerifyDeps, proven: Run): Promise<void> {
  const { repository } = deps
  const { header, joined, identity } = decodeJoinPoint(await repository.get(manifest.joinPoint))
  const isSamePosition = joined.position === manifest.position && identity.feed === manifest.feed
  if (!sameBlock(header, manifest.block) || toHex(header.stateRoot) !== manifest.stateRoot || !isSamePosition)
    throw new Fault('snapshot/unproven', 'manifest and its join point refer to different blocks')

  if (manifest.checkpoint) await repository.get(manifest.checkpoint)
  await verifyBlocks({ ...manifest, proven: new Set(proven.map(({ hash }) => hash)) }, deps)
}

/**
 * Verifies every block of a snapshot's history, and that each segment leads to the blocks that follow it.
 * @throws Fault snapshot/damaged, snapshot/unproven, snapshot/storage
 */
export async function verifyHistory(
  { history = [], blocks: [next] }: Pick<Manifest, 'history' | 'blocks'>,
  deps: VerifyDeps,
): Promise<void> {
  const hashes = new Map(history.map(({ last }) => [last.number, last.hash]))
  for (const [i, segment] of history.entries()) {
    const blocks = await chunksOf(segment, deps.repository)
    const step = () => deps.step('verifying block history', i / history.length)
    await verifyBlocks(
      { blocks, block: segment.last, parent: hashes.get(segment.first - 1) },
      { ...deps, step },
    )
  }

  // Check that the snapshot's first ordinary block is a child of the history, if the two are adjacent.
  const number = Number(next?.first)
  if (next === undefined || !hashes.has(number - 1)) return
  const frame = (await framesOf(next, deps.repository)).get(number) as Uint8Array
  provenHash(decodeFrame(frame, deps.compress, 'covered'), number, hashes.get(number - 1))
}

/**
 * Reads every chunk of a snapshot's state history, which checks it against its hash.
 * @throws Fault snapshot/damaged, snapshot/storage
 */
export async function verifyStateHistory(
  { stateHistory = [] }: Manifest,
  { repository, step }: VerifyDeps,
): Promise<void> {
  for (const [i, segment] of stateHistory.entries())
    for (const chunk of await chunksOf(segment, repository)) {
      await step('verifying state history', i / stateHistory.length)
      await repository.get(chunk)
    }
}

/** Derives the trie from the state, and compares it with the snapshot's trie. */
async function verifyTrie(
  trie: NonNullable<Manifest['trie']>,
  state: SnapshotState,
  repository: Repository,
): Promise<void> {
  await consumeTrie(state, async (rows, part) => {
    for await (const [wrong] of difference(repository.state(trie[part]), rows))
      if (wrong)
        throw new Fault(
          'snapshot/unproven',
          `snapshot's trie differs from its state at row ${toHex(wrong.key)}`,
        )
  })
}

/**
 * Verifies the roots of a run of blocks, and that their hashes lead from `parent`, if it is known, to
 * `block`. Of a chunk whose hash is in `proven`, only the first and last blocks are verified.
 * @throws Fault snapshot/damaged, snapshot/unproven, snapshot/storage
 */
export async function verifyBlocks(
  {
    blocks,
    block,
    parent,
    proven,
  }: Pick<Manifest, 'blocks' | 'block'> & {
    readonly parent?: BlockHash | undefined
    readonly proven?: ReadonlySet<string>
  },
  { repository, compress, step }: VerifyDeps,
): Promise<void> {
  const first = Number(blocks[0]?.first)
  for (const chunk of blocks) {
    for await (const rows of repository.rows([chunk])) {
      for (const { key, value } of rows) {
        const number = getU32(key, 0)
        await step('verifying blocks', (number - first) / (block.number + 1 - first))

        // Skip the inner blocks of a proven chunk. Their hashes stay unknown, so the parent hash of the
        // chunk's last block is not checked.
        const isInner = number > Number(chunk.first) && number < Number(chunk.last)
        if (isInner && proven?.has(chunk.hash)) parent = undefined
        else parent = provenHash(decodeFrame(value, compress, 'covered'), number, parent)
      }
    }
  }

  if (blocks.length > 0 && parent !== block.hash)
    throw new Fault('snapshot/unproven', `snapshot's blocks do not end at block ${block.number}`)
}

/** Verifies a block's number, its roots and, if `parent` is known, its parent hash. Returns the block's hash. */
function provenHash(frame: Frame, number: number, parent: BlockHash | undefined): BlockHash {
  const { header } = frame.block
  const isLinked = header.number === number && header.parentHash === (parent ?? header.parentHash)

  // Skip the roots of block 0, because a store generates its body itself.
  let reason: string | undefined
  if (!isLinked) reason = 'it does not follow the block before it'
  else if (number > 0) reason = findRootMismatch(frame)

  if (reason) throw new Fault('snapshot/unproven', `block ${number} is invalid: ${reason}`)
  return header.hash
}

/**
 * Passes a stream of rows through, and calls `step` before each batch. The keys must be hashes, because
 * progress is derived from them.
 */
export async function* withProgress(what: string, stream: SortedRows, step: ProgressCallback): SortedRows {
  for await (const rows of stream) {
    if (rows[0] !== undefined) await step(what, fractionBelow(rows[0].key))
    yield rows
  }
}
