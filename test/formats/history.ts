/** Samples of a replica's sealed state history. A snapshot holds the same chunks. */
import assert from 'node:assert/strict'
import { silent } from '#base/io/logger.ts'
import { putSealedSegment } from '#cluster/snapshot/repository/history.ts'
import { Catalog } from '#replica/history/catalog.ts'
import { allowImport, openSealedChunks, openSealedReader } from '#service/snapshot/sealed-history.ts'
import { openStore, type StoreOptions } from '#store/open-store.ts'
import { readSegment } from '#store/sealed/read-segment.ts'
import { withView } from '#store/store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { changesOf, FIRST_NUMBER, Model } from '#store/testing/state-model.ts'
import { stored } from '#store/testing/stored.ts'
import { files, type Format } from './sample.ts'

const BLOCKS = 40
const LAST = FIRST_NUMBER + BLOCKS

/** Builds a chain with accounts, slots, replaced code, cleared storage, and a key with more changes than fit a row. */
function sampleStore(options: Pick<StoreOptions, 'openChain'> = {}) {
  const model = new Model()
  const store = openStore(memoryKeyValue(), { compress: stored, ...options })
  store.initialise(model.builder.identity, model.builder.genesis)

  for (let i = 0; i < BLOCKS; i++) {
    const account = { nonce: i, balance: 2n ** 200n, code: Math.floor(i / 15) % 2 }
    const edit = { account, slot: i % 3, value: BigInt(i % 5) }
    const edits = [
      { ...edit, part: 'account', address: 0 },
      { ...edit, part: 'slot', address: i % 3 },
    ] as const
    model.run(store, {
      kind: 'apply',
      edits,
      clear: i % 13 === 12 ? 1 : undefined,
      logs: 0,
      hasPreimages: i % 7 > 0,
    })
  }
  return { model, store }
}

const catalogIn = (dataPath: string) =>
  new Catalog(openSealedChunks({ dataPath, freeDiskBytesMin: 0 }), { nowMs: () => 0 })

const directory = files('directory', {
  rows: ['replica `history`'],
  async write(dataPath) {
    const catalog = catalogIn(dataPath)
    const slices = { isOver: () => false, pause: async () => {} }
    const builder = await readSegment(sampleStore().store, { first: FIRST_NUMBER + 1, last: LAST }, slices)
    await catalog.put(
      await putSealedSegment(builder.draft(1), builder.rows(), { repository: catalog.repository, slices }),
      'served',
    )
    await allowImport({ dataPath })
  },
  async check(dataPath, scope) {
    const catalog = catalogIn(dataPath)
    await catalog.load(silent)
    assert.notEqual(await catalog.flagSetAtMs('import'), undefined)

    const { model, store } = sampleStore({ openChain: openSealedReader({ dataPath }, scope) })
    const changes = () =>
      withView(store, (view) => Array.from({ length: BLOCKS }, (_, i) => changesOf(view, LAST - i)))
    const unsealed = changes()
    model.commit(store, (writer) => {
      writer.setSealed({ chain: catalog.at('served'), from: 0 })
      writer.pruneSealedRows(LAST, Number.POSITIVE_INFINITY)
    })
    model.compare(store)
    assert.deepEqual(changes(), unsealed)
  },
})

export const SEALED_HISTORY: Format = { name: 'sealedHistory', version: 1, samples: [directory] }
