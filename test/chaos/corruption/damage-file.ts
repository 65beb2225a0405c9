/** The faults of a bad disk. They change a file in place, so a process that has it open or mapped sees them too. */
import { closeSync, ftruncateSync, openSync, readFileSync, writeSync } from 'node:fs'
import type { Prng } from '#base/lib/prng.ts'
import { withFile } from '#store/lmdb/data-file.ts'

export const FAULTS = ['flipped bit', 'zeroed page', 'truncated file'] as const
const PAGE_BYTES = 4_096

/**
 * Imitates a lost write: puts back a drawn page of an earlier copy of the file, and returns its offset. It spares a
 * store's two meta pages, whose loss only takes the store back to an earlier commit.
 */
export function restoreOldPage(
  path: string,
  earlier: Buffer,
  random: Prng,
  bytes: Buffer = readFileSync(path),
): number {
  const pageAt = (from: Buffer, at: number): Buffer => from.subarray(at, at + PAGE_BYTES)
  const changed: number[] = []
  for (let at = 2 * PAGE_BYTES; at < earlier.length; at += PAGE_BYTES)
    if (!pageAt(earlier, at).equals(pageAt(bytes, at))) changed.push(at)
  const at = random.pick(changed)
  withFile(path, 'r+', (file) => writeSync(file, pageAt(earlier, at), 0, PAGE_BYTES, at))
  return at
}

/** Damages a drawn page that holds data, and returns the offset. A quarter of the draws hit the first two or the last. */
export function damageFile(
  path: string,
  fault: (typeof FAULTS)[number],
  random: Prng,
  bytes: Buffer = readFileSync(path),
): number {
  const zeros = Buffer.alloc(PAGE_BYTES)
  const pages: number[] = []
  for (let at = 0; at < bytes.length; at += PAGE_BYTES)
    if (!zeros.equals(bytes.subarray(at, at + PAGE_BYTES))) pages.push(at)
  const page = random.pick(random.chance(0.25) ? [...pages.slice(0, 2), ...pages.slice(-1)] : pages)
  const length = Math.min(PAGE_BYTES, bytes.length - page)
  // Half of the draws hit a byte that is in use, because some pages hold only a few fields.
  const all = Array.from({ length }, (_, i) => page + i)
  const used = all.filter((offset) => bytes[offset] !== 0)
  const at = random.pick(used.length > 0 && random.chance(0.5) ? used : all)
  const file = openSync(path, 'r+')
  if (fault === 'flipped bit')
    writeSync(file, Uint8Array.of((bytes[at] as number) ^ (1 << random.between(0, 7))), 0, 1, at)
  else if (fault === 'zeroed page') writeSync(file, zeros, 0, length, page)
  else ftruncateSync(file, random.pick([at, page]))
  closeSync(file)
  return at
}
