/**
 * Identifies the current boot and mount. If either has changed, a file system may have lost writes that were
 * not synced.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync, realpathSync, statSync } from 'node:fs'
import { basename } from 'node:path'

const BOOT_ID = '/proc/sys/kernel/random/boot_id'

/** Returns the ID of this boot, or undefined if the system has none. */
export function bootId(): string | undefined {
  if (process.platform === 'darwin')
    return execFileSync('/usr/sbin/sysctl', ['-n', 'kern.bootsessionuuid'], { encoding: 'utf8' })
  return existsSync(BOOT_ID) ? readFileSync(BOOT_ID, 'utf8').trim() : undefined
}

/**
 * Describes the current mount of a file system. The text changes with each boot. For ext4 and XFS it also changes when
 * a volume is mounted again, as after it was detached, but not with the bind mounts of containers.
 *
 * @param device `dev` in the result of stat
 */
export function describeMount(device: bigint): string {
  // Split the device number as makedev(3) encodes it, and look up the device's name.
  const major = (device >> 8n) & 0xfffn
  const minor = (device & 0xffn) | ((device >> 12n) & 0xfff00n)
  const link = `/sys/dev/block/${major}:${minor}`
  const name = existsSync(link) ? basename(realpathSync(link)) : undefined

  // The kernel creates this directory at each mount, and never reuses its inode number.
  const directory = name && [`/sys/fs/ext4/${name}`, `/sys/fs/xfs/${name}`].find(existsSync)
  return [bootId(), device, directory && statSync(directory).ino].join()
}
