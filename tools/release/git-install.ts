/**
 * The `prepare` script: builds the package when npm installs it from a git URL, for which npm runs no `prepack`.
 * It does nothing in any other clone, and imports only Node's modules, because the dependencies may be missing.
 *
 * npm clones the repository into its cache, runs `npm install` there, runs `prepare`, and packs the result. That
 * inner install inherits `--global`. It then installs no dependencies, and replaces the package's global directory
 * by a link to the clone, which npm later deletes. This script repairs both.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, realpathSync, unlinkSync } from 'node:fs'
import { join } from 'node:path'

const ROOT = join(import.meta.dirname, '..', '..')
const isTemporaryClone = /[\\/]_cacache[\\/]tmp[\\/]git-clone/.test(ROOT)
/** The inner install runs `prepare` too, but may still need its link. */
const isInnerInstall = '_PACOTE_NO_PREPARE_' in process.env

if (isTemporaryClone && !isInnerInstall) {
  removeGlobalLink()
  if (!existsSync(join(ROOT, 'node_modules'))) installBuildDependencies()
  npm('run', 'prepack')
}

/** Puts back the empty directory into which npm is about to unpack the package. */
function removeGlobalLink(): void {
  const target = join(process.env['npm_config_global_prefix'] ?? '', 'lib', 'node_modules', 'drover')
  if (!existsSync(target) || realpathSync(target) !== realpathSync(ROOT)) return

  unlinkSync(target)
  mkdirSync(target)
}

/** Installs the dependencies, and esbuild without the other development dependencies, which are ten times as large. */
function installBuildDependencies(): void {
  const { devDependencies } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as {
    devDependencies: { esbuild: string }
  }
  const install = ['install', '--no-save', '--ignore-scripts', '--include=optional']
  npm(...install, '--omit=dev')
  npm(...install, `--prefix=${join(ROOT, 'tools')}`, `esbuild@${devDependencies.esbuild}`)
}

function npm(...args: readonly string[]): void {
  const env = { ...process.env, npm_config_global: 'false', npm_config_location: 'project' }
  execFileSync('npm', args, { cwd: ROOT, env, stdio: 'inherit' })
}
