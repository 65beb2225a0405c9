/** The read-only layers of a machine's root file system: a minimal Debian, and Node with the packed package. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { cpSync, existsSync, mkdirSync, renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { ROOT } from '#tools/release/bundle.ts'

const PACKAGES = 'systemd-sysv,dbus,sudo,libatomic1,openssh-server,openssh-client'

const run = promisify(execFile)

/** Returns a tree of this machine's Debian release. The first call builds it in `.peers`, from the mirror that apt uses. */
export async function debianTree(): Promise<string> {
  const digest = createHash('sha256').update(PACKAGES).digest('hex').slice(0, 8)
  const tree = join(ROOT, '.peers', `debian-${digest}`)
  if (existsSync(tree)) return tree
  const { stdout } = await run('apt-get', ['indextargets', '--format', '$(LABEL) $(CODENAME) $(REPO_URI)'])
  const [, release = '', mirror = ''] =
    /^Debian (\w+) (\S+)$/m.exec(stdout) ?? assert.fail('apt has no Debian mirror: run apt-get update')
  const unfinished = `${tree}.new`
  rmSync(unfinished, { recursive: true, force: true })
  const debootstrap = ['debootstrap', '--variant=minbase', `--include=${PACKAGES}`]
  // Its mounts must not outlive an interrupted run.
  await run('unshare', ['--mount', 'nice', ...debootstrap, release, unfinished, mirror])
  renameSync(unfinished, tree)
  return tree
}

/**
 * Packs this checkout, and returns a layer in `dir` with the package, Node, and a key with which root logs in to every machine.
 *
 * @param install the command that installs the tarball. It runs here, because the machines reach no registry
 */
export async function packageLayer(dir: string, install: string): Promise<string> {
  const layer = join(dir, 'layer')
  const prefix = join(layer, 'usr/local')
  cpSync(process.execPath, join(prefix, 'bin/node'))
  // The rest of `prepack` downloads the binaries of other platforms.
  await run(process.execPath, ['tools/release/bundle.ts'], { cwd: ROOT })
  await run('npm', ['pack', '--ignore-scripts', '--silent', '--pack-destination', dir], { cwd: ROOT })
  const env = { ...process.env, npm_config_prefix: prefix, npm_config_prefer_offline: 'true' }
  await run('sh', ['-ec', install], { cwd: dir, env })
  const cwd = join(layer, 'root/.ssh')
  mkdirSync(cwd, { recursive: true, mode: 0o700 })
  const createKey = `ssh-keygen -q -t ed25519 -N '' -f id_ed25519
    cp id_ed25519.pub authorized_keys
    echo 'StrictHostKeyChecking accept-new' >config`
  await run('sh', ['-ec', createKey], { cwd })
  return layer
}
