import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { describeCommit, ownBuild, ownRelease } from './release.ts'

test('describeCommit agrees with git on a branch, after a gc, in a worktree and with changes', (t) => {
  const root = mkdtempSync(join(tmpdir(), 'drover-release-'))
  t.after(() => rmSync(root, { recursive: true }))
  const env = { PATH: process.env['PATH'] } // without the user's configuration
  const git = (...words: string[]): string =>
    execFileSync('git', ['-c', 'user.name=a', '-c', 'user.email=a@b', ...words], {
      cwd: root,
      env,
      stdio: 'pipe',
    }).toString()
  const commit = (text: string): string => {
    writeFileSync(join(root, 'file'), text)
    git('add', 'file')
    git('commit', '-m', text)
    return git('rev-parse', 'HEAD').slice(0, 9)
  }
  assert.equal(describeCommit(root), undefined)
  git('init')
  assert.equal(describeCommit(root), undefined)
  const first = commit('first')
  assert.equal(describeCommit(root), first)
  git('pack-refs', '--all')
  assert.equal(describeCommit(root), first)
  git('worktree', 'add', 'linked')
  git('worktree', 'add', '--detach', 'detached')
  const second = commit('second')
  assert.deepEqual(
    ['.', 'linked', 'detached'].map((name) => describeCommit(join(root, name))),
    [second, first, first],
  )
  writeFileSync(join(root, 'file'), 'changed')
  assert.equal(describeCommit(root), `${second}.dirty`)
})

test('ownBuild appends the commit to the version if there is one', () => {
  assert.equal(
    ownBuild(() => 'abc.dirty'),
    `${ownRelease()}+abc.dirty`,
  )
  assert.equal(
    ownBuild(() => undefined),
    ownRelease(),
  )
})
