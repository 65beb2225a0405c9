/**
 * Small JSON metadata files that are replaced atomically. The first line holds the data directory's format
 * version and a CRC-32C of the content.
 */
import { concatBytes, equalBytes, fromUtf8, utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Random } from '#io/random.ts'
import type { Checksum } from '#io/record-log/segment.ts'
import type { Disk } from '#io/storage/disk.ts'

const FORMAT = 1
const LINE_FEED = 10

export interface DiskDeps {
  readonly disk: Disk
  readonly checksum: Checksum
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

export function writeMetadataFile(
  name: string,
  content: object,
  { disk, checksum }: DiskDeps,
): Promise<void> {
  return disk.replace(name, withHeader(utf8(JSON.stringify(content)), checksum))
}

/** Reads and verifies a file. Returns undefined if it does not exist. @throws Fault control/damaged */
export async function readMetadataFile(name: string, { disk, checksum }: DiskDeps): Promise<unknown> {
  const bytes = await disk.readAll(name)
  if (bytes === undefined) return undefined
  const body = bytes.subarray(bytes.indexOf(LINE_FEED) + 1)
  if (!equalBytes(bytes, withHeader(body, checksum)))
    throw damaged(`the file "${name}" is damaged, or is not in format ${FORMAT}`)
  return JSON.parse(fromUtf8(body))
}

function withHeader(body: Uint8Array, checksum: Checksum): Uint8Array {
  return concatBytes(utf8(`drover control ${FORMAT} ${checksum(body)}\n`), body)
}

export const REPLACE_MEMBER_HINT =
  'Start a member with a new id on an empty directory, and run `drover control add ID=ADDRESS --replace OLD`'

export function damaged(what: string, cause?: unknown): Fault {
  return new Fault('control/damaged', `${what}. ${REPLACE_MEMBER_HINT}`, {}, { cause })
}
