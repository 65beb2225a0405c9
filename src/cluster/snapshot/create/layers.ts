/**
 * Writes the state of a snapshot incrementally. The state consists of a base, which has all rows as of some
 * earlier snapshot, and of layers above it, which have the rows that changed since. Each of them is a run: a
 * list of chunks in key order.
 *
 * A new snapshot adds one layer to those of the previous snapshot. A layer that grows beyond half the size of
 * the one below is merged into it.
 */
import type { Repository } from '#cluster/snapshot/repository/repository.ts'
import { type ProgressCallback, withProgress } from '#cluster/snapshot/repository/verify.ts'
import type { Chunk } from '#store/chunks/chunk.ts'
import { bytesOf, type Manifest, type Run } from '#store/chunks/manifest.ts'
import { difference, mergeLayers, type SortedRows } from '#store/chunks/sorted-rows.ts'
import { consumeTrie, type SnapshotState } from '#store/chunks/trie-rows.ts'

/** Maximum number of layers above a snapshot's base. Beyond it, the two newest are merged. */
const LAYERS_MAX = 3

export interface LayerDeps {
  readonly repository: Repository
  /** The replica's local chunk directory (not a snapshot's base). It is read first, to save downloads. */
  readonly base: Repository
  readonly step: ProgressCallback
}

interface WriteDeps extends LayerDeps {
  /** Whether the chunks of a layer get Bloom filters. By default they do, whereas those of a base never do. */
  readonly filters?: 'filters' | 'none'
  /** Receives the chunks of a new base as they are stored. */
  readonly newBase?: Chunk[]
}

/**
 * Writes `state` and returns the new snapshot's base and layers, bottom first.
 * @param before the base and layers of the previous snapshot; empty to write a new base
 */
export async function writeLayers(
  state: SortedRows,
  before: readonly Run[],
  deps: WriteDeps,
): Promise<readonly Run[]> {
  const { repository, base, step, newBase } = deps
  if (before.length === 0)
    return [await repository.writeRun(withProgress('writing the base layer', state, step), 'none', newBase)]

  const compared = withProgress('writing an incremental layer', state, step)
  return addLayer(difference(base.withFallback(repository).state(before), compared), before, deps)
}

/** Writes `changes` on top of a base and its layers, and returns the resulting base and layers. */
export async function addLayer(
  changes: SortedRows,
  [bottom = [], ...layers]: readonly Run[],
  { repository, base, step, filters = 'filters', newBase }: WriteDeps,
): Promise<readonly Run[]> {
  const localFirst = base.withFallback(repository)
  const added = await repository.writeRun(changes, filters)
  if (added.length > 0) layers.push(added)

  // Merge everything into a new base once the layers exceed half the size of the old one.
  if (bytesOf(layers.flat()) > bytesOf(bottom) / 2) {
    const merged = withProgress('merging layers into a new base', localFirst.state([bottom, ...layers]), step)
    return [await repository.writeRun(merged, 'none', newBase)]
  }

  while (shouldMerge(layers)) {
    const merged = mergeLayers(layers.splice(-2).map((run) => localFirst.rows(run)))
    layers.push(await repository.writeRun(withProgress('merging layers', merged, step), filters))
  }
  return [bottom, ...layers]
}

/**
 * Derives the trie from `state`. Writes each of its two parts, the storage tries and the account trie, in
 * layers on top of the previous snapshot's.
 */
export function writeTrie(
  state: SnapshotState,
  before: Manifest['trie'],
  deps: LayerDeps,
): Promise<Manifest['trie']> {
  // Derive the progress from the state's keys, because the trie's keys are not evenly distributed hashes.
  let share = 0
  const step = (): Promise<void> => deps.step('writing the trie', share)
  const tracked = withProgress('', state.rows, async (_, done) => {
    share = done
  })

  // Write no Bloom filters, because the trie's keys are too short for them.
  return consumeTrie({ ...state, rows: tracked }, (rows, part) =>
    writeLayers(rows, before?.[part] ?? [], { ...deps, step, filters: 'none' }),
  )
}

/** Checks whether to merge the two newest layers: there are too many, or the newest exceeds half the one below. */
function shouldMerge(layers: readonly Run[]): boolean {
  const older = layers.at(-2)
  const newer = layers.at(-1)
  if (older === undefined || newer === undefined) return false
  return layers.length > LAYERS_MAX || bytesOf(newer) > bytesOf(older) / 2
}
