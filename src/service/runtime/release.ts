/**
 * Identifies this installation of Drover: its version, and the commit that it was built from. A bundle has the commit
 * in a file next to it (tools/release/bundle.ts). Sources read it from their clone, without running git.
 */
import { readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'

/** The name of the file in which a bundle has its commit. The file is empty if the commit was unknown. */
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
 * @param commitOf finds the commit when Drover runs from sources. Pass `describeCommit` to detect uncommitted
 * changes too, at the cost of running git.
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
  const { spawnSync } = process.getBuiltinModule('node:child_process') // loaded here, because threads never need it
  return spawnSync('git', status, { cwd: root, encoding: 'utf8' }).stdout ? `${commit}.dirty` : commit
}

/** Returns the short hash of HEAD, from the files that gitrepository-layout(5) describes, or undefined outside a clone. */
function readCommit(root: string): string | undefined {
  // In a worktree, `.git` is a file that names the git directory, and the refs are in a common directory.
  const gitDirectory = resolve(root, readText(root, '.git')?.replace('gitdir: ', '') ?? '.git')
  const commonDirectory = resolve(gitDirectory, readText(gitDirectory, 'commondir') ?? '.')

  // HEAD holds either a hash or the name of a ref, which has its own file or a line in `packed-refs`.
  const head = readText(gitDirectory, 'HEAD')?.replace('ref: ', '') ?? ''
  const packedRefs = (readText(commonDirectory, 'packed-refs') ?? '').split('\n')
  const packed = packedRefs.find((line) => line.endsWith(` ${head}`))
  const text = readText(commonDirectory, head) ?? packed ?? head

  return /^[\da-f]{40}/.exec(text)?.[0].slice(0, COMMIT_DIGITS)
}

function readText(directory: string, name: string): string | undefined {
  return tryReadText(join(directory, name))?.trim()
}
