/** Reads a whole snapshot back: the hash of every chunk, and the state root in one pass. */
import { sameBlock } from '#chain/block/block-ref.ts'
import { toHex } from '#kernel/bytes.ts'
import { Fault } from '#kernel/fault.ts'
import { shareBelow } from '#state/base/entries.ts'
import { decodeJoinPoint } from '#state/base/join-point.ts'
import type { Manifest } from '#state/chunks/manifest.ts'
import type { SortedRows } from '#state/chunks/sorted-rows.ts'
import { type Counts, proveRows } from '#state/chunks/state-root.ts'
import type { Repository } from './repository.ts'

/** Awaited between the steps of long work. It shows progress, pauses, and throws to stop the work. @param share 0 to 1 */
export type Step = (what: string, share: number) => Promise<void>

/** @throws Fault snapshot/damaged, snapshot/unproven, snapshot/storage */
export async function verify(
  manifest: Omit<Manifest, 'id'>,
  repository: Repository,
  step: Step,
): Promise<Counts> {
  const { header, joined, identity } = decodeJoinPoint(await repository.get(manifest.joinPoint))
  const isSamePlace = joined.position === manifest.position && identity.feed === manifest.feed
  if (!sameBlock(header, manifest.block) || toHex(header.stateRoot) !== manifest.stateRoot || !isSamePlace)
    throw new Fault('snapshot/unproven', 'the manifest and its join point are of different blocks')
  if (manifest.checkpoint) await repository.get(manifest.checkpoint)
  for (const [i, chunk] of manifest.blocks.entries()) {
    await step('verifying blocks', i / manifest.blocks.length)
    await repository.get(chunk)
  }
  return proveRows(stepped('verifying the state', repository.state(manifest.layers), step), manifest)
}

/** For rows with hashed keys. */
export async function* stepped(what: string, stream: SortedRows, step: Step): SortedRows {
  for await (const rows of stream) {
    if (rows[0] !== undefined) await step(what, shareBelow(rows[0].key))
    yield rows
  }
}
