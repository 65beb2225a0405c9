/**
 * Enforces the disk *floor*: the space that Drover leaves free for a node on the same volume
 * (`--min-free-disk`). It also shares the space above the floor between concurrent *copies*, which are bulk
 * writes of the state, such as a state sync or a snapshot.
 *
 * Each copy *claims* the bytes that it has yet to write, and other copies count them as used. It publishes
 * its claim as the name of an abstract Unix socket. Every process in the network namespace can list these
 * sockets, whatever its user and data directory, and the kernel removes a socket when its process dies.
 */
import { randomUUID } from 'node:crypto'
import { existsSync, statfsSync, statSync } from 'node:fs'
import { createServer, type Server } from 'node:net'
import { dirname } from 'node:path'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import { directoryBytes } from '#base/io/node/process/usage.ts'
import type { SpaceClaim } from '#base/io/storage/disk-floor.ts'
import { Fault } from '#base/lib/fault.ts'

/**
 * A claim expires if its copy does not renew it for this long. The copy may be stuck because the process that
 * it reads from is waiting for the claimed space.
 */
const CLAIM_TTL_MS = 120_000
/** A claim is published again when its size has changed by this fraction. */
const CLAIM_PRECISION = 0.01

/** Returns the bytes that unprivileged users can still write to the volume of `path`, which need not exist yet. */
export function freeDiskBytes(path: string): number {
  const { bavail, bsize } = statfsSync(nearestExisting(path))
  return bavail * bsize
}

/** Returns `path` or, if it does not exist, its nearest ancestor that does. */
export function nearestExisting(path: string): string {
  return existsSync(path) || dirname(path) === path ? path : nearestExisting(dirname(path))
}

/** Returns by how much a directory, which need not exist yet, must grow to hold `totalBytes`. */
export async function bytesToReach(path: string, totalBytes: number): Promise<number> {
  if (totalBytes === 0) return 0
  return Math.max(0, totalBytes - (await directoryBytes(path)))
}

/**
 * Returns a message if writing `bytes` to `path` would leave less than `floorBytes` free, and otherwise
 * undefined.
 */
export function findShortage(path: string, floorBytes: number, bytes = 0): string | undefined {
  const free = freeDiskBytes(path)
  if (free >= floorBytes + bytes) return undefined
  return `the disk of ${path} has ${Math.floor(free / 2 ** 20)} MiB free, but ${Math.ceil((floorBytes + bytes) / 2 ** 20)} MiB are needed: free some space, or lower --min-free-disk`
}

/** Checks that `bytes` can be written to `path` above the floor. @throws Fault store/disk-low */
export function requireFreeSpace(path: string, floorBytes: number, bytes = 0): void {
  const shortage = findShortage(path, floorBytes, bytes)
  if (shortage !== undefined) throw new Fault('store/disk-low', shortage, { path })
}

/** Returns the bytes that running copies have yet to write to the volume of `path`. Returns 0 except on Linux. */
export function claimedBytes(path: string): number {
  const sockets = tryReadText('/proc/self/net/unix') ?? ''
  // Remove duplicates, because the kernel also lists each connection to a socket under the socket's name.
  const claims = new Set(sockets.match(new RegExp(`(?<=@${claimPrefix(path)})\\d+/\\S+`, 'g')))
  return [...claims].reduce((sum, claim) => sum + Number.parseInt(claim), 0)
}

/**
 * Creates the claim of a copy that writes to `path`. The claim reserves no space until `hold` is called.
 *
 * @param reusableBytes returns how much the copy can write without growing its files
 */
export function createSpaceClaim(
  path: string,
  floorBytes: number,
  reusableBytes?: () => number | undefined,
): SpaceClaim {
  let held: { readonly bytes: number; readonly socket: Server; readonly expiry: NodeJS.Timeout } | undefined

  const release = (): void => {
    held?.socket.close()
    clearTimeout(held?.expiry)
    held = undefined
  }

  /**
   * Throws unless `bytes` and all other claims fit above the floor. Once this claim is published, later
   * copies make room for it, so it only checks that the floor itself is free.
   */
  const check = (bytes: number): void =>
    requireFreeSpace(path, floorBytes, held || bytes <= 0 ? 0 : bytes + claimedBytes(path))

  /** Returns by how much the copy's files grow if it writes `bytes`. The result may be negative. */
  const growthBy = (bytes: number): number => bytes && bytes - (reusableBytes?.() ?? 0)

  return {
    check: (bytes) => check(growthBy(bytes)),
    hold(leftBytes) {
      const bytes = growthBy(leftBytes)
      if (bytes <= 0) return release()
      check(bytes)

      // Only renew the published claim if its size has hardly changed.
      if (held && Math.abs(held.bytes - bytes) < CLAIM_PRECISION * bytes) {
        held.expiry.refresh()
        return
      }

      // Publish the new size before releasing the old one, so that the space stays claimed throughout.
      const isNew = held === undefined
      const socket = createServer((peer) => peer.destroy()).unref()
      socket.on('error', () => {}) // without abstract sockets, each copy counts only itself
      socket.listen(`\0${claimPrefix(path)}${Math.ceil(bytes)}/${randomUUID()}`)
      release()
      held = { bytes, socket, expiry: setTimeout(release, CLAIM_TTL_MS).unref() }

      // Check a new claim again now that it is visible, because another copy may have passed its check at the same time.
      const shortage = isNew ? findShortage(path, floorBytes, claimedBytes(path)) : undefined
      if (shortage === undefined) return
      release()
      throw new Fault('store/disk-low', shortage, { path })
    },
  }
}

/** Returns the prefix of the socket names of all claims on the volume of `path`. */
function claimPrefix(path: string): string {
  return `drover-disk-claim/${statSync(nearestExisting(path)).dev}/`
}
