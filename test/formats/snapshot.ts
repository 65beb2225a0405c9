/** Samples of a snapshot repository. A directory and a bucket hold the same objects under the same names. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { sha256 } from '#base/io/node/checksum/sha256.ts'
import { KEYS, viewOf } from '#replica/state-sync/testing/changing-chain.ts'
import { silent } from '#base/io/logger.ts'
import { remembered } from '#service/snapshot/remembered.ts'
import { lastTestRestore, TEST_RESTORE_KEY, type TestRestore } from '#service/snapshot/test-restore.ts'
import { chunksOf, framesOf, putSegment } from '#cluster/snapshot/repository/history.ts'
import { lockRepository } from '#cluster/snapshot/repository/lock.ts'
import { Repository } from '#cluster/snapshot/repository/repository.ts'
import { verifySnapshot } from '#cluster/snapshot/repository/verify.ts'
import { restoreStore } from '#cluster/snapshot/restore/restore.ts'
import { openDirectoryStorage } from '#cluster/snapshot/storage/directory.ts'
import { decodeManifest, encodeManifest } from '#store/chunks/manifest.ts'
import { openStore } from '#store/open-store.ts'
import { withView } from '#store/store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { liveStore, step } from '#test/e2e/snapshot/live-store.ts'
import { asJson } from './connections.ts'
import { diskDeps } from './files.ts'
import { assertSame, blockOf, bytesOf, constantOf, files, type Format, type Sample } from './sample.ts'

const OBJECTS = 'snapshot chunks, manifests and history'
const repositoryIn = (dir: string) =>
  new Repository([openDirectoryStorage(dir)], { sha256, checksum, chunkBytesMax: 20_000 })

/** Two snapshots with tries, of which the second adds a layer to the first. */
const state: Sample = {
  name: 'state',
  rows: [OBJECTS],
  async write() {
    const { take, all } = await liveStore(1)
    for (const _ of [1, 2]) await take({}, 'trie')
    return Object.fromEntries([...all].map(([name, { content }]) => [name, content]))
  },
  async check(parts) {
    const { repository, objects, blocks, grow } = await liveStore(1)
    for (let i = 0; i < 4; i++) await grow()
    for (const [name, bytes] of Object.entries(parts)) await objects.put(name, bytes)
    const { found, faults } = await repository.list()
    assertSame([found.map(({ layers }) => layers.length).sort((a, b) => a - b), faults], [[1, 2], []])
    for (const manifest of found) {
      const kv = memoryKeyValue()
      const block = blocks[manifest.block.number] ?? assert.fail()
      await verifySnapshot(manifest, { repository, compress: stored, step })
      await restoreStore(
        manifest,
        { trie: true },
        { kv, repository, base: repository, compress: stored, step },
      )
      const store = openStore(kv, { compress: stored })
      assert.equal(store.trieStatus().kind, 'verified')
      withView(store, (view) => {
        assertSame(view.heads.head, refOf(block.header))
        assertSame(valuesIn(view.stateAt(block.header.number)), valuesIn(viewOf(block)))
      })
    }
  },
}

function valuesIn(view: ReturnType<typeof viewOf>): string[] {
  const out = new Uint8Array(ACCOUNT_BYTES)
  return KEYS.flatMap(({ address, slots }) => [
    `${view.account(address, out.fill(0))} ${out}`,
    ...slots.map((slot) => `${view.slot(address, slot, out)} ${out}`),
  ])
}

const history = files('history', {
  async write(dir) {
    async function* blocks() {
      yield [{ key: Uint8Array.of(0, 0, 1, 2), value: bytesOf(3) }]
    }
    const repository = repositoryIn(dir)
    const segment = await putSegment(await repository.writeRun(blocks(), 'none'), blockOf(258), repository)
    await diskDeps(dir).disk.replace('entry-of-the-manifest', asJson(segment))
  },
  async check(dir) {
    const segment = JSON.parse(readFileSync(join(dir, 'entry-of-the-manifest'), 'utf8'))
    const [chunk = assert.fail()] = await chunksOf(segment, repositoryIn(dir))
    assertSame([segment.first, await framesOf(chunk, repositoryIn(dir))], [258, [[258, bytesOf(3)]]])
  },
})

const SEALED = {
  first: 1,
  last: blockOf(2),
  bytes: 3,
  index: { hash: 'a', bytes: 4 },
  checksum: 5,
  times: [6, 7],
  unknown: 8,
  gaps: [[1, 2]],
  generation: 9,
}
const STATE_HISTORY = { stateHistory: [SEALED], stateWindows: [{ window: { kind: 'all' }, takenAtMs: 10 }] }
const stateHistory: Sample = {
  name: 'stateHistory',
  write() {
    const { id, bytes } = encodeManifest(STATE_HISTORY)
    return { [id]: bytes }
  },
  check(parts) {
    for (const [id, bytes] of Object.entries(parts))
      assertSame(decodeManifest(id, bytes), { ...STATE_HISTORY, id })
  },
}

const lock = files('lock', {
  rows: ['snapshot locks; the owner of local chunks'],
  async write(dir) {
    const objects = openDirectoryStorage(dir)
    await using _ = await lockRepository({ ...objects, remove: step }, 'prune', diskDeps(dir)) // so the file stays
  },
  check: (dir) =>
    assert.rejects(lockRepository(openDirectoryStorage(dir), 'write', diskDeps(dir)), {
      code: 'snapshot/busy',
    }),
})

const TRIAL: TestRestore = { id: 'a', atMs: 1, restoreMs: 2 }
const testRestore = files('testRestore', {
  write: (dir) => openDirectoryStorage(dir).put(TEST_RESTORE_KEY, asJson(TRIAL)),
  check: async (dir) => assertSame(await lastTestRestore(repositoryIn(dir)), TRIAL),
})

const keptIn = (dir: string, option: Parameters<typeof remembered>[1]) =>
  remembered('snapshots', option, { storage: openDirectoryStorage(dir), log: silent })
const kept = files('kept', {
  write: (dir) => keptIn(dir, { value: 30, origin: 'flag' }),
  check: async (dir) => assertSame(await keptIn(dir, { value: 3, origin: 'default' }), 30),
})

export const SNAPSHOT: Format = {
  name: 'snapshot',
  version: constantOf('store/chunks/manifest.ts', 'SCHEMA'),
  samples: [state, history, stateHistory, lock, testRestore, kept],
}
