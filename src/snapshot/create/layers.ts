/** Writes a state as a layer on the last snapshot. A layer that outgrows half of the one below is merged into it. */
import type { Repository } from '#snapshot/repository/repository.ts'
import { type Step, stepped } from '#snapshot/repository/verify.ts'
import { bytesOf, type Run } from '#store/chunks/manifest.ts'
import { difference, overlay, type SortedRows } from '#store/chunks/sorted-rows.ts'

/** Layers above a snapshot's base; beyond it the two newest are merged. */
const LAYERS_MAX = 3

export interface LayerParts {
  readonly repository: Repository
  /** The replica's own chunks, which spare a download. */
  readonly base: Repository
  readonly step: Step
}

/** @param before the base and the layers of the last snapshot; none for a new base */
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
        stepped('folding into a new base', near.state([bottom, ...layers]), step),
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
