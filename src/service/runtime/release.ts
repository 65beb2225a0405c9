/**
 * Identifies this installation of Drover: its version, and the commit that it was built from. A bundle has the commit
 * in a file next to it (tools/release/bundle.ts). Sources read it from their clone, without running git.
 */
import { readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'

/** The name of that file. It is empty if the commit was unknown. */
export const COMMIT_FILE = 'commit'
const COMMIT_DIGITS = 9
const ROOT = fileURLToPath(new URL('../../..', import.meta.url))

/** Returns the version in the installed package.json, such as `0.2.0`. */
export function ownRelease(): string {
  return (JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { version: string }).version
}

/**
 * Returns the version with the commit as SemVer build metadata, such as `0.2.0+2c01dcf47` or `0.2.0+2c01dcf47.dirty`,
 * or the version alone if the commit is unknown.
 *
 * @param commitOf finds the commit of sources. `describeCommit` also detects changes, but starts a process.
 */
export function ownBuild(commitOf = readCommit): string {
  const commit = readText(import.meta.dirname, COMMIT_FILE) ?? commitOf(ROOT)
  return commit ? `${ownRelease()}+${commit}` : ownRelease()
}

/** Returns the commit of the clone in `root`, with `.dirty` appended if git reports changes to tracked files. */
export function describeCommit(root: string): string | undefined {
  const commit = readCommit(root)
  if (commit === undefined) return undefined
  const status = ['--no-optional-locks', 'status', '--porcelain', '--untracked-files=no']
  const { spawnSync } = process.getBuiltinModule('node:child_process') // threads need not load it
  return spawnSync('git', status, { cwd: root, encoding: 'utf8' }).stdout ? `${commit}.dirty` : commit
}

/** Resolves HEAD from the files that gitrepository-layout(5) describes. In a worktree, `.git` names their directory. */
function readCommit(root: string): string | undefined {
  const own = resolve(root, readText(root, '.git')?.replace('gitdir: ', '') ?? '.git')
  const common = resolve(own, readText(own, 'commondir') ?? '.')
  const head = readText(own, 'HEAD')?.replace('ref: ', '') ?? ''
  const packed = (readText(common, 'packed-refs') ?? '').split('\n').find((line) => line.endsWith(` ${head}`))
  return /^[\da-f]{40}/.exec(readText(common, head) ?? packed ?? head)?.[0].slice(0, COMMIT_DIGITS)
}

function readText(directory: string, name: string): string | undefined {
  return tryReadText(join(directory, name))?.trim()
}
