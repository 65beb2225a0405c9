/**
 * A machine that boots a real systemd: a `systemd-nspawn` container on a simulated host. Its `/var` is on a disk that can lose
 * power, and each boot has a new boot ID. All its mounts are in the host's namespace, and disappear with it.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Host, RunResult } from '#test/chaos/hosts/host.ts'
import { Disk } from '#test/chaos/power/disk.ts'
import { waitFor } from '#test/support/wait.ts'

const BOOT_MS = 60_000
const ROOT_ENVIRONMENT = ['HOME=/root', 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin']

export interface MachineOptions {
  /** The layers of the root file system, the top one first. */
  readonly layers: readonly string[]
  /** Directories of the test, by their mount points in the machine. */
  readonly mounts: Readonly<Record<string, string>>
}

export class Machine {
  readonly host: Host
  readonly #disk: Disk
  readonly #binds: readonly string[]
  readonly #cgroup: string
  #initPid = ''

  private constructor(host: Host, disk: Disk, { mounts }: MachineOptions) {
    this.host = host
    this.#disk = disk
    this.#binds = Object.entries({ '/var': disk.dir, ...mounts }).map(([to, from]) => `--bind=${from}:${to}`)
    this.#cgroup = `/sys/fs/cgroup/drover-${host.pid}`
  }

  /** Creates a machine that is switched off. */
  static async create(host: Host, options: MachineOptions): Promise<Machine> {
    const image = join(host.dir, 'var.img')
    const dir = join(host.dir, 'var')
    const disk = await Disk.create({ image, dir, gigabytes: 32, namespaceOf: host.pid })
    await host.shell(`
      mkdir root upper work
      mount -t overlay -o volatile,lowerdir=${options.layers.join(':')},upperdir=upper,workdir=work overlay root
      tar -C root/var --exclude=apt --exclude=dpkg -c . | tar -C var -x
      cp hosts root/etc/hosts
      echo ${host.name} >root/etc/hostname
      : >root/etc/resolv.conf
      mount -t tmpfs tmpfs /run
      umount --lazy /sys/fs/cgroup
      mount -t cgroup2 cgroup2 /sys/fs/cgroup`)
    await disk.sync()
    return new Machine(host, disk, options)
  }

  /** Starts systemd, and waits until it has started the enabled units. */
  async boot(): Promise<void> {
    const log = join(this.host.dir, 'console.log')
    const script = `
      mkdir ${this.#cgroup}
      echo $$ >${this.#cgroup}/cgroup.procs
      exec systemd-nspawn --boot --register=no --keep-unit --resolv-conf=off --link-journal=no -D root "$@"`
    const { pid } = this.host.spawn(['sh', '-ec', script, 'sh', ...this.#binds], { log })
    await waitFor(`${this.host.name} to boot`, BOOT_MS, async () => {
      this.#initPid = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim()
      if (readFileSync(`/proc/${this.#initPid}/comm`, 'utf8') !== 'systemd\n') return undefined
      return /running|degraded/.exec((await this.run('systemctl is-system-running --wait')).stdout)?.[0]
    }).catch((cause: unknown) => {
      throw new Error(`${this.host.name} did not boot: ${readFileSync(log, 'utf8')}`, { cause })
    })
  }

  /** Runs a script in a root shell, up to the first command that fails. */
  run(script: string): Promise<RunResult> {
    const enter = ['nsenter', '-t', this.#initPid, '--all', 'env', '-i', ...ROOT_ENVIRONMENT]
    return this.host.run([...enter, 'bash', '-ec', script])
  }

  /** Runs a script that must succeed, and returns its output. */
  async shell(script: string): Promise<string> {
    const { code, stdout, stderr } = await this.run(script)
    assert.equal(code, 0, `on ${this.host.name}: ${script}\n${stdout}${stderr}`)
    return stdout.trim()
  }

  /** Ends every process of the host, and drops what they have not synced. The machine can then boot again. */
  async cutPower(): Promise<void> {
    await this.#halt()
    await this.#disk.cut()
    await this.#disk.mount()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#halt()
    await this.#disk[Symbol.asyncDispose]()
    await this.host.shell('umount --lazy root')
  }

  async #halt(): Promise<void> {
    // All at once, so that no process can react to the end of another.
    await this.host.shell(`[ ! -d ${this.#cgroup} ] || echo 1 >${this.#cgroup}/cgroup.kill`)
    await this.host.kill()
    await waitFor('an empty cgroup', BOOT_MS, () =>
      this.host.shell(`[ ! -d ${this.#cgroup} ] || find ${this.#cgroup} -type d -delete`),
    )
    await this.host.shell('mount -t tmpfs tmpfs /run') // nspawn could not clean up
  }
}
