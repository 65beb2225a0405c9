/**
 * Builds the Containerfile with buildah, as root, and starts single roles and a whole cluster from the image. No
 * image registry is contacted: like `node:26-slim`, the base image is a minimal Debian with Node and npm.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, cpSync, realpathSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { debianTree } from '#test/chaos/systemd/image.ts'
import { freePort } from '#test/support/free-port.ts'
import { anvilPath } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { ROOT } from '#tools/release/bundle.ts'
import { checkCluster } from './cluster.ts'

const WAIT_MS = 120_000
const CHROOT = '--isolation=chroot'

export async function buildAndStartImage(dir: string): Promise<void> {
  chmodSync(dir, 0o755)
  const storage = [`--root=${dir}/images`, `--runroot=${dir}/run`, '--storage-driver=vfs']
  const buildah = (...words: readonly string[]): string => run('buildah', ...storage, ...words)
  const base = buildah('from', 'scratch')
  const root = buildah('mount', base)
  run('cp', '--archive', `${await debianTree()}/.`, root)
  const variables = addNode(root)
  buildah('config', ...variables.map((variable) => `--env=${variable}`), base)
  buildah('commit', '--rm', base, 'base')
  buildah('build', CHROOT, '--pull-never', '--build-arg=BASE=localhost/base', '--tag=drover', ROOT)

  const container = buildah('from', '--pull-never', 'drover')
  const { OCIv1 } = JSON.parse(buildah('inspect', container)) as {
    OCIv1: { config: { Entrypoint: string[] } }
  }
  assert.equal(buildah('run', CHROOT, container, '--', 'id', '--user'), '1000')
  const anvil = `--volume=${anvilPath()}:/usr/bin/anvil:ro`
  const drover = ['run', CHROOT, anvil, container, '--', ...OCIv1.config.Entrypoint]
  const feed = `127.0.0.1:${await freePort()}`
  const port = await freePort()
  const started = [
    ['feed', 'serve', '--datadir=feed', `--listen=${feed}`],
    ['gateway', `--port=${port}`, `--replicas=127.0.0.1:${await freePort()}`],
  ].map((words) =>
    spawn('buildah', [...storage, ...drover, ...words], { stdio: ['ignore', 'ignore', 'inherit'] }),
  )
  const ended = Promise.all(started.map((child) => once(child, 'exit')))
  try {
    const live = await waitFor('the gateway', WAIT_MS, () => fetch(`http://127.0.0.1:${port}/live`))
    assert.equal(live.status, 200)
    // Run the command as `kubectl exec` would.
    const inspect = ['run', CHROOT, container, '--', 'drover', 'feed', 'inspect', `--feed=${feed}`]
    await waitFor('the feed host', WAIT_MS, () => buildah(...inspect))
  } finally {
    for (const child of started) child.kill('SIGTERM')
    await ended
  }
  await checkCluster({
    drover: ['buildah', ...storage, ...drover],
    cwd: dir,
    env: process.env,
    waitMs: WAIT_MS,
  })
}

/** Adds Node and npm to a base image, and returns the environment variables that point npm at this machine's registry. */
export function addNode(root: string): string[] {
  const copy = (from: string, to = from): void =>
    cpSync(from, join(root, to), { recursive: true, dereference: true })
  copy(process.execPath, '/usr/bin/node')
  copy(join(realpathSync(run('sh', '-c', 'command -v npm')), '..', '..'), '/opt/npm')
  symlinkSync('/opt/npm/bin/npm-cli.js', join(root, 'usr/bin/npm'))
  const authorities = process.env['NODE_EXTRA_CA_CERTS'] ?? ''
  if (authorities !== '') copy(authorities)
  return [
    'PATH=/usr/bin:/bin',
    `NODE_EXTRA_CA_CERTS=${authorities}`,
    `npm_config_registry=${run('npm', 'config', 'get', 'registry')}`,
  ]
}

function run(command: string, ...words: readonly string[]): string {
  return execFileSync(command, words, { encoding: 'utf8', stdio: 'pipe' }).trim()
}
