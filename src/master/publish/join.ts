/**
 * Joins a starting master to the feed, after it has read the feed to its end and taken the next epoch (run
 * number) of its id. The master adopts the feed's *generation record*, the first record, which names the
 * cluster, the chain and the start block. If the feed is empty, the master writes one. If two masters write
 * one concurrently, both adopt the first. Nothing else is published before this.
 */
import { fromHex, utf8 } from '#base/lib/bytes.ts'
import { assert } from '#base/lib/assert.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Disk } from '#base/io/storage/disk.ts'
import { decodeRecord, encodeRecord } from '#cluster/feed/codec/record.ts'
import { isWithin, rangeText, RECORD_VERSIONS_WRITTEN } from '#cluster/net/versions.ts'
import { type FeedLink, isTransient } from '#master/feed/feed-link.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { ChainSource } from '#master/chain/chain-source.ts'
import type { StoreIdentity } from '#store/identity.ts'
import { digestOf } from '#cluster/feed/codec/truncation.ts'
import { readCheckpoint } from './checkpoint.ts'

const CLUSTER_ID_BYTES = 8

interface JoinOptions {
  readonly cluster: string | undefined
  readonly generation?: number
  readonly schema?: number
}

interface JoinDeps {
  readonly link: FeedLink
  readonly readBack: ReadBack
  readonly chain: Pick<ChainSource, 'newFeed' | 'accept'>
  /** The master's data directory. */
  readonly folder?: Disk | undefined
}

/**
 * Adopts or creates the feed's generation record, and checks it against the options. Returns the identity of
 * the cluster, chain and feed, which a store must match. If the connection to the feed is lost, it reconnects
 * and tries again.
 *
 * @throws Fault master/foreign-generation, master/foreign-cluster, master/old-schema,
 *   and the errors of `chain` and FeedLink.recover
 */
export async function joinFeed(
  options: JoinOptions,
  deps: JoinDeps,
  signal: AbortSignal,
): Promise<StoreIdentity> {
  const { link, readBack, chain } = deps

  while (readBack.generation() === undefined) {
    try {
      await writeGeneration(options, deps)
      break
    } catch (error) {
      if (!isTransient(error)) throw error
      await link.recover(signal)

      // Number the next record after this master's last one on the feed, because the append may have been
      // lost.
      readBack.resumeSequence()
    }
  }

  // Check the feed's first generation record, which another master may have written.
  const found = readBack.generation()
  assert(found !== undefined, 'an appended generation is read back')
  await chain.accept(found.body)
  checkSchema(readBack.schema())
  if (options.cluster !== undefined && options.cluster !== found.cluster)
    throw new Fault(
      'master/foreign-cluster',
      `the feed belongs to cluster ${found.cluster}, not to ${options.cluster}`,
      {
        feed: found.cluster,
        wanted: options.cluster,
      },
    )

  return {
    cluster: found.cluster,
    chainId: found.body.chainId,
    genesisHash: found.body.genesisHash,
    generation: found.body.generation,
    feed: link.identity,
  }
}

/** Writes a generation record and reads it back, unless the feed has gained one in the meantime. */
async function writeGeneration(
  options: JoinOptions,
  { link, readBack, chain, folder }: JoinDeps,
): Promise<void> {
  // If this feed has lost even its first record, reuse the generation record from the checkpoint, the view of
  // the feed that the last run has saved. The stores that have read that record need the same cluster and
  // start block.
  const saved = folder && (await readCheckpoint(folder))
  const lost = saved?.identity === link.identity ? decodeRecord(fromHex(saved.state.generation)) : undefined
  const cluster =
    options.cluster ?? lost?.cluster ?? digestOf(utf8(link.identity)).slice(-2 * CLUSTER_ID_BYTES)
  const feed =
    lost?.body.kind === 'generation'
      ? lost.body
      : { ...(await chain.newFeed()), generation: options.generation ?? 1 }

  // Check the feed again, because `newFeed` may have waited for the node for hours.
  await link.readToEnd()
  if (readBack.generation() !== undefined) return

  const record = readBack.envelope(feed, cluster)
  await link.append([encodeRecord({ ...record, schema: lost?.schema ?? options.schema ?? record.schema })])
  await link.readToEnd()
}

/**
 * Rejects a feed whose schema (the version of its record format) is too old. A schema that is too new is
 * rejected when its first record is read.
 */
function checkSchema(schema = RECORD_VERSIONS_WRITTEN.to): void {
  if (isWithin(schema, RECORD_VERSIONS_WRITTEN)) return
  throw new Fault(
    'master/old-schema',
    `the feed has schema ${schema}, but a master of this release writes ${rangeText(RECORD_VERSIONS_WRITTEN)}: run "drover feed upgrade" with the previous release, then restart this master`,
    { schema },
  )
}
