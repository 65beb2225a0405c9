/** The data directory of `drover dev`. */
import { randomBytes } from 'node:crypto'
import { existsSync, globSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { chainFiles } from './chain-files.ts'
import { devGenesis } from './genesis.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { lockHolderPid, lockDirectory } from '#base/io/node/disk/directory-lock.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { makeDirectory } from '#base/io/node/disk/make-directory.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import type { Logger } from '#base/io/logger.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { openSegmentedLog } from '#base/io/record-log/segmented-log.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { DEV_GENESIS_FILE, SECRET_FILE } from './cluster-file.ts'
import type { DevOptions } from './options.ts'
import { replaceFile } from '#base/io/node/disk/small-file.ts'

/** Longest wait for a previous cluster to release its locks. */
const PREVIOUS_CLUSTER_MS_MAX = 30_000
const PROBE_EVERY_MS = 25

/**
 * Opens the data directory, and writes the cluster's secret and anvil's genesis if they are missing. Returns
 * its path.
 *
 * @throws Fault dev/locked, dev/datadir, options/invalid
 */
export async function prepareDataDirectory(values: DevOptions, scope: Scope): Promise<string> {
  const dir = openDataDirectory(values.dataPath, scope)
  await waitForPreviousCluster(dir, scope.signal)

  const genesis = join(dir, DEV_GENESIS_FILE)
  if (values.clientUrl === undefined && !existsSync(genesis)) {
    if (existsSync(join(dir, 'feed')))
      throw new Fault(
        'options/invalid',
        `${dir} was created for an external node: pass --client again, or choose another --datadir`,
      )
    replaceFile(genesis, JSON.stringify(devGenesis(Math.floor(Date.now() / 1_000)), null, 2))
  }

  // Create a secret even though the cluster is local, because every user of this machine can reach its ports.
  const secret = join(dir, SECRET_FILE)
  if (!existsSync(secret)) replaceFile(secret, `${randomBytes(32).toString('hex')}\n`, 0o600)
  return dir
}

/**
 * Returns the cluster ID from the directory's feed, or a new ID if there is no feed or it is empty.
 *
 * @throws Fault feed/*, codec/*
 */
export async function resolveClusterId(dir: string, log: Logger): Promise<string> {
  const path = join(dir, 'feed')
  const newId = `dev-${randomBytes(4).toString('hex')}`
  if (!existsSync(path)) return newId

  await using scope = openScope('read the cluster ID')
  scope.defer(lockDirectory(path, { code: 'feed/locked', what: 'feed' }))
  const disk = createDisk(path, floorOf('metadata'))
  const feed = await openSegmentedLog(
    { segmentBytesMax: Infinity },
    { disk, checksum, log, clock: createClock(), random: createRandom() },
  )
  scope.defer(() => feed.close())

  const [first] = await feed.read(feed.bounds().first, { maxBytes: 1 })
  return first === undefined ? newId : decodeRecord(first.bytes).cluster
}

/**
 * Deletes the control store, because it identifies its members and the gateways by their ports, which change
 * with each start.
 */
export function resetControlStore(dir: string): void {
  for (const path of globSync('dev[1-9]/{control,control-cache}', { cwd: dir }))
    rmSync(join(dir, path), { recursive: true })
}

/**
 * Creates and locks the data directory. Without `path`, creates a temporary one that is removed after
 * shutdown.
 */
function openDataDirectory(path: string | undefined, scope: Scope): string {
  if (path === undefined) {
    const dir = mkdtempSync(join(tmpdir(), 'drover-dev-'))
    scope.defer(() => rmSync(dir, { recursive: true, force: true }))
    return dir
  }

  const dir = resolve(path)
  try {
    makeDirectory(dir)
    scope.defer(lockDirectory(dir, { code: 'dev/locked', what: 'dev cluster' }))
  } catch (cause) {
    if (cause instanceof Fault) throw cause
    throw new Fault(
      'dev/datadir',
      `cannot write to data directory ${dir}: ${messageOf(cause)}`,
      {},
      { cause },
    )
  }
  return dir
}

/**
 * Waits until the child processes of a killed `drover dev` have exited. They stop by themselves, and hold
 * their locks until then.
 */
async function waitForPreviousCluster(dir: string, signal: AbortSignal): Promise<void> {
  const stores = globSync('{feed,[mr][1-9]*,dev[1-9]*}/**/writer.lock', { cwd: dir })
  const locks = [chainFiles(dir).lock, ...stores.map((lock) => join(dir, lock))]

  const deadlineMs = performance.now() + PREVIOUS_CLUSTER_MS_MAX
  while (locks.some((lock) => lockHolderPid(lock) !== undefined)) {
    if (performance.now() > deadlineMs)
      throw new Fault('dev/locked', `a cluster is running in ${dir}: stop it, or choose another --datadir`)
    await sleep(PROBE_EVERY_MS, undefined, { signal })
  }
}
