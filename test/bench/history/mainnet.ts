/**
 * Blocks of profile M1, as many as the default window merges into one segment: the bytes of each change, and the CPU
 * time to copy that segment beside the time to apply its blocks. The copy counts both replicas, and all but the socket.
 */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { createClock } from '#base/io/node/clock/clock.ts'
import type { Horizon } from '#base/lib/options.ts'
import { parseHorizon } from '#base/lib/units.ts'
import { openScope } from '#base/lib/scope.ts'
import { createStateRequester, createStateResponder } from '#cluster/link/codec/state-sync.ts'
import { copySegment } from '#cluster/snapshot/repository/history.ts'
import { objectReadHandlers, peerObjects } from '#cluster/snapshot/repository/peer.ts'
import { openDirectoryFiles } from '#cluster/snapshot/storage/directory.ts'
import { replicaOptions } from '#replica/rpc/options.ts'
import { openSealedChunks, sealedPath } from '#service/snapshot/sealed-history.ts'
import { bytesOf } from '#store/chunks/manifest.ts'
import type { Chain } from '#store/sealed/segment.ts'
import { median } from '#test/bench/load.ts'
import { createBlocks, M1 } from '#test/bench/m1/blocks.ts'
import { genesis, preloadedStores, removeStores } from '#test/bench/m1/preload.ts'
import { recordsOf } from '#test/bench/m1/replica.ts'
import { createWorld } from '#test/bench/m1/world.ts'
import { cpuMsOf, openSealing, type Part } from './sealing.ts'

const BLOCKS = 511

export const measureMainnet: Part = async ({ quick, rounds, log }) => {
  const slots = quick ? 2_000_000 : 10_000_000
  await using scope = openScope('mainnet')
  const { folder, paths } = await preloadedStores(slots, ['store'], log)
  scope.defer(() => removeStores(folder))

  const window = parseHorizon(replicaOptions.horizon.default) as Horizon
  const { store, replica, repository, compress, dataPath, sealTo } = await openSealing(
    paths[0] as string,
    window,
    scope,
  )
  const next = createBlocks(createWorld(slots), genesis.header)

  log(`applying and sealing ${BLOCKS} blocks of profile M1`)
  let applyMs = 0
  for (let i = 0; i < BLOCKS; i++) {
    const frame = next()
    const records = recordsOf(frame, frame, compress)
    applyMs += await cpuMsOf(() => (replica.apply(records), replica.compact()))
  }
  const changes = BLOCKS * (M1.accounts + M1.slots)
  const unsealed = store.historyBytes() / changes

  let chain: Chain = []
  const sealMs = await cpuMsOf(async () => (chain = await sealTo(BLOCKS)))
  const bytes = bytesOf(chain) / changes

  const clock = createClock()
  const files = openDirectoryFiles(sealedPath({ dataPath }), 'briefly')
  const request = createStateRequester(
    createStateResponder(objectReadHandlers(repository.first, files, { clock })),
  )
  const from = repository.at([peerObjects('peer', { dial: async () => request, clock }, scope.signal)])
  const copyMs: number[] = []
  while (copyMs.length < rounds) {
    const target = { dataPath: join(folder, 'copy'), freeDiskBytesMin: 0 }
    const to = openSealedChunks(target)
    copyMs.push(await cpuMsOf(() => Promise.all(chain.map((segment) => copySegment(segment, { from, to })))))
    rmSync(target.dataPath, { recursive: true })
  }

  const perBlock = (server: string, ms: number) => ({
    what: 'a block of M1',
    server,
    us: Math.round((1_000 * ms) / BLOCKS),
  })
  return {
    rows: [
      { what: 'a change of M1', server: 'in the store', bytes: unsealed },
      { what: 'a change of M1', server: 'sealed', bytes },
      perBlock('apply', applyMs),
      perBlock('seal and merge', sealMs),
      perBlock('copy', median(copyMs)),
    ],
    headline: { bytes, copy: median(copyMs) / applyMs },
  }
}
