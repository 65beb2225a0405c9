/** The baseline: the earlier commit with which this one must work in a rolling upgrade and a rollback. */
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '#tools/release/bundle.ts'

/** The commit of the latest release, 0.4.0 (docs/internals/releasing.md#the-baseline). */
export const BASELINE = '0b1e4470a36d4bcc9a4bedc7ed5d1b22dc37084f'

/** Returns the reason why a commit cannot be built here, or undefined if it can. */
export function whyMissing(commit: string): string | undefined {
  const { status } = spawnSync('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: ROOT })
  if (status === 0) return undefined
  return `git cannot find the commit ${commit}: use a clone with its history, or run "git fetch --unshallow"`
}

/** Exports a commit into `dir`, which must not exist, installs its dependencies if they differ from ours, and bundles it. */
export function buildCommit(commit: string, dir: string): string {
  const run = (cwd: string, command: string, ...args: string[]): unknown =>
    execFileSync(command, args, { cwd, stdio: 'pipe' })
  const archive = `${dir}.tar`
  mkdirSync(dir)
  run(ROOT, 'git', 'archive', '--output', archive, commit)
  run(dir, 'tar', '-xf', archive)
  if (dependenciesOf(dir) === dependenciesOf(ROOT))
    symlinkSync(join(ROOT, 'node_modules'), join(dir, 'node_modules'))
  else run(dir, 'npm', 'install', '--prefer-offline', '--no-audit', '--no-fund')
  run(dir, process.execPath, join('tools', 'release', 'bundle.ts'))
  for (const path of [archive, join(dir, 'src')]) rmSync(path, { recursive: true }) // so that the bundle runs
  return dir
}

/** Returns the locked packages without the project's own entry, which has its version. */
function dependenciesOf(project: string): string {
  const { packages } = JSON.parse(readFileSync(join(project, 'package-lock.json'), 'utf8'))
  return JSON.stringify({ ...packages, '': undefined })
}
