/** `drover export`: writes a store's blocks to an RLP chain file, in the format of `geth export`. */
import { basename, dirname, join } from 'node:path'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { progressBar, startProgress, timeLeft } from '#runtime/progress.ts'
import { encodeBlock } from '#chain/block/block-rlp.ts'
import { Fault } from '#lib/fault.ts'
import { floorOf, floorOptions } from '#io/storage/disk-floor.ts'
import { createZstd } from '#io/node/compress/zstd.ts'
import { createDisk } from '#io/node/disk/disk.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import type { DiskFile } from '#io/storage/disk.ts'
import type { OptionTable } from '#lib/options.ts'
import { readFileBlocks, decodeFileHeader } from '#master/import/chain-file.ts'
import { earliestNumber } from '#replica/rpc/view/rpc-context.ts'
import { openStore } from '#store/open-store.ts'
import { inSnapshot, type Store } from '#store/store.ts'
import { defineCommand } from '#cli/command.ts'
import { datadirOption } from '#options/datadir.ts'

/** Number of blocks that are read from one store snapshot and written together. */
const BATCH_BLOCKS = 64

const options = {
  dataPath: datadirOption(
    'Data directory of a master, replica or import, which may be running. Pruned blocks are left out',
  ),
  to: { flag: 'to', type: 'integer', value: 'block', help: 'Last block to export (default: the head)' },
  ...floorOptions,
} as const satisfies OptionTable

export const exportCommand = defineCommand({
  name: 'export',
  description:
    'Writes RLP-encoded blocks without the genesis block, for `drover import` or `geth import`. If the file exists, the export resumes after its last block.',
  operands: '<file>',
  examples: ['drover export chain.rlp --datadir ./r1'],
  options,
  async run({ values, operands }) {
    const [path, ...extra] = operands
    if (path === undefined || extra.length > 0)
      throw new Fault(
        'options/missing',
        'expected exactly one output file, as in: drover export chain.rlp --datadir ./r1',
      )
    installCommittedWasm()
    const kv = openLmdb({ path: join(values.dataPath, 'store'), mode: 'reader', durable: false })
    const file = await createDisk(dirname(path), floorOf('export', values)).open(basename(path))
    try {
      const store = openStore(kv, { compress: createZstd() })
      if (store.identity()?.holds === 'state')
        throw new Fault(
          'store/part',
          'cannot export blocks: a replica with --serve state stores no transactions; use another store',
        )
      const { first, head } = blockRange(store)
      const to = Math.min(values.to ?? head, head)
      const resume = await findResumePoint(file, store)
      await file.truncate(resume.end)
      const progress = startProgress(process.stderr)
      const startedMs = performance.now()
      const from = resume.number === undefined ? first : resume.number + 1
      let offset = resume.end
      for (let number = from; number <= to; ) {
        const blocks = readBlocks(store, number, Math.min(to, number + BATCH_BLOCKS - 1))
        await file.write(offset, blocks)
        offset += blocks.reduce((sum, { length }) => sum + length, 0)
        number += blocks.length
        const [done, total] = [number - from, to - from + 1]
        progress.show(
          () =>
            `${progressBar(done, total)}  block ${number - 1}  ${timeLeft(done, total, performance.now() - startedMs)} left`,
        )
      }
      await file.sync()
      const note = resume.number === undefined && from > 1 ? `, starting at block ${from}` : ''
      progress.end(`exported blocks up to ${Math.max(to, from - 1)} to ${path}${note}`)
    } finally {
      await file.close()
      await kv.close()
    }
  },
})

/** Returns the blocks that can be exported. A chain file leaves out the genesis block. */
export function blockRange(store: Store): { first: number; head: number } {
  const snapshot = store.snapshot()
  try {
    return {
      first: Math.max(snapshot.chainFrom, earliestNumber(snapshot) + 1),
      head: snapshot.heads.head.number,
    }
  } finally {
    snapshot.release()
  }
}

function readBlocks(store: Store, from: number, to: number): Uint8Array[] {
  const snapshot = store.snapshot()
  try {
    const blocks: Uint8Array[] = []
    for (let number = from; number <= to; number++) {
      const block = snapshot.block(number)
      if (block === undefined)
        throw new Fault(
          'export/reorg',
          `block ${number} was pruned or removed by a reorg during the export: run the command again`,
          {
            number,
          },
        )
      blocks.push(encodeBlock(block))
    }
    return blocks
  } finally {
    snapshot.release()
  }
}

/**
 * Finds the last block that the file has in common with the store, and the offset at which it ends. The
 * export resumes there and overwrites the rest.
 */
async function findResumePoint(
  file: DiskFile,
  store: Store,
): Promise<{ readonly number: number | undefined; readonly end: number }> {
  let last: { number: number | undefined; end: number } = { number: undefined, end: 0 }
  try {
    for await (const found of readFileBlocks(file)) {
      const { number, hash } = decodeFileHeader(found)
      const [stored, prunedBelow] = inSnapshot(
        store,
        (view) => [view.hashAt(number), view.prunedBelow] as const,
      )
      // The file may be the only copy of a pruned block.
      if (number < prunedBelow - 1) continue
      if (stored !== hash) break
      last = { number, end: found.end }
    }
  } catch (error) {
    // An export was killed in the middle of a block, or this is not a chain file. A file without a known
    // block is left untouched.
    if (!(error instanceof Fault) || error.code !== 'import/malformed') throw error
  }
  if (last.number === undefined && (await file.size()) > 0)
    throw new Fault(
      'export/foreign',
      'the output file exists and does not contain blocks of this store: choose another file name',
    )
  return last
}
