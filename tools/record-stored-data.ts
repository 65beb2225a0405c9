/**
 * `node tools/record-stored-data.ts COMMIT`: builds the commit of a release, and records its data directories for
 * the test of stored data (docs/internals/releasing.md#the-baseline).
 */
import { mkdirSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buildCommit } from '#test/chaos/upgrade/baseline.ts'
import { recordStoredData } from '#test/e2e/stored-data/record.ts'
import { ROOT } from './release/bundle.ts'

const [commit] = process.argv.slice(2)
if (commit === undefined) throw new Error('usage: node tools/record-stored-data.ts COMMIT')

using scratch = mkdtempDisposableSync(join(tmpdir(), 'drover-record-'))
const build = buildCommit(commit, join(scratch.path, 'build'))
const { version } = JSON.parse(readFileSync(join(build, 'package.json'), 'utf8')) as { version: string }

mkdirSync(join(scratch.path, 'data'))
process.chdir(join(scratch.path, 'data'))
const recording = await recordStoredData(build)

// Never replace a recording, because it stands for data that users have.
const path = join(ROOT, 'test', 'e2e', 'stored-data', 'testdata', `${version}.tar.zst`)
writeFileSync(path, recording, { flag: 'wx' })
console.log(`recorded ${recording.length} bytes in ${path}`)
