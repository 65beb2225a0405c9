/** Runs Drover as a user has installed it, without the clone's packages. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { delimiter } from 'node:path'
import { freePort } from './free-port.ts'
import { result } from './json-rpc.ts'
import { waitFor } from './wait.ts'

/** The environment without what `npm run` has added, so with the machine's own Node. */
export const machineEnv = {
  ...Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !/^npm_(?!config_registry)/.test(name)),
  ),
  PATH: (process.env['PATH'] ?? '')
    .split(delimiter)
    .filter((folder) => !folder.includes('node_modules'))
    .join(delimiter),
}

export interface Installation {
  /** The words that stand for `drover`. */
  readonly drover: readonly string[]
  readonly cwd: string
  readonly env: NodeJS.ProcessEnv
  readonly waitMs: number
}

/** Starts `drover dev`, and resolves when the cluster has served three blocks. */
export async function startDev({ drover, cwd, env, waitMs }: Installation, ...more: readonly string[]) {
  const port = await freePort()
  const pagePort = await freePort()
  const [command, ...words] = [...drover, 'dev', '--replicas=1', `--port=${port}`]
  const child = spawn(command, [...words, `--dashboard-port=${pagePort}`, ...more], {
    cwd,
    env,
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  // Every process of the cluster holds the pipes, so they close when all have exited.
  const closed = once(child, 'close')
  const stop = async (): Promise<void> => {
    child.kill('SIGTERM')
    await closed
  }
  let output = ''
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (bytes: Buffer) => (output += bytes.toString()))
  const gateway = `http://127.0.0.1:${port}`
  try {
    await waitFor('the cluster', waitMs, () => output.includes('is running') || (child.exitCode ?? undefined))
    if (child.exitCode !== null) throw new Error(`exit code ${child.exitCode}`)
    await waitFor(
      'blocks',
      waitMs,
      async () => Number(await result(gateway, 'eth_blockNumber')) > 2 || undefined,
    )
  } catch (cause) {
    await stop()
    throw new Error(`drover dev did not start:\n${output}`, { cause })
  }
  return { gateway, page: `http://127.0.0.1:${pagePort}`, output: () => output, [Symbol.asyncDispose]: stop }
}
