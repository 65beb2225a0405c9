/**
 * Merges the oldest diff layers into the state tables. A *diff layer* is the sorted list of one recent
 * block's state changes. Layers are merged in *runs* of `MergePolicy.runBlocks` consecutive blocks, in key
 * order and in small steps. Each step writes the rows of its keys, their history and the next key in one
 * transaction, so no merge progress is kept in memory.
 */
import { equalBytes } from '#base/lib/bytes.ts'
import type { Prefetcher } from '#base/lib/prefetcher.ts'
import { type KeyValue, reading, type WriteTx } from '#base/io/storage/key-value.ts'
import { newestRun } from '#store/history/segments.ts'
import { mergedTo, putStatus, readStatus, type Status } from '#store/meta.ts'
import { PreimageWriter, prunePreimages, VISITS_PER_DELETION } from '#store/preimages.ts'
import { tableOf, Tag } from '#store/rows/rows.ts'
import { HistoryEntries, STATE_HISTORY } from '#store/history/history-runs.ts'
import { addToRun } from '#store/history/runs.ts'
import type { MergePolicy } from './limits.ts'
import { removeValues } from './diff-layer.ts'
import { type Change, SortedChanges, type DiffLayerCache } from './diff-layers.ts'

/**
 * The number of changes per step when all layers are merged at once. `flushDiffLayers` commits each step
 * separately, because LMDB is slow after large transactions.
 */
const FLUSH_CHANGES_MAX = 2_000

export interface MergeContext {
  readonly hasPartialState: boolean
  readonly policy: MergePolicy
  readonly cache: DiffLayerCache
  readonly pageCache?: Prefetcher | undefined
}

/**
 * Reports whether an idle writer should run a merge step. It should if a merge is in progress, or if the
 * oldest run has a whole run of newer blocks above it. It also should once the layers hold three quarters of
 * `changesMax`, the number of changes at which applying a new block has to merge first. That is then rare,
 * even if blocks are large.
 */
export function shouldMerge(status: Readonly<Status>, { runBlocks, changesMax }: MergePolicy): boolean {
  const { merge, changes } = status.diffLayers
  const isRunDue = endOfRun(status, runBlocks) + runBlocks <= status.heads.head.number
  return merge !== undefined || isRunDue || changes > 0.75 * changesMax
}

/**
 * Merges about `changesMax` changes of one run of blocks, and returns their number. There must be at least
 * one diff layer.
 */
export function mergeStep(tx: WriteTx, status: Status, context: MergeContext, changesMax: number): number {
  const { diffLayers, heads, historyFrom, chainFrom, widening } = status

  // Resume the merge in progress, or start one for the oldest run of blocks, and take its next changes.
  const { to, next } = diffLayers.merge ?? {
    to: Math.min(endOfRun(status, context.policy.runBlocks), heads.head.number),
    next: new Uint8Array(0),
  }
  const run = context.cache.at(tx, status).filter(({ number }) => number <= to)
  const sorted = new SortedChanges(run, next)
  const changes = takeChanges(sorted, changesMax)
  context.pageCache?.prefetch(changes, ({ key }) => tx.get(tableOf(key), key.subarray(1)))

  const history = new HistoryEntries()
  const deletedSlots = applyChanges(tx, changes, history, context)
  addToRun(tx, STATE_HISTORY, newestRun(to), history.all)

  // Prune the preimages (unhashed keys) of deleted slots only once some history has been pruned, because a
  // store with the whole history needs all of them. The state history begins at `historyFrom`, and the store
  // itself began at `chainFrom`.
  if (historyFrom > chainFrom)
    prunePreimages(tx, { number: historyFrom, head: to, widening }, VISITS_PER_DELETION * deletedSlots)

  // Record the key at which the next step resumes. If there is none, the run's layers are fully merged.
  const rest = sorted.peek()
  status.diffLayers = { ...diffLayers, merge: rest && { to, next: rest.key } }
  if (rest === undefined) for (const block of run) removeDiffLayer(tx, status, block)
  return history.all.length
}

/**
 * Writes the newest value of each key to the state tables, and adds the value before each change to `history`.
 * Returns the number of slot deletions, which only a store with the full state counts.
 *
 * @param changes ordered by key and then by block
 */
function applyChanges(
  tx: WriteTx,
  changes: readonly Change[],
  history: HistoryEntries,
  context: MergeContext,
): number {
  const preimages = context.hasPartialState ? undefined : new PreimageWriter(tx)
  let deletedSlots = 0

  for (let i = 0, change = changes[0]; change !== undefined;) {
    // Start from the key's row or, if it has none, from the previous value that its first change recorded.
    // The key's first byte is a tag that selects its table.
    const tagged = change.key
    let value = tx.get(tableOf(tagged), tagged.subarray(1)) ?? change.block.before(change.index)

    // Go through all changes of this key, oldest first.
    do {
      history.add(tagged, change.block.number, value)
      const wasAbsent = value.length === 0
      value = change.block.after(change.index)
      if (preimages && tagged[0] === Tag.slot) {
        if (value.length === 0) deletedSlots++
        else preimages.record(tagged.subarray(1), change.block.preimage(change.index), wasAbsent)
      }
      change = changes[++i]
    } while (change !== undefined && equalBytes(change.key, tagged))

    putLatest(tx, tagged, value, context)
  }
  return deletedSlots
}

/** Takes the next `count` changes, and any further ones of the last key. */
function takeChanges(sorted: SortedChanges, count: number): Change[] {
  const changes: Change[] = []
  for (let change = sorted.peek(); change !== undefined; change = sorted.next()) {
    const last = changes.at(-1)
    if (changes.length >= count && !(last && equalBytes(change.key, last.key))) break
    changes.push(change)
  }
  return changes
}

/**
 * Merges as much as the limits require before a block with this many changes is added. This bounds the diff
 * layers even if the writer is never idle.
 */
export function enforceLimits(tx: WriteTx, status: Status, context: MergeContext, changes: number): void {
  const { runBlocks, blocksMax, changesMax } = context.policy
  const isFull = ({ diffLayers }: Status): boolean =>
    diffLayers.blocks >= blocksMax || diffLayers.changes + changes > changesMax

  // Merge at most twice as many changes as the new block adds, or the layers' changes divided by `runBlocks`
  // if that is more. That way no single block is delayed by the merge of a whole run.
  let left = Math.max(1, 2 * changes, status.diffLayers.changes / runBlocks)
  while (left > 0 && isFull(status)) left -= mergeStep(tx, status, context, left)
}

/** Merges all diff layers within the caller's transaction. */
export function mergeAll(tx: WriteTx, status: Status, context: MergeContext): void {
  while (status.diffLayers.blocks > 0) mergeStep(tx, status, context, FLUSH_CHANGES_MAX)
}

/**
 * Merges all diff layers, with one transaction for each step. No read result changes, so the transactions do
 * not advance the commit sequence, the counter by which readers detect that their view is outdated.
 */
export function flushDiffLayers(kv: KeyValue, context: MergeContext): void {
  while (reading(kv, readStatus).diffLayers.blocks > 0)
    kv.write((tx) => {
      const status = readStatus(tx)
      mergeStep(tx, status, context, FLUSH_CHANGES_MAX)
      putStatus(tx, status)
    })
}

/** Removes the diff layer of a block that has been merged or undone. */
export function removeDiffLayer(
  tx: WriteTx,
  status: Status,
  block: { readonly number: number; readonly count: number },
): void {
  const { diffLayers } = status
  removeValues(tx, block.number)
  status.diffLayers = {
    ...diffLayers,
    blocks: diffLayers.blocks - 1,
    changes: diffLayers.changes - block.count,
  }
}

/**
 * Writes a key's latest value, which is empty if the key is absent. A store that started without a state
 * keeps an empty row for an absent key, because there a key without a row is unknown.
 */
export function putLatest(
  tx: WriteTx,
  tagged: Uint8Array,
  value: Uint8Array,
  { hasPartialState }: MergeContext,
): void {
  if (value.length === 0 && !hasPartialState) tx.remove(tableOf(tagged), tagged.subarray(1))
  else tx.put(tableOf(tagged), tagged.subarray(1), value)
}

/** Returns the last block of the aligned run that contains the oldest diff layer. */
function endOfRun(status: Readonly<Status>, runBlocks: number): number {
  const first = mergedTo(status) + 1
  return first - (first % runBlocks) + runBlocks - 1
}
