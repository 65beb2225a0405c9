/**
 * Test fixture: a feed host and a master attached to a running geth, as separate processes, and replicas that
 * a test adds one by one.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { freePort } from '#test/support/free-port.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { waitFor } from '#test/support/wait.ts'

export const TRIM_SECRET = 'the secret for trimming'
export const SYNC_PROGRESS_METRIC = 'drover_replica_state_sync_progress_ratio'

export interface PoolMember {
  readonly process: DroverProcess
  readonly url: string
  readonly link: string
  readonly dataPath: string
  /** Returns the value of a metric, or NaN if the member does not export it yet. */
  metric(name: string): Promise<number>
}

export interface Pool {
  readonly feed: string
  readonly feedHost: DroverProcess
  readonly master: PoolMember
  /** Returns the link address of a member, even before it is started. */
  linkOf(id: string): string
  /** Starts another master, or the first one again with other options. They must include `--client`. */
  addMaster(id: string, ...options: readonly string[]): Promise<PoolMember>
  replica(id: string, ...options: readonly string[]): Promise<PoolMember>
  gateway(replicas: readonly string[]): Promise<PoolMember>
  /** Returns the tails of all logs, for failure messages. */
  logs(): string
  stop(): Promise<void>
}

/**
 * Starts the feed host and the master.
 *
 * @param masterOptions extra options for the master. It keeps no local store unless they set `--local-proving`.
 * @param discovery with `gossip`, replicas and the gateway get only the address of one member
 */
export async function startPool(
  socket: string,
  masterOptions: (linkOf: Pool['linkOf']) => readonly string[] = () => [],
  discovery: 'options' | 'gossip' = 'options',
): Promise<Pool> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-pool-'))
  const linkOf = (id: string): string => `unix:${join(dir, `${id}.link`)}`
  const feed = linkOf('feed')
  const finding = (...options: string[]): string[] => (discovery === 'gossip' ? ['--join', feed] : options)
  const processes: DroverProcess[] = []
  const start = async (...words: readonly string[]): Promise<DroverProcess> => {
    const process = new DroverProcess(...words)
    processes.push(process)
    await process.start()
    return process
  }
  const member = async (role: string, id: string, options: readonly string[]): Promise<PoolMember> => {
    const port = await freePort()
    const link = linkOf(id)
    const dataPath = join(dir, id)
    const memberArgs = role === 'gateway' ? [] : ['--id', id, '--datadir', dataPath, '--listen', link]
    const url = `http://127.0.0.1:${port}`
    const metric = async (name: string): Promise<number> =>
      Number(new RegExp(`^${name} (\\S+)$`, 'm').exec(await (await fetch(`${url}/metrics`)).text())?.[1])
    return {
      url,
      link,
      dataPath,
      metric,
      process: await start(role, '--port', `${port}`, ...memberArgs, ...options),
    }
  }
  const stop = async (): Promise<void> => {
    await Promise.all(processes.map((process) => process.kill('SIGKILL')))
    rmSync(dir, { recursive: true, force: true })
  }
  try {
    const trimmed = ['--trim-secret', TRIM_SECRET]
    const feedHost = await start(
      'feed',
      'serve',
      '--datadir',
      join(dir, 'feed'),
      '--listen',
      feed,
      ...trimmed,
    )
    const addMaster: Pool['addMaster'] = (id, ...options) => {
      return member('master', id, ['--feed', feed, ...finding(), ...options])
    }
    const extra = masterOptions(linkOf)
    const local = extra.includes('--local-proving') ? [] : ['--local-proving', 'off']
    const master = await addMaster(
      'm1',
      '--client',
      socket.includes('://') ? socket : `ipc:${socket}`,
      ...local,
      ...extra,
    )
    const common = [...finding('--feed', feed, '--masters', master.link), '--rpc-threads', '1']
    return {
      feed,
      feedHost,
      master,
      linkOf,
      stop,
      addMaster,
      replica: (id, ...options) => member('replica', id, [...common, ...options]),
      gateway: (replicas) =>
        member(
          'gateway',
          'gateway',
          finding('--masters', master.link, '--replicas', replicas.map(linkOf).join(',')),
        ),
      logs: () => processes.map(({ args, log }) => `${args[0]}:\n${log.slice(-3_000)}`).join('\n'),
    }
  } catch (error) {
    await stop()
    throw error
  }
}

export async function untilStateSynced(replica: PoolMember): Promise<void> {
  await waitFor(
    'state sync to complete',
    300_000,
    async () => (await replica.metric(SYNC_PROGRESS_METRIC)) === 1 || undefined,
  )
}
