/** Runs Drover as a user has installed it, without the clone's packages. */
import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, realpathSync } from 'node:fs'
import { delimiter, dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { ROOT } from '#tools/release/bundle.ts'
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

/** Runs a command, and returns its output. npm takes what it can from its cache. */
export async function runIn(cwd: string, command: string, ...words: readonly string[]): Promise<string> {
  const env = { ...machineEnv, npm_config_prefer_offline: 'true', npm_config_audit: 'false' }
  return (await promisify(execFile)(command, words, { cwd, env })).stdout.trim()
}

/** Commits the checkout's files, as they are now, to a new repository in `dir`. Returns its URL for npm. */
export async function createGitUrl(dir: string): Promise<string> {
  const repository = join(dir, 'drover.git')
  const git = ['-c', 'user.name=test', '-c', 'user.email=test@localhost', '-c', 'core.compression=0']
  git.push(`--git-dir=${repository}`, `--work-tree=${ROOT}`)

  await runIn(dir, 'git', 'init', '--bare', repository)
  await runIn(ROOT, 'git', ...git, 'add', '--all')
  await runIn(ROOT, 'git', ...git, 'commit', '--quiet', '--no-gpg-sign', '--message=Test')
  return `git+file://${repository}`
}

/**
 * Asserts that `drover dev` asks for anvil on a machine without it, and serves blocks after the command that it prints.
 *
 * @param drover the installed executable
 * @param dir an empty directory, for the user's home
 */
export async function assertDemoStarts(drover: string, dir: string): Promise<void> {
  const folders = machineEnv.PATH.split(delimiter).filter((folder) => !existsSync(join(folder, 'anvil')))
  const env = { ...machineEnv, HOME: join(dir, "user's home"), PATH: folders.join(delimiter) }
  const installation = { drover: [process.execPath, drover], cwd: dir, env, waitMs: 120_000 }
  assert.ok(!existsSync(join(dirname(realpathSync(drover)), '../src')), 'the package runs its bundle')

  const refusal = await startDev(installation).then(
    async (dev) => (await dev[Symbol.asyncDispose](), 'it has started'),
    String,
  )
  const [, command = assert.fail(refusal)] = /run "(npm install .*)", /.exec(refusal) ?? []
  await runIn(dir, 'sh', '-c', command)

  await using dev = await startDev(installation, '--masters=1', '--gateways=1')
  assert.equal((await fetch(dev.page)).status, 200)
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
