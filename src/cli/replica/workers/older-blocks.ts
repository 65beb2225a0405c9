/** `--block-history`: the copy of older blocks runs in the applier's thread, because that is the only writer of the store. */
import { statfsSync } from 'node:fs'
import type { FeedSettings } from '#cli/shared/feed.ts'
import { secretIn } from '#cli/shared/secret.ts'
import { transportFor } from '#cli/shared/tls.ts'
import { createChunks } from '#lib/chunks.ts'
import { createRandom } from '#io/node/random/random.ts'
import type { Scope } from '#lib/scope.ts'
import { createMasterLine } from '#replica/rpc/state-fetch/master-line.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import { copyOlder, type OlderParts } from '#replica/sync/backfill/copy-older.ts'
import { olderBlocksIn, type OlderOptions } from '#replica/sync/backfill/options.ts'
import type { CopyOptions } from '#replica/state-sync/options.ts'
import { type Found, olderFetcher } from '#replica/state-sync/sources.ts'

/** Answers of masters are collected in these. */
const CHUNK_BYTES = 65_536
const CHUNKS_MAX = 64

export function startOlderBlocks(
  options: ReplicaOptions & OlderOptions & CopyOptions & FeedSettings,
  parts: Omit<OlderParts, 'clients' | 'hasRoom'> & { readonly found: (() => Found) | undefined },
  scope: Scope,
): void {
  const blocks = olderBlocksIn(options)
  if (blocks === 0) return
  const lineParts = {
    ...{ ...parts, transport: transportFor(options), random: createRandom() },
    ...{ chunks: createChunks(CHUNK_BYTES, CHUNKS_MAX), signal: scope.signal },
  }
  const clients = options.masters.map((master) =>
    createMasterLine({ name: options.id, masters: [master], secret: secretIn(options) }, lineParts),
  )
  const members = olderFetcher({ ...options, secret: secretIn(options) }, lineParts, scope.signal)
  const hasRoom = (): boolean => {
    const { bavail, bsize } = statfsSync(options.dataPath)
    return bavail * bsize > options.freeDiskBytesMin
  }
  scope.spawn('copy older blocks', (signal) =>
    copyOlder(
      { blocks, loadPercent: options.syncDutyCyclePercent },
      { ...parts, clients, members, hasRoom },
      signal,
    ),
  )
}
