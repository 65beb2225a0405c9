/**
 * Holds every stored and wire format to its recorded bytes. Today's code must read each recording, of any version,
 * and write those of the current version. `UPDATE=1` records the samples that have no recording, and changes none.
 * docs/internals/recipes.md says how to change a format.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { TABLES } from '#base/io/storage/key-value.ts'
import { fromUtf8, toHex, utf8 } from '#base/lib/bytes.ts'
import { messageOf } from '#base/lib/fault.ts'
import { CONNECTION_FORMATS } from './connections.ts'
import { CONTROL_FORMATS } from './control.ts'
import { FEED_FORMATS } from './feed.ts'
import { FILE_FORMATS } from './files.ts'
import { GATEWAY_FORMATS } from './gateway.ts'
import { GOSSIP } from './gossip.ts'
import { SEALED_HISTORY } from './history.ts'
import { LINK_FORMATS } from './link.ts'
import { appendRecording, readRecordings, showBytes } from './recordings.ts'
import { membersOf, type Parts, SRC } from './sample.ts'
import { SNAPSHOT } from './snapshot.ts'
import { STORE_FORMATS } from './store.ts'

const FOLDER = join(import.meta.dirname, 'testdata')
const FORMATS = [
  ...CONNECTION_FORMATS,
  ...CONTROL_FORMATS,
  ...FEED_FORMATS,
  ...FILE_FORMATS,
  ...GATEWAY_FORMATS,
  GOSSIP,
  ...LINK_FORMATS,
  SEALED_HISTORY,
  SNAPSHOT,
  ...STORE_FORMATS,
]

/** The rows of docs/internals/files.md that have no recording, by the reason. */
const UNRECORDED_FILES = {
  'no later process reads them': ['spools, prefetched witnesses', 'audit and request logs', 'compile cache'],
  'they are hints, or are created again': [
    'markers of a repair; `accused`, `scrub-cursor*`, `*.bus-error`, `crashes`',
    '`addon-crash`',
    'links to `--base-datadir`',
    'an unfinished snapshot',
    'process list',
    '`retain-repository`',
    '`origin.json` of an import',
    'cluster file, genesis, secret and saved chain of `drover dev`',
  ],
  "their format is the node's or the operator's": [
    '`fetched-genesis.json`',
    'generated cluster files, secrets and certificates',
    '`~/.local/state/drover/secret`',
  ],
  'it is one word, which a command passes to a running replica': ['drain request'],
}
/** The fixed keys of stores that have no recording. `trie` is only ever deleted, and the others belong to work in progress. */
const UNRECORDED_KEYS = ['dump positions', 'dump root', 'overlay-cursor', 'trie']

for (const { name: format, version, samples } of FORMATS)
  test(`the format ${format} reads and writes its recorded bytes`, async () => {
    const all = () => readRecordings(FOLDER).filter((one) => one.format === format)
    const current = all().find((one) => one.version === version)?.samples
    const problems: string[] = []
    const attempt = (what: string, work: () => Promise<unknown>) =>
      work().catch((error: unknown) => problems.push(`${what}: ${messageOf(error)}`))
    assert.equal(new Set(samples.map(({ name }) => name)).size, samples.length, 'names must be unique')
    for (const sample of samples)
      await attempt(`writing ${sample.name}`, async () => {
        const recorded = current?.get(sample.name)
        if (recorded !== undefined && sample.isReproducible === false) return
        const written = await sample.write()
        if (recorded !== undefined) return assert.deepEqual(show(written), show(recorded))
        assert.equal(
          process.env['UPDATE'],
          '1',
          `version ${version} has no recording: run this test with UPDATE=1`,
        )
        await sample.check(written)
        appendRecording(join(FOLDER, `${format}-${version}.txt`), sample.name, written)
      })
    for (const recordings of all())
      for (const [name, parts] of recordings.samples)
        await attempt(`reading ${name} of version ${recordings.version}`, async () =>
          (samples.find((one) => one.name === name) ?? assert.fail('its sample was removed')).check(parts),
        )
    if (problems.length > 0) assert.fail(problems.join('\n'))
  })

test('every protocol and every recording belongs to a format', () => {
  const needed = [
    ...membersOf<string>('cluster/net/versions.ts', 'const NEWEST = '),
    ...readRecordings(FOLDER).map(({ format }) => format),
  ]
  assert.deepEqual(
    needed.filter((name) => !FORMATS.some((format) => format.name === name)),
    [],
  )
})

test('every kind of file in docs/internals/files.md has a sample, or a reason to have none', () => {
  const page = readFileSync(join(SRC, '../docs/internals/files.md'), 'utf8')
  const covered = FORMATS.flatMap(({ samples }) => samples.flatMap(({ rows = [] }) => rows))
  assert.deepEqual(
    new Set([...covered, ...Object.values(UNRECORDED_FILES).flat()]),
    new Set(page.match(/(?<=^\| )[^|]+(?= \|.*\/src\/)/gm)),
  )
})

test('every table and fixed key of a store has a recorded row', () => {
  const dumps = readRecordings(FOLDER).flatMap(({ samples }) =>
    [...samples.values()].flatMap(({ rows }) => rows ?? []),
  )
  const rows = dumps.map(fromUtf8).join('\n')
  assert.deepEqual(
    TABLES.filter((table) => !new RegExp(`^${table} `, 'm').test(rows)),
    [],
  )
  const keys = globSync('{store,replica,master,cluster/snapshot}/**/*.ts', {
    cwd: SRC,
    exclude: ['**/*.test.ts'],
  }).flatMap(
    (file) => readFileSync(join(SRC, file), 'utf8').match(/(?<=const \w*(KEY|PREFIX) = utf8\(')[^']+/g) ?? [],
  )
  assert.deepEqual(
    keys
      .filter((key) => !new RegExp(`^(meta 0x|side 0x..)${toHex(utf8(key)).slice(2)}`, 'm').test(rows))
      .sort(),
    UNRECORDED_KEYS,
  )
})

function show(parts: Parts): Record<string, string[]> {
  return Object.fromEntries(
    Object.entries(parts).map(([name, bytes]) => [name, showBytes(bytes).split('\\n')]),
  )
}
