/**
 * Writes the state of a snapshot as an incremental layer on top of the previous snapshot. A layer that grows
 * beyond half the size of the one below is merged into it.
 */
import type { Repository } from '#snapshot/repository/repository.ts'
import { type Step, stepped } from '#snapshot/repository/verify.ts'
import { bytesOf, type Run } from '#store/chunks/manifest.ts'
import { difference, overlay, type SortedRows } from '#store/chunks/sorted-rows.ts'

/** Layers above a snapshot's base; beyond it the two newest are merged. */
const LAYERS_MAX = 3

export interface LayerParts {
  readonly repository: Repository
  /** The replica's local chunks, which save a download. */
  readonly base: Repository
  readonly step: Step
}

/**
 * Writes `state` and returns the new snapshot's base and layers, bottom first.
 * @param before the base and layers of the previous snapshot; empty to write a new base
 */
export async function writeLayers(
  state: SortedRows,
  before: readonly Run[],
  { repository, base, step }: LayerParts,
): Promise<readonly Run[]> {
  const [bottom, ...layers] = before
  if (bottom === undefined) return [await repository.writeRun(stepped('writing a base', state, step), 'none')]
  const near = base.before(repository)
  const added = await repository.writeRun(
    difference(near.state(before), stepped('writing a layer', state, step)),
    'filters',
  )
  if (added.length > 0) layers.push(added)
  if (bytesOf(layers.flat()) > bytesOf(bottom) / 2)
    return [
      await repository.writeRun(
        stepped('merging layers into a new base', near.state([bottom, ...layers]), step),
        'none',
      ),
    ]
  while (isToMerge(layers)) {
    const merged = overlay(layers.splice(-2).map((run) => near.rows(run)))
    layers.push(await repository.writeRun(stepped('merging layers', merged, step), 'filters'))
  }
  return [bottom, ...layers]
}

function isToMerge(layers: readonly Run[]): boolean {
  const [older, newer] = [layers.at(-2), layers.at(-1)]
  if (older === undefined || newer === undefined) return false
  return layers.length > LAYERS_MAX || bytesOf(newer) > bytesOf(older) / 2
}
