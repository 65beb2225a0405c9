import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { silent } from '#base/io/logger.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { putSealedSegment } from '#cluster/snapshot/repository/history.ts'
import { Catalog } from '#replica/history/catalog.ts'
import { generationPath } from '#service/options/datadir.ts'
import { SegmentBuilder } from '#store/sealed/segment-builder.ts'
import { inheritSealedHistory, openSealedChunks, proposeImport } from './sealed-history.ts'

async function catalogIn(dataPath: string): Promise<Catalog> {
  const catalog = new Catalog(openSealedChunks({ dataPath, freeDiskBytesMin: 0 }), { nowMs: () => 0 })
  await catalog.load(silent)
  return catalog
}

test("a new generation takes over the previous one's segments as suspect, and gains no permission to import", async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-inherit-'))
  const first = await catalogIn(dir.path)
  const builder = new SegmentBuilder()
  const header = { number: 1, hash: `0x${'ab'.repeat(32)}` as BlockHash, timestamp: 12 }
  builder.add({ header, timelines: [], hasPlainKeys: true, isInGap: false, unknown: 0 })
  const slices = { isOver: () => false, pause: async () => {} }
  const segment = await putSealedSegment(builder.draft(1), builder.rows(), {
    repository: first.repository,
    slices,
  })
  await first.put(segment, 'served')

  const dataPath = generationPath(dir.path, 2)
  await inheritSealedHistory({ dataPath }, silent)
  await proposeImport({ dataPath })

  const second = await catalogIn(dataPath)
  assert.deepEqual(second.at('suspect'), [segment])
  const blobs = await second.blobsOf(segment)
  assert.deepEqual(blobs.map(await second.repository.inventory()), [true, true])
  assert.equal(await second.flagSetAtMs('import-if-unopposed'), undefined)
  assert.deepEqual((await catalogIn(dir.path)).at('served'), [segment])
})
