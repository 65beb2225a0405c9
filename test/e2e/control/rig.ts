/**
 * Test fixture: a control store of real processes on loopback, either Drover's members or etcd with the same
 * timeouts.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { openControl } from '#service/control/open.ts'
import { silent } from '#base/io/logger.ts'
import { freePort } from '#test/support/free-port.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { ETCD } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

export const ENGINES = ['drover', 'etcd'] as const
export type Engine = (typeof ENGINES)[number]
const TIMEOUT_MS = 60_000
const TOKEN = 'the-token-of-this-test'
/** The header with which a POST to a member's HTTP port is accepted. */
export const AUTHORIZATION = `Bearer ${TOKEN}`

export interface RigMember {
  readonly process: DroverProcess | EtcdProcess
  /** The address that its peers connect to. */
  readonly address: string
  readonly port: number
  readonly dir: string
}

export type ControlRig = Awaited<ReturnType<typeof startControlRig>>

interface RigOptions {
  readonly count?: number
  readonly flags?: readonly string[]
  /** The `cgroup.procs` file of each of Drover's members. */
  readonly groups?: readonly string[]
}

export async function startControlRig(
  engine: Engine,
  { count = 3, flags = [], groups = [] }: RigOptions = {},
) {
  const dir = mkdtempSync(join(tmpdir(), 'drover-control-'))
  const tokenPath = join(dir, 'token')
  writeFileSync(tokenPath, TOKEN)
  const endpoints: Omit<RigMember, 'process'>[] = []
  for (let id = 1; id <= count; id++)
    endpoints.push({
      address: `127.0.0.1:${await freePort()}`,
      port: await freePort(),
      dir: join(dir, `${id}`),
    })
  const members = endpoints.map((endpoint, i): RigMember => {
    const words = [...argsOf(engine, endpoints, i), ...flags]
    if (engine === 'etcd') return { ...endpoint, process: new EtcdProcess(words) }
    const process = new DroverProcess('control', 'serve', ...words).withEnv({
      DROVER_CONTROL_TOKEN_FILE: tokenPath,
    })
    return { ...endpoint, process: groups[i] === undefined ? process : process.inCgroup(groups[i]) }
  })
  const control =
    engine === 'etcd'
      ? `etcd://${members.map(({ port }) => `127.0.0.1:${port}`).join()}`
      : members.map(({ address }) => address).join()
  const rig = {
    engine,
    dir,
    members,
    /** Flags that point a command at this store. */
    flags: ['--control', control, '--control-cache-dir', dir],
    client: (controlTimeoutMs = scaled(TIMEOUT_MS)) =>
      openControl({ control, controlTimeoutMs, controlCachePath: dir }, silent),
    /** Waits until all members agree on a leader, and returns it. */
    leader: () =>
      waitFor('a leader', TIMEOUT_MS, async () => {
        const views = await Promise.all(members.map(({ port }, i) => viewOf(engine, port, i + 1)))
        return members[views.findIndex(({ id }) => views.every(({ leader }) => leader === id))]
      }),
    async [Symbol.asyncDispose]() {
      await Promise.all(members.map(({ process }) => process.kill('SIGKILL')))
      rmSync(dir, { recursive: true, force: true })
    },
  }
  try {
    await Promise.all(members.map(({ process }) => process.start()))
    await rig.leader()
    return rig
  } catch (error) {
    await rig[Symbol.asyncDispose]()
    throw error
  }
}

export async function postJson(
  port: number,
  path: string,
  body: unknown,
): Promise<[status: number, Record<string, unknown>]> {
  const response = await fetch(`http://127.0.0.1:${port}${path}`, {
    method: 'POST',
    // etcd 3.4 rejects a token that it does not know, even with authentication off.
    headers: path.startsWith('/v3/') ? {} : { authorization: AUTHORIZATION },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(scaled(TIMEOUT_MS)),
  })
  return [response.status, (await response.json()) as Record<string, unknown>]
}

async function viewOf(engine: Engine, port: number, id: number): Promise<{ id: unknown; leader: unknown }> {
  const [, { leader, header }] = await postJson(
    port,
    engine === 'etcd' ? '/v3/maintenance/status' : '/members',
    {},
  )
  return { id: engine === 'etcd' ? (header as { member_id: string }).member_id : id, leader }
}

function argsOf(engine: Engine, endpoints: readonly Omit<RigMember, 'process'>[], i: number): string[] {
  const { address, port, dir } = endpoints[i] as RigMember
  const all = (scheme: string): string =>
    endpoints.map((endpoint, n) => `${n + 1}=${scheme}${endpoint.address}`).join()
  const peer = `http://${address}`
  const client = `http://127.0.0.1:${port}`
  const flags = {
    drover: {
      'control-id': i + 1,
      'control-datadir': dir,
      'control-initial-cluster': all(''),
      'control-port': port,
    },
    etcd: {
      name: i + 1,
      'data-dir': dir,
      'initial-cluster': all('http://'),
      'log-level': 'error',
      'listen-peer-urls': peer,
      'initial-advertise-peer-urls': peer,
      'listen-client-urls': client,
      'advertise-client-urls': client,
      'election-timeout': 500,
      'heartbeat-interval': 50,
    },
  }
  return Object.entries(flags[engine]).map(([flag, value]) => `--${flag}=${value}`)
}

export class EtcdProcess {
  readonly #args: readonly string[]
  #child: ChildProcess | undefined

  constructor(words: readonly string[]) {
    this.#args = words
    process.once('exit', () => this.#child?.kill('SIGKILL'))
  }

  get pid(): number | undefined {
    return this.#child?.pid
  }
  get isRunning(): boolean {
    return this.#child?.exitCode === null && this.#child.signalCode === null
  }
  async start(): Promise<void> {
    this.#child = spawn(ETCD, this.#args, { stdio: 'ignore' })
    await once(this.#child, 'spawn')
  }
  signal(signal: NodeJS.Signals): void {
    this.#child?.kill(signal)
  }
  async kill(signal: NodeJS.Signals): Promise<void> {
    if (this.isRunning && this.#child?.kill(signal)) await once(this.#child, 'exit')
  }
}
