/**
 * Default ids of masters, replicas and gateways: the host name and a random suffix. A role with a data directory keeps
 * its id there, because the host name of a container changes with every start.
 */
import { createHash, randomBytes } from 'node:crypto'
import { existsSync, readFileSync, statSync } from 'node:fs'
import { hostname } from 'node:os'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import { decodeChecked, encodeChecked } from '#base/io/storage/checked-file.ts'
import { loggerFor } from '#service/runtime/output/logging.ts'
import { readOrDamaged } from '#base/io/storage/unreadable.ts'

const ID_FILE = 'id'
/**
 * The file in which a master saves its view of the feed. Every master has written it once it has joined a
 * feed, so it shows that a directory has been used before.
 */
const CHECKPOINT_FILE = 'feed-checkpoint'
/** Matches the id file of earlier builds, which has no checksum. */
const PLAIN_ID = /^([\w-]+)\n$/
const HOST_CHARACTERS_MAX = 32
const SUFFIX_BYTES = 3
/**
 * The default id of a master in earlier builds. A directory from such a build keeps this id, because the feed
 * identifies a master by it.
 */
const FORMER_MASTER_ID = 'master-1'

/**
 * Generates an id such as `node7-3fa91c`.
 *
 * @param seed determines the suffix, which is otherwise random
 */
export function generateId(seed?: string): string {
  const host = hostname()
    .replace(/\..*/, '')
    .replaceAll(/[^\w-]/g, '')
    .slice(0, HOST_CHARACTERS_MAX)
  const suffix = seed === undefined ? randomBytes(SUFFIX_BYTES) : createHash('sha256').update(seed).digest()
  return `${host || 'host'}-${suffix.toString('hex', 0, SUFFIX_BYTES)}`
}

/**
 * Returns `--id`, or else the id in the data directory, which is created on first use and replaced if it is damaged.
 *
 * @throws Fault disk/not-writable, disk/full, disk/failed
 */
export async function resolveId(
  role: 'master' | 'replica' | 'gateway',
  { id, dataPath }: { readonly id: string | undefined; readonly dataPath: string },
): Promise<string> {
  if (id !== undefined) return id

  const disk = createDisk(dataPath, floorOf('metadata'))
  const bytes = await readOrDamaged(disk, ID_FILE)
  const stored = bytes && (decodeChecked(bytes) ?? PLAIN_ID.exec(decodeUtf8Lossy(bytes))?.[1])
  if (stored !== undefined) return stored

  // A master's directory that has a checkpoint but no id file comes from an earlier build.
  const isFormer = role === 'master' && bytes === undefined && (await disk.list()).includes(CHECKPOINT_FILE)
  const created = isFormer ? FORMER_MASTER_ID : generateId()
  await disk.replace(ID_FILE, encodeChecked(created))

  if (bytes !== undefined)
    loggerFor(created, { logLevel: 'warn', logFormat: 'auto' }).warn('replaced a damaged id', { dataPath })
  return created
}

/**
 * Computes a 32-bit number that identifies a directory on this machine until it reboots. A copy of the
 * directory has a different number.
 */
export function directoryKey(path: string): number {
  const { dev, ino } = statSync(path)
  const bootIdPath = '/proc/sys/kernel/random/boot_id'
  const machine = existsSync(bootIdPath) ? readFileSync(bootIdPath, 'utf8') : hostname()
  return createHash('sha256').update(`${machine} ${dev} ${ino}`).digest().readUInt32BE()
}
