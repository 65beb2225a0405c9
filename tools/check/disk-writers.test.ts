/** Finds every writer in the sources, so that a new one cannot skip the disk floor (src/base/io/storage/disk-floor.ts). */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'

const SRC = join(import.meta.dirname, '..', '..', 'src')
const sources = globSync('**/*.ts', { cwd: SRC })
  .filter((path) => !/\.(test|contract|bench)\.ts$|\/testing\//.test(path))
  .map((path) => ({ path, text: readFileSync(join(SRC, path), 'utf8') }))

/** The files that use the file system directly in a way that could write, by the reason why they may. */
const DIRECT = {
  'they enforce the floor of their caller': [
    'base/io/node/disk/disk.ts',
    'base/io/node/disk/spools.ts',
    'cluster/snapshot/storage/directory.ts',
    'store/lmdb/reserve.ts',
    'base/telemetry/node/line-file.ts',
  ],
  'they write a marker or a hint, which may be lost': [
    'service/repair/accusation.ts',
    'service/repair/scrub.ts',
    'service/repair/wrong-state.ts',
    'service/snapshot/locations.ts',
    'store/lmdb/set-aside.ts',
  ],
  'they replace a small file': [
    'service/cluster-file/create.ts',
    'service/runtime/credentials/local-secret.ts',
    'base/io/node/disk/small-file.ts',
    'base/io/node/disk/directory-lock.ts',
    'store/lmdb/checkpoints.ts',
  ],
  'they only create links': ['service/snapshot/base-volume.ts', 'service/snapshot/sealed-history.ts'],
  "it writes the files of the demo's own anvil": ['cli/dev/watchdog.ts'],
  'they write to stderr or to /proc': [
    'service/runtime/lifecycle/process-title.ts',
    'base/telemetry/node/logger.ts',
  ],
  'they only read, sync or chmod what they open': [
    'base/io/node/disk/liveness-socket.ts',
    'base/io/node/disk/make-directory.ts',
    'base/io/node/disk/permissions.ts',
    'base/io/node/disk/read-uncached.ts',
    'base/io/node/disk/readable-file.ts',
    'service/replica/reth-files.ts',
    'store/lmdb/add-checksums.ts',
    'store/lmdb/data-file.ts',
    'store/lmdb/key-value.ts',
    'store/lmdb/page-loader.ts',
  ],
}
const HARMLESS =
  /^(FileHandle|type|constants|createReadStream|(access|close|exists|glob|l?stat|statfs|mkdir|mkdtemp|read\w*|realpath|rename|rm|rmdir|unlink)(Sync)?)$/
const OPENERS =
  /(?<!function )\b(openLmdb|openRefillable|openWatched|openScratch|createDisk|openDirectoryStorage|createSpools|openLineFile|restoreClient|createSpaceClaim)\(/g

test('every file that can write to a disk is classified', () => {
  const writing = sources.filter(({ text }) =>
    [...text.matchAll(/import ([^']*) from 'node:fs(?:\/promises)?'/g)].some(([, names = '']) =>
      names.match(/\w+/g)?.some((name) => !HARMLESS.test(name)),
    ),
  )
  assert.deepEqual(writing.map(({ path }) => path).sort(), Object.values(DIRECT).flat().sort())
})

test('docs/internals/files.md says how the files of every writer are checked, synced and rebuilt', () => {
  const page = readFileSync(join(SRC, '../docs/internals/files.md'), 'utf8')
  const listed = [...page.matchAll(/\(\.\.\/\.\.\/src\/(.*?)\)/g)].map(([, path = '']) => path)
  const direct = Object.entries(DIRECT).flatMap(([why, paths]) => (/stderr|only read/.test(why) ? [] : paths))
  const writes =
    /\b(replaceFile|writeCheckedFile|encodeChecked|enableCompileCache)\(|(disk|folder|createDisk\(.*\))\??\s*\.(replace|open)\(/
  const writers = sources.filter(({ path, text }) => direct.includes(path) || writes.test(text))
  assert.ok(writers.length > 25)
  assert.deepEqual(
    writers.map(({ path }) => path).filter((path) => !listed.some((one) => path.startsWith(one))),
    [],
  )
})

test('every store, log, spool and directory that is opened for writing has a floor', () => {
  const calls = sources
    .filter(({ path }) => path !== 'service/repair/open-refillable.ts') // it passes its options on
    .flatMap(({ path, text }) =>
      [...text.matchAll(OPENERS)].map(({ index }) => `${path}: ${callAt(text, index)}`),
    )
  assert.ok(calls.length > 30)
  const isCovered = /floorOf\(|floorBytes|freeBytesMin|mode: 'reader'|\.syncDirectory$/
  assert.deepEqual(
    calls.filter((call) => !isCovered.test(call)),
    Array(2).fill('service/control/gateway-group.ts: createDisk(directory)'), // it only rewrites small files, and a floor limits appends
  )
})

/** Returns the call that begins at `from`, and the name of a method that is called on its result. */
function callAt(text: string, from: number): string {
  let end = text.indexOf('(', from) + 1
  for (let depth = 1; depth > 0; end++) depth += Number(text[end] === '(') - Number(text[end] === ')')
  return text.slice(from, end) + (/^\.\w+/.exec(text.slice(end))?.[0] ?? '')
}
