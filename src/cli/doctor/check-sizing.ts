/** The check of `drover doctor` that samples the node's chain, and reports what a cluster needs for it. */
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { anySignal, orAborted } from '#base/lib/abort.ts'
import { openScope } from '#base/lib/scope.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { frameOfFlat } from '#ethereum/chain/block/flat-block.ts'
import { fetchBlockWithoutRules } from '#master/client/fetch-without-rules.ts'
import { fetchHeaderAt, fetchRef } from '#master/client/fetch.ts'
import type { Finding } from '#master/profile/findings.ts'
import { oldestAt } from '#master/profile/profile.ts'
import type { ProverName } from '#master/prove/prover.ts'
import { type BlockReader, sampleChain } from './chain-sample.ts'
import type { DiskPlan } from './disk-space.ts'
import { startTrials } from './prove-block.ts'
import { describeSizing, type Sizing, sizeChain } from './sizing.ts'

const TOPIC = 'sizing'
/** No block is read after this time, nor waited for. The steps of a sample end sooner unless the node hangs. */
const TIMEOUT_MS = 45_000

type Deps = Parameters<typeof startTrials>[1] & {
  /** Whether a block has been proven. If not, further attempts would only load the node. */
  readonly canProve: boolean
  readonly hasRules: boolean
}

/**
 * Returns the forecast and the finding that describes it, which is `unknown` if no block could be sampled.
 *
 * @param disk the volume of a new replica, if there is one
 */
export async function checkSizing(
  client: ExecutionClient,
  deps: Deps,
  disk: DiskPlan | undefined,
): Promise<{ readonly finding: Finding; readonly sizing?: Sizing }> {
  const { clock, canProve, hasRules } = deps
  const profile = deps.profile.now()
  const unknown = (why: string) => ({ finding: { topic: TOPIC, status: 'unknown', text: why } as const })
  if (profile.notReadyReason !== undefined)
    return unknown('not measured, because the blocks of a node that is not ready may be old')

  await using scope = openScope('sample chain')
  const signal = anySignal(scope.signal, AbortSignal.timeout(TIMEOUT_MS))
  const inTime = async <T>(read: () => Promise<T>) => (signal.aborted ? undefined : orAborted(read(), signal))

  const compress = createZstd()
  const tryBlock = canProve ? startTrials(client, deps, scope) : undefined
  const sources: ProverName[] = []
  const reader: BlockReader = {
    header: (number) =>
      inTime(async () => {
        const wanted = number ?? (await fetchRef(client, 'latest'))?.number
        return wanted === undefined ? undefined : fetchHeaderAt(client, wanted)
      }),
    async contents({ hash }) {
      const found = await inTime(() => fetchBlockWithoutRules(client, hash, { profile, clock }))
      const frame = found && frameOfFlat(found.block)
      // Under rules, a block is stored without the node's own JSON fields.
      return frame && hasRules ? { block: frame.block, receipts: frame.receipts } : frame
    },
    async prove(header) {
      const trial = tryBlock && (await inTime(() => tryBlock(header)))
      if (trial?.kind !== 'proven') return undefined
      sources.push(trial.source)
      return decodeFrame(trial.frame.bytes, compress, 'covered')
    },
  }

  const { blocks, storedReceipts, head } = profile
  const oldest = Math.max(oldestAt(blocks, head), oldestAt(storedReceipts, head))
  const sample = await sampleChain(oldest, { reader, compress, clock })
  if (sample?.contents === undefined)
    return unknown('not measured, because the node has served no block with its receipts')

  const { genesis } = deps.chain
  const sizing = sizeChain(sample, { genesisHash: genesis.hash, hasRules, sources })
  const roomBytes = disk && freeDiskBytes(disk.path) - disk.freeDiskBytesMin
  const text = describeSizing(sizing, { roomBytes, ageSeconds: clock.wallMs() / 1_000 - sample.timestamp })
  return { finding: { topic: TOPIC, status: 'ok', text }, sizing }
}
