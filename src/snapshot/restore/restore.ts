/**
 * Begins a store at a snapshot. Beside a running node that is one transaction: an empty top on the chunks. A cluster that
 * began at the genesis gets all rows into its tables, because its frames and its tries need them there.
 */
import { describeBlock } from '#chain/block/block-ref.ts'
import type { Frame } from '#chain/block/frame.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { Compress } from '#io/compress.ts'
import type { Logger } from '#io/logger.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import type { KeyValue } from '#io/storage/key-value.ts'
import { hasGapAfter, judgeByBounds } from '#snapshot/repository/joining.ts'
import type { Repository } from '#snapshot/repository/repository.ts'
import { type Step, stepped } from '#snapshot/repository/verify.ts'
import { decodeJoinPoint } from '#store/base-state/join-point.ts'
import { beginOnSnapshot, fillFromSnapshot } from '#store/chunks/fill-store.ts'
import { blobsOf, type Manifest, type Run } from '#store/chunks/manifest.ts'
import type { Snapshot } from '#store/snapshot.ts'
import { decodeFrame } from '#feed/codec/frame.ts'

/** Per transaction: about 20,000 rows on mainnet. */
const BLOCKS_AT_ONCE = 16

export interface RestoreParts {
  readonly kv: KeyValue
  readonly repository: Repository
  /** The store's own folder of chunks. */
  readonly base: Repository
  readonly compress: Compress
  readonly step: Step
}

/** Replaces all that the store has. @throws Fault snapshot/*, store/* */
export async function restoreStore(
  manifest: Manifest,
  { trie, holds = 'all' }: { readonly trie: boolean; readonly holds?: Snapshot['holds'] },
  parts: RestoreParts,
): Promise<void> {
  const { kv, repository, compress, step } = parts
  const whole = decodeJoinPoint(await repository.get(manifest.joinPoint))
  const point = holds === 'all' ? whole : { ...whole, identity: { ...whole.identity, holds } }
  if (manifest.hasPlainKeys) {
    const state = stepped('restoring the state', repository.state(manifest.layers), step)
    return fillFromSnapshot(
      kv,
      { point, state, blocks: framesIn(manifest.blocks, parts) },
      { compress, trie },
    )
  }
  if (trie)
    throw new Fault(
      'store/no-state',
      'the snapshot has no plain keys, so no state trie can be kept: leave --trie out',
    )
  await parts.base.publish('manifests', manifest)
  beginOnSnapshot(kv, manifest.id, point)
}

async function* framesIn(blocks: Run, { repository, compress, step }: RestoreParts): AsyncGenerator<Frame[]> {
  const count = Number(blocks.at(-1)?.last) + 1 - Number(blocks[0]?.first)
  let done = 0
  for await (const rows of repository.rows(blocks))
    while (rows.length > 0) {
      await step('restoring blocks', done / count)
      const frames = rows
        .splice(0, BLOCKS_AT_ONCE)
        .map(({ value }) => decodeFrame(value, compress, 'covered'))
      done += frames.length
      yield frames
    }
}

export interface Starter {
  /** How far it has read which feed; undefined if its folder is empty. */
  readonly place: Pick<Manifest, 'feed' | 'position'> | undefined
  /** No option asks for a snapshot, so the process also starts as usual if none can be read. */
  readonly isOptional?: boolean
  /** A gap in the feed makes the state of a snapshot void, but not what a master knows of the feed. */
  readonly takes: 'state' | 'checkpoint'
  readonly restore: (snapshot: Manifest) => Promise<void>
}

/**
 * Restores a starting process that is empty, or whose next record the feed has dropped. Without a snapshot
 * that fits, the process starts as usual.
 * @throws Fault snapshot/* if there may be one that cannot be read
 */
export async function restoreIfNeeded(
  { place, takes, restore, isOptional }: Starter,
  {
    feed,
    repository,
    log,
  }: { readonly feed: RecordLog; readonly repository: Repository; readonly log: Logger },
): Promise<void> {
  if (place && (place.feed !== (await feed.identity()) || place.position >= (await feed.bounds()).first))
    return
  const { found, faults } = await repository.list('manifests')
  const whyNot = await judgeByBounds(feed)
  const usable = found.filter((one) => (takes === 'state' || one.checkpoint) && whyNot(one) === undefined)
  const isThere = usable.length > 1 ? await repository.stock([]) : () => true
  // A store never goes back to an older snapshot, so one that lacks a chunk is the last choice.
  for (const snapshot of new Set([...usable.filter((one) => blobsOf(one).every(isThere)), ...usable])) {
    const facts = { snapshot: snapshot.id, block: describeBlock(snapshot.block) }
    // A feed that began at the genesis has no gaps, so it is not read.
    if (takes === 'state' && !snapshot.hasPlainKeys && (await hasGapAfter(feed, snapshot))) {
      log.warn(
        'a snapshot is from before a gap in the feed, and is not restored: create a new one at a replica with the whole state',
        facts,
      )
      continue
    }
    log.info(
      place ? 'the feed has dropped what this folder needs: restoring a snapshot' : 'restoring a snapshot',
      facts,
    )
    try {
      return await restore(snapshot)
    } catch (thrown) {
      if (faultCode(thrown) !== 'snapshot/damaged') throw thrown
      log.error('a snapshot is damaged: the one before it is tried', { ...facts, reason: messageOf(thrown) })
      faults.push(thrown as Fault)
    }
  }
  if (faults[0] !== undefined && !isOptional) throw faults[0]
  if (isOptional && found.length + faults.length === 0) return
  log.warn('there is no snapshot to join this feed at', {
    reason: faults[0]?.message,
    places: repository.places.map(({ address }) => address),
  })
}
