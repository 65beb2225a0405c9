/**
 * A simulated host: network, mount and UTS namespaces that a small shell process keeps alive, like the pause
 * container of a pod. Hosts share the machine's files and process IDs.
 *
 * The namespaces are anonymous, so they cannot collide with those of another test. When the test's process ends,
 * even by SIGKILL, the shell reads the end of its input and kills every process of the host. The kernel then removes
 * the namespaces and their devices.
 */
import { type ChildProcess, type ChildProcessByStdio, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, mkdirSync, openSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Readable, Writable } from 'node:stream'
import { text } from 'node:stream/consumers'

/** Each line of input kills the host's processes, except the listed ones. Zombies have no namespace. */
const PAUSE = `
sweep() {
  found=1
  while [ -n "$found" ]; do
    found=
    for proc in /proc/[0-9]*; do
      case " $$ $1 " in *" \${proc#/proc/} "*) continue ;; esac
      [ "$proc/ns/net" -ef /proc/$$/ns/net ] && kill -KILL "\${proc#/proc/}" 2>/dev/null && found=1
    done
  done
}
set -e
echo "$1" >/proc/sys/kernel/hostname
mount --bind "$2/hosts" /etc/hosts
[ ! -e /etc/resolv.conf ] || mount --bind /dev/null /etc/resolv.conf
ip link set lo up
set +e
trap '' PIPE
echo
while read -r spared; do sweep "$spared"; echo; done
sweep
rm -rf "$2"
rmdir "\${2%/*}" 2>/dev/null`

export interface RunOptions {
  readonly env?: Readonly<Record<string, string>>
  /** The working directory. Default: the host's directory. */
  readonly cwd?: string
}

export interface RunResult {
  readonly code: number | null
  readonly stdout: string
  readonly stderr: string
}

type Pause = ChildProcessByStdio<Writable, Readable, null>

export class Host {
  readonly name: string
  /** A directory for the host's data. It is removed with the host. */
  readonly dir: string
  /** The address at which the other hosts and the test reach it. The network sets it. */
  address = ''
  readonly #pause: Pause

  private constructor(name: string, dir: string, pause: Pause) {
    this.name = name
    this.dir = dir
    this.#pause = pause
  }

  /** Creates a host that has only a loopback device. Its directory is created in `parent`. */
  static async create(name: string, parent: string): Promise<Host> {
    const dir = join(parent, name)
    mkdirSync(join(dir, 'tmp'), { recursive: true })
    writeFileSync(join(dir, 'hosts'), '')
    // A session of its own, so that a signal to the test's process group leaves it alive to clean up.
    const pause = spawn('unshare', ['--net', '--mount', '--uts', 'sh', '-c', PAUSE, 'pause', name, dir], {
      stdio: ['pipe', 'pipe', 'ignore'],
      detached: true,
    })
    await Promise.race([once(pause.stdout, 'data'), once(pause, 'exit')])
    if (pause.exitCode !== null) throw new Error(`cannot create the namespaces of ${name}`)
    return new Host(name, dir, pause)
  }

  /** The process that holds the namespaces: `nsenter -t PID -n -m -u` enters the host. */
  get pid(): number {
    return this.#pause.pid as number
  }

  /** Returns a command line that runs `words` on this host. The process keeps its ID, so signals reach it. */
  command(words: readonly string[], { env = {}, cwd = this.dir }: RunOptions = {}): [string, ...string[]] {
    // No host reaches this machine's proxy.
    const unset = Object.keys(process.env).flatMap((name) => (/_proxy$/i.test(name) ? ['-u', name] : []))
    const set = Object.entries({ TMPDIR: join(this.dir, 'tmp'), ...env }).map((pair) => pair.join('='))
    // Linux may share the CPU equally between sessions. Each of Drover's processes has its own, and would starve the rest.
    return [
      'setsid',
      'nsenter',
      '-t',
      String(this.pid),
      '-n',
      '-m',
      '-u',
      'env',
      '-C',
      cwd,
      ...unset,
      ...set,
      ...words,
    ]
  }

  /** Starts a process that appends its output to the file `log`. */
  spawn(words: readonly string[], options: RunOptions & { readonly log: string }): ChildProcess {
    const [program, ...args] = this.command(words, options)
    const log = openSync(options.log, 'a')
    const child = spawn(program, args, { stdio: ['ignore', log, log] })
    closeSync(log)
    return child
  }

  /** Runs a command to completion, or kills it after `timeoutMs`. */
  async run(
    words: readonly string[],
    options: RunOptions & { readonly input?: string; readonly timeoutMs?: number } = {},
  ): Promise<RunResult> {
    const [program, ...args] = this.command(words, options)
    const child = spawn(program, args, { timeout: options.timeoutMs ?? 120_000, killSignal: 'SIGKILL' })
    child.stdin.on('error', () => {}).end(options.input) // a command need not read its input
    const [stdout, stderr] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'exit')])
    return { code: child.exitCode, stdout, stderr }
  }

  /**
   * Runs a shell script.
   *
   * @throws at the first command that fails
   */
  async shell(script: string): Promise<string> {
    const { code, stdout, stderr } = await this.run(['sh', '-ec', script])
    if (code !== 0) throw new Error(`on ${this.name}: ${stderr.trim()}\n${script}`)
    return stdout
  }

  /** Kills every process of the host with SIGKILL, except those with the given IDs. */
  async kill(spared: readonly number[] = []): Promise<void> {
    this.#pause.stdin.write(`${spared.join(' ')}\n`)
    await once(this.#pause.stdout, 'data')
  }

  async remove(): Promise<void> {
    if (this.#pause.exitCode !== null || this.#pause.signalCode !== null) return
    this.#pause.stdin.end()
    await once(this.#pause, 'exit')
  }
}
