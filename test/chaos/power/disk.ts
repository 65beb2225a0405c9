/**
 * A disk that can lose power: an ext4 image on a loop device. A cut shuts the file system down without a flush
 * (`EXT4_IOC_SHUTDOWN`), so whatever was only in the page cache is lost, which SIGKILL alone never achieves.
 *
 * To cut a machine's power, kill its processes and call `cut`. To boot it, call `mount`, and give it a new boot ID.
 */
import { execFile, spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, rmSync } from 'node:fs'
import { promisify } from 'node:util'

export interface DiskOptions {
  /** The image file. It is sparse, and is removed with the disk. */
  readonly image: string
  /** The mount point, which is created if necessary. */
  readonly dir: string
  /** Default: 8. */
  readonly gigabytes?: number
  /** A process in whose mount namespace the disk is mounted. Default: the test's own. */
  readonly namespaceOf?: number
}

/** The kernel writes dirty pages back in no particular order, so a cut may keep any subset of them. */
export interface WriteBack {
  readonly seed: number
  /** The share of each file's pages that reach the disk, from 0 to 1. */
  readonly share: number
}

/**
 * Without `noauto_da_alloc`, ext4 flushes a file that is renamed over another, which hides a missing fsync. Barriers
 * would only sync the image, whose own machine keeps its power.
 */
const MOUNT_OPTIONS = 'noauto_da_alloc,nobarrier,noinit_itable'
/** The flags of the shutdown. Neither writes file data. */
const SHUTDOWN = { commitJournal: 1, dropJournal: 2 }
const SYNC_FILE_RANGE = process.arch === 'arm64' ? 84 : 277

// Node has neither ioctl nor sync_file_range.
const SHUT_DOWN = `
open(my $dir, '<', $ARGV[0]) or die "open: $!";
ioctl($dir, 0x8004587D, my $flags = pack('L', $ARGV[1])) or die "EXT4_IOC_SHUTDOWN: $!";`
const WRITE_BACK = `
my ($dir, $seed, $share) = @ARGV;
srand($seed);
open(my $paths, '-|', 'find', $dir, '-type', 'f') or die "find: $!";
for my $path (sort <$paths>) {
  chomp $path;
  open(my $file, '<', $path) or die "$path: $!";
  # 3 is SEEK_DATA, which skips holes, and 7 writes the range and waits for it.
  for (my $at = 0; $at = sysseek($file, $at, 3); $at += 4096) {
    next if rand() >= $share;
    syscall(${SYNC_FILE_RANGE}, fileno($file), $at + 0, 4096, 7) == 0 or die "sync_file_range: $!";
  }
}`

/** Returns what this machine lacks for a `Disk`, or undefined. */
export function missingForDisk(): string | undefined {
  if (process.getuid?.() !== 0 || !existsSync('/dev/loop-control')) return 'loop devices need Linux and root'
  const absent = ['mkfs.ext4', 'losetup', 'nsenter', 'perl'].filter(
    (program) => spawnSync('sh', ['-c', `command -v ${program}`]).status !== 0,
  )
  return absent.length === 0 ? undefined : `${absent.join(', ')} not installed`
}

export class Disk {
  readonly dir: string
  readonly #image: string
  readonly #pid: number
  #isMounted = false

  private constructor({ dir, image, namespaceOf = process.pid }: DiskOptions) {
    this.dir = dir
    this.#image = image
    this.#pid = namespaceOf
  }

  /** Formats and mounts an empty disk. */
  static async create(options: DiskOptions): Promise<Disk> {
    const { dir, image, gigabytes = 8 } = options
    const disk = new Disk(options)
    mkdirSync(dir, { recursive: true })
    await disk.#run('mkfs.ext4', '-qF', '-b', '4096', '-E', 'lazy_journal_init', image, `${gigabytes}G`)
    await disk.mount()
    return disk
  }

  /** The path at which the test's own process finds the files, in whichever namespace they are mounted. */
  get outsideDir(): string {
    return `/proc/${this.#pid}/root${this.dir}`
  }

  /** Mounts the disk after a cut, which replays its journal. */
  async mount(): Promise<void> {
    // `mount -o loop` would reuse the previous device, and its dead file system, if another namespace still holds them.
    const device = await this.#run('losetup', '--find', '--show', this.#image)
    try {
      await this.#run('mount', '-t', 'ext4', '-o', MOUNT_OPTIONS, device, this.dir)
      this.#isMounted = true
    } finally {
      await this.#run('losetup', '--detach', device) // takes effect when the disk is unmounted
    }
  }

  /** Makes everything durable that has been written so far. */
  async sync(): Promise<void> {
    await this.#run('sync', '--file-system', this.dir)
  }

  /**
   * Drops all writes that have not reached the disk, and unmounts it. With `writeBack`, some of the dirty pages and all
   * changes to directories reach it first.
   */
  async cut(writeBack?: WriteBack): Promise<void> {
    if (writeBack !== undefined)
      await this.#run('perl', '-e', WRITE_BACK, this.dir, String(writeBack.seed), String(writeBack.share))
    const flags = writeBack === undefined ? SHUTDOWN.dropJournal : SHUTDOWN.commitJournal
    await this.#run('perl', '-e', SHUT_DOWN, this.dir, String(flags))
    await this.#run('umount', '--lazy', this.dir) // a killed process may not have closed its files yet
    this.#isMounted = false
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#isMounted) await this.cut()
    rmSync(this.#image, { force: true })
  }

  async #run(...words: readonly string[]): Promise<string> {
    const { stdout } = await promisify(execFile)('nsenter', ['-t', String(this.#pid), '-m', ...words])
    return stdout.trim()
  }
}
