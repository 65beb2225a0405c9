/** What the parts of the benchmark share: their interface, and a store of synthetic blocks that seals its history. */
import { join } from 'node:path'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import type { Horizon } from '#base/lib/options.ts'
import type { Scope } from '#base/lib/scope.ts'
import { putSealedSegment, rowsOfSegment } from '#cluster/snapshot/repository/history.ts'
import { SEGMENT_BLOCKS } from '#replica/history/keeper.ts'
import { nextMerge } from '#replica/history/merge-plan.ts'
import { openSealedChunks, openSealedReader } from '#service/snapshot/sealed-history.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { openStore } from '#store/open-store.ts'
import { readSegment } from '#store/sealed/read-segment.ts'
import { type Chain, topOf } from '#store/sealed/segment.ts'
import { mergedDraft, mergeSegmentRows } from '#store/sealed/segment-builder.ts'
import type { BenchOptions, BenchRow } from '#test/bench/bench.ts'
import { startReplica } from '#test/bench/m1/replica.ts'

export type Part = (
  options: Pick<BenchOptions, 'quick' | 'log'> & { readonly rounds: number },
) => Promise<{ readonly rows: readonly BenchRow[]; readonly headline: Readonly<Record<string, number>> }>

const slices = { isOver: () => false, pause: async () => {} }

/** Opens a preloaded store, with the production applier. `sealTo` seals and merges as a replica with that window does. */
export async function openSealing(path: string, window: Horizon, scope: Scope) {
  const compress = createZstd()
  const kv = openLmdb({ path, mode: 'writer', durable: false })
  scope.defer(() => kv.close())

  const owner = { dataPath: join(path, 'sealed'), freeDiskBytesMin: 0 }
  const repository = openSealedChunks(owner)
  const store = openStore(kv, { compress, openChain: openSealedReader(owner, scope) })
  const replica = await startReplica(kv, { horizon: { kind: 'all' }, compress })
  let chain: Chain = []

  const merge = async (): Promise<void> => {
    const inputs = nextMerge(chain, { window, segmentBlocks: SEGMENT_BLOCKS, growsAt: 'top' })
    if (inputs === undefined) return

    const rows = mergeSegmentRows(inputs.map((one) => rowsOfSegment(one, repository)))
    const merged = await putSealedSegment(mergedDraft(inputs), rows, { repository, slices })
    chain = chain.toSpliced(chain.indexOf(inputs[0] as Chain[number]), inputs.length, merged)
    await merge()
  }

  async function sealTo(number: number): Promise<Chain> {
    for (let first = chain.length > 0 ? topOf(chain) + 1 : 1; first <= number; first = topOf(chain) + 1) {
      const last = Math.min(number, first - (first % SEGMENT_BLOCKS) + SEGMENT_BLOCKS - 1)
      const builder = await readSegment(store, { first, last }, slices)
      chain = [...chain, await putSealedSegment(builder.draft(1), builder.rows(), { repository, slices })]
      await merge()
    }
    return chain
  }

  return { store, replica, repository, compress, dataPath: owner.dataPath, sealTo }
}

/** Returns the CPU time that this process uses for a task, in milliseconds. */
export async function cpuMsOf(task: () => unknown): Promise<number> {
  const before = process.cpuUsage()
  await task()
  const { user, system } = process.cpuUsage(before)
  return (user + system) / 1_000
}
