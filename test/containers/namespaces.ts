/**
 * Isolates a container runtime from this machine. A trial is the first process of new PID, network, mount, UTS, IPC and
 * cgroup namespaces, so whatever it has started, mounted or configured ends with it.
 */
import { execFile, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { promisify } from 'node:util'
import { KUBERNETES, needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

/** The address of the machine inside the namespaces. */
export const ADDRESS = '10.77.0.1'
/** Puts the unpacked Debian packages where their programs expect each other. */
export const MOUNT_PROGRAMS = `mount -t overlay overlay -o lowerdir=/usr:${KUBERNETES}/debian/usr /usr`

const CONTROLLERS = ['cpu', 'cpuacct', 'cpuset', 'memory', 'devices', 'freezer', 'blkio', 'pids', 'systemd']
const UNSHARE = '--pid --fork --kill-child --mount-proc --net --mount --uts --ipc --cgroup'.split(' ')
/** The kubelet sets these for the whole machine, unless it reads these values. */
const SYSCTLS = {
  'vm/overcommit_memory': 1,
  'vm/panic_on_oom': 0,
  'kernel/panic': 10,
  'kernel/panic_on_oops': 1,
  'kernel/keys/root_maxkeys': 1_000_000,
  'kernel/keys/root_maxbytes': 25_000_000,
}
const TRIAL_MS_MAX = 3_600_000

/** Returns what this machine lacks to run containers, if anything. */
export function missingForContainers(): string | undefined {
  if (spawnSync('unshare', [...UNSHARE, 'true']).status !== 0) return 'creating namespaces needs root'
  const isSeparate = (name: string) => new RegExp(`^\\d+:(name=)?${name}:`, 'm').test(ownCgroups())
  if (!CONTROLLERS.every(isSeparate)) return 'it needs cgroup v1, with a hierarchy for each controller'
  if (spawnSync('dpkg', ['--version']).status !== 0) return 'it needs Debian'
  return needs('kubernetes', 'metrics-server', 'network-tools', 'geth', 'kafka', 'etcd', 's3').skip
}

/** Runs `trial-process.ts` with these arguments in `dir`, and returns whether it has passed. */
export async function runInNamespaces(
  dir: string,
  args: readonly string[],
  stop: AbortSignal,
): Promise<boolean> {
  const cgroups = CONTROLLERS.map(createCgroup)
  const enter = `for dir in ${cgroups.join(' ')}; do echo $$ >$dir/cgroup.procs; done; exec "$@"`
  const trial = [process.execPath, join(import.meta.dirname, 'trial-process.ts'), ...args]
  const init = [join(KUBERNETES, 'debian/usr/bin/catatonit'), '--', ...trial]
  const words = ['-ec', enter, 'sh', 'setpriv', '--pdeathsig=KILL', 'unshare', ...UNSHARE, ...init]
  // Without this machine's proxy settings and test settings.
  const env = {
    PATH: `${KUBERNETES}/bin:${process.env['PATH']}:/usr/sbin`,
    HOME: dir,
    DROVER_TEST_TIMEOUT_SCALE: process.env['DROVER_TEST_TIMEOUT_SCALE'],
  }
  const child = spawn('sh', words, {
    cwd: dir,
    env,
    stdio: 'inherit',
    timeout: TRIAL_MS_MAX,
    killSignal: 'SIGKILL',
  })
  stop.addEventListener('abort', () => child.kill('SIGKILL'))
  const [code] = await once(child, 'exit')
  for (const cgroup of cgroups)
    await waitFor(`the end of all processes in ${cgroup}`, 120_000, async () => {
      if (existsSync(cgroup)) await sh(`find ${cgroup} -depth -type d -exec rmdir {} +`)
      return true
    })
  return code === 0
}

/** Gives the new namespaces their files and their network. Call it in the trial's process, before anything else. */
export async function prepareNamespaces(): Promise<void> {
  const cgroups = CONTROLLERS.map(
    (name) => `mkdir /sys/fs/cgroup/${name}
      mount -t cgroup -o ${name.replace('systemd', 'none,name=systemd')} cgroup /sys/fs/cgroup/${name}`,
  )
  const sysctls = Object.entries(SYSCTLS).map(
    ([name, value]) =>
      `echo ${value} >/run/${basename(name)}; mount --bind /run/${basename(name)} /proc/sys/${name}`,
  )
  await sh(`hostname node1
    mkdir -p var/lib var/log etc/upper etc/work
    ${MOUNT_PROGRAMS}
    mount -t overlay overlay -o lowerdir=/etc,upperdir=$PWD/etc/upper,workdir=$PWD/etc/work /etc
    mount -t sysfs sysfs /sys; mount -t tmpfs tmpfs /sys/fs/cgroup; mount -t tmpfs tmpfs /run; mkdir /run/cni
    mount --bind var/lib /var/lib; mount --bind var/log /var/log
    ${[...cgroups, ...sysctls].join('\n')}
    mount --make-rshared /
    # Packets for a pod that is gone vanish, as they do when its node is gone.
    ip link set lo up; ip link add eth0 type veth peer name void; ip link set void up; ip link set eth0 up arp off
    ip address add ${ADDRESS}/24 dev eth0; ip route add default via 10.77.0.254
    echo 1 >/proc/sys/net/ipv4/ip_forward`)
  writeFileSync('/etc/containerd.toml', CONTAINERD_CONFIG)
  startDaemon('containerd', '--config=/etc/containerd.toml')
}

const CONTAINERD_CONFIG = `version = 2
[plugins."io.containerd.internal.v1.opt"]
  path = "/var/lib/containerd-opt"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  restrict_oom_score_adj = true # needed without CAP_SYS_RESOURCE
  disable_apparmor = true
  disable_hugetlb_controller = true
  cni = { bin_dir = "/usr/lib/cni", conf_dir = "/run/cni" }
`

/** Runs a shell script, and returns its output. @throws with that output if it fails */
export async function sh(script: string): Promise<string> {
  try {
    return (await promisify(execFile)('bash', ['-ec', script], { maxBuffer: 2 ** 24 })).stdout.trim()
  } catch (error) {
    const { stdout, stderr } = error as { stdout: string; stderr: string }
    throw new Error(`${script}\n${stdout}${stderr}`)
  }
}

/** Starts a program that runs until the trial ends, with its output in `logs`. */
export function startDaemon(program: string, ...args: readonly string[]) {
  const log = openSync(`logs/${basename(program)}.log`, 'a')
  return spawn(program, args, { stdio: ['ignore', log, log] })
}

function ownCgroups(): string {
  return readFileSync('/proc/self/cgroup', 'utf8')
}

/** Creates a child of this process's cgroup, so that its limits still apply. */
function createCgroup(name: string): string {
  const own = new RegExp(`^\\d+:(?:name=)?${name}:(.*)`, 'm').exec(ownCgroups())?.[1] ?? ''
  const parent = join('/sys/fs/cgroup', name, own)
  const dir = join(parent, `drover-${process.pid}`)
  mkdirSync(dir)
  if (name === 'cpuset')
    for (const file of ['cpuset.cpus', 'cpuset.mems'])
      writeFileSync(join(dir, file), readFileSync(join(parent, file)))
  // All its processes together would otherwise weigh as much as one thread.
  if (name === 'cpu') writeFileSync(join(dir, 'cpu.shares'), '4096')
  return dir
}
