/**
 * Runs `drover dev` attached to a node, as an operator would: one command with the path of a
 * socket. The command supervises the roles, so a killed one is restarted.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { readClusterFile } from '#service/cluster-file/cluster-file.ts'
import { ROLES } from '#service/cluster-file/layout.ts'
import { freePort } from './free-port.ts'
import { childrenOf, DroverProcess } from './drover-process.ts'
import { waitFor } from './wait.ts'

const RESTART_MS = 60_000

export interface AttachedCluster {
  readonly url: string
  readonly dashboardUrl: string
  readonly dir: string
  readonly process: DroverProcess
  /** Time from the start of the command until `isRight` first returned true. */
  readonly firstResponseMs: number
  /** The argument with which another process joins the cluster. */
  readonly secretArg: string
  /** Returns the internal addresses of a role's processes, separated by commas. */
  addressesOf(role: 'feed' | 'master' | 'replica'): string
  /** Returns the HTTP port of the first master. */
  masterPort(): number
  /** Kills the process of a role (`m1`, `r2`) with SIGKILL, and waits until it has been restarted. */
  kill(id: string): Promise<void>
  stop(): Promise<void>
}

/**
 * Starts the cluster, and waits for its first correct response.
 *
 * @param options.isRight probes the gateway for a correct response. It may throw while nothing responds.
 * @param options.more extra options for `drover dev`
 * @param options.env extra variables, which its roles inherit
 */
export async function startAttached(options: {
  readonly client: string
  readonly more?: readonly string[]
  readonly env?: NodeJS.ProcessEnv
  readonly isRight: (url: string) => Promise<boolean>
  readonly firstResponseMsMax: number
}): Promise<AttachedCluster> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-attached-'))
  const port = await freePort()
  const url = `http://127.0.0.1:${port}`
  const baseArgs = ['--client', options.client, '--datadir', dir, '--port', String(port)]
  const dashboardPort = await freePort()
  const dev = new DroverProcess(
    'dev',
    `--dashboard-port=${dashboardPort}`,
    ...baseArgs,
    ...(options.more ?? []),
  ).withEnv(options.env ?? {})
  const processesOf = (role: string) =>
    readClusterFile(join(dir, 'drover.yaml')).machines.flatMap(
      ({ processes }) => processes.find((one) => one.role === role) ?? [],
    )
  const stop = async (): Promise<void> => {
    await dev.stop()
    rmSync(dir, { recursive: true, force: true })
  }
  const startedMs = performance.now()
  try {
    const ended = dev.start(options.firstResponseMsMax).then(() => new Promise<never>(() => {}))
    await Promise.race([
      ended,
      waitFor('the first correct response', options.firstResponseMsMax, async () =>
        (await options.isRight(url)) ? true : undefined,
      ),
    ])
  } catch (error) {
    const { log } = dev
    await stop()
    throw new Error(`no correct response: ${log.slice(-LOG_CHARACTERS)}`, { cause: error })
  }
  return {
    url,
    dir,
    dashboardUrl: `http://127.0.0.1:${dashboardPort}`,
    stop,
    process: dev,
    firstResponseMs: performance.now() - startedMs,
    secretArg: `--secret-file=${join(dir, 'secret')}`,
    addressesOf: (role) =>
      processesOf(role)
        .flatMap(({ address }) => address ?? [])
        .join(),
    masterPort: () => Number(processesOf('master')[0]?.options['port']?.text),
    async kill(id) {
      const killed = processOf(dev.pid, id)
      if (killed === undefined) throw new Error(`${id} is not running`)
      process.kill(killed, 'SIGKILL')
      await waitFor(`${id} to restart`, RESTART_MS, () => {
        const now = processOf(dev.pid, id)
        return now !== undefined && now !== killed ? true : undefined
      })
    },
  }
}
const LOG_CHARACTERS = 4_000

/** Returns the PID of the member of a dev cluster with this id. `r2` is the replica of the machine `dev2`. */
export function processOf(parent: number | undefined, id: string): number | undefined {
  const role = ROLES.find((one) => one[0] === id[0]) ?? id
  const machine = `dev${Number(id.slice(1)) || 1}`
  return childrenOf(parent).find(({ argv }) => argv.includes(role) && argv.includes(machine))?.pid
}
