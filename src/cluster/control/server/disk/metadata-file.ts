/**
 * Small JSON metadata files in the data directory of a control store member, which are replaced atomically.
 * The first line holds the data directory's format version and a CRC-32C of the content.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import type { Checksum } from '#base/io/record-log/segment.ts'
import type { Disk } from '#base/io/storage/disk.ts'
import { decodeChecked, encodeChecked } from '#base/io/storage/checked-file.ts'
import { readOrDamaged } from '#base/io/storage/unreadable.ts'

const FORMAT = 'control 1'

export interface DiskDeps {
  readonly disk: Disk
  readonly checksum: Checksum
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

export function writeMetadataFile(name: string, content: object, { disk }: DiskDeps): Promise<void> {
  return disk.replace(name, encodeChecked(JSON.stringify(content), FORMAT))
}

/** Reads and verifies a file. Returns undefined if it does not exist. @throws Fault control/damaged */
export async function readMetadataFile(name: string, { disk }: DiskDeps): Promise<unknown> {
  const bytes = await readOrDamaged(disk, name)
  if (bytes === undefined) return undefined

  const text = decodeChecked(bytes, FORMAT)
  if (text === undefined) throw damaged(`the file "${name}" is damaged, or is not in the format "${FORMAT}"`)
  return JSON.parse(text)
}

export const REPLACE_MEMBER_HINT =
  'Start a member with a new id on an empty directory, and run `drover control add ID=ADDRESS --replace OLD`'

const DAMAGE_HINT =
  'The member repairs itself if it is running, or if the other members have a quorum. Otherwise, see docs/operations/recovery.md#the-control-store'

/** Creates the Fault for a damaged file in the data directory. */
export function damaged(what: string, cause?: unknown): Fault {
  return new Fault('control/damaged', `${what}. ${DAMAGE_HINT}`, {}, { cause })
}
