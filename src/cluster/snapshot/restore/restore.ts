/**
 * Restores a store from a snapshot. In an attached cluster this is one transaction, which creates an empty
 * store that reads its base state from the snapshot's chunks.
 *
 * A cluster that started at genesis imports all rows into its tables, because its frames and tries need them
 * there. Its snapshots are recognized by having plain (unhashed) slot keys.
 */
import { describeBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { Logger } from '#base/io/logger.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { SpaceClaim } from '#base/io/storage/disk-floor.ts'
import { type KeyValue, TABLES } from '#base/io/storage/key-value.ts'
import { hasGapAfter, joinCheckFromBounds } from '#cluster/snapshot/repository/feed-coverage.ts'
import { collectFault, type Repository } from '#cluster/snapshot/repository/repository.ts'
import { type ProgressCallback, withProgress } from '#cluster/snapshot/repository/verify.ts'
import { decodeJoinPoint, type JoinPoint } from '#store/base-state/join-point.ts'
import { initialiseOnSnapshot, fillFromSnapshot } from '#store/chunks/fill-store.ts'
import {
  blobsOf,
  bytesOf,
  isChecked,
  localBlobsOf,
  type Manifest,
  manifestName,
  type Run,
} from '#store/chunks/manifest.ts'
import { TRIE_PARTS } from '#store/chunks/trie-rows.ts'
import type { StoreView } from '#store/store-view.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { rowsOfTrie } from './import-trie.ts'

/** Blocks per transaction: about 20,000 rows on mainnet. */
const BLOCKS_AT_ONCE = 16

export interface RestoreDeps {
  readonly kv: KeyValue
  readonly repository: Repository
  /** The store's local directory of chunks. */
  readonly base: Repository
  /** Reserves space on the store's volume. It is needed only if `base` may be on another volume. */
  readonly space?: SpaceClaim
  readonly compress: Compressor
  readonly step: ProgressCallback
}

/**
 * Replaces the entire contents of the store with a snapshot. A snapshot with plain keys is imported in full;
 * any other becomes the store's base state, and its chunks are fetched later.
 *
 * @param trie whether a full import includes the state trie. Without a full import, the running replica adds
 *   it.
 * @throws Fault snapshot/*, store/*
 */
export async function restoreStore(
  manifest: Manifest,
  { trie, holds = 'all' }: { readonly trie: boolean; readonly holds?: StoreView['holds'] },
  deps: RestoreDeps,
): Promise<void> {
  const { kv, repository, compress } = deps
  const whole = decodeJoinPoint(await repository.get(manifest.joinPoint))
  const point = holds === 'all' ? whole : { ...whole, identity: { ...whole.identity, holds } }
  if (manifest.hasPlainKeys) return importInFull(manifest, { point, trie }, deps)

  // Delete the local manifests (chunk lists) of snapshots that were withdrawn because they may be wrong, or
  // the store would rebase onto one of them again.
  for (const { id } of (await deps.base.list()).found)
    if (await repository.isWithdrawn(id)) await deps.base.first.remove(manifestName(id))

  // Write the manifest only if it is missing, because a cloned volume already has it, and may be too full for a copy.
  if (!(await collectFault([], deps.base.manifest(manifest.id)))) await deps.base.publish(manifest)
  initialiseOnSnapshot(kv, { id: manifest.id, isVerified: isChecked(manifest), compress }, point)
}

/** Imports all rows and blocks of a snapshot into the store's tables, and reserves disk space for what is left. */
function importInFull(
  manifest: Manifest,
  { point, trie }: { readonly point: JoinPoint; readonly trie: boolean },
  deps: RestoreDeps,
): Promise<void> {
  const { kv, repository, compress, step, space = deps.base.first.space } = deps

  // Estimate the store's size by that of the chunks. This is a lower bound, because rows take more space in a store.
  const trieLayers = trie ? TRIE_PARTS.flatMap((part) => manifest.trie?.[part] ?? []) : []
  const bytes = bytesOf([...manifest.layers, ...trieLayers, manifest.blocks].flat())

  // Before each write, reserve the part of that size which the store's file does not have yet. That excludes
  // the tables' current size, and the file's free pages.
  const reserveRemainder = (): void =>
    space?.hold(TABLES.reduce((left, table) => left - kv.bytes(table), bytes - (kv.reusableBytes?.() ?? 0)))
  const write: KeyValue['write'] = (...args) => {
    reserveRemainder()
    return kv.write(...args)
  }
  space?.check(0)
  reserveRemainder()

  const state = withProgress('restoring the state', repository.state(manifest.layers), step)
  const trieRows = trie && manifest.trie ? rowsOfTrie(manifest.trie, repository) : undefined
  return fillFromSnapshot(
    { ...kv, write },
    { point, state, trieRows, blocks: framesIn(manifest.blocks, deps) },
    { compress, trie },
  ).finally(() => space?.hold(0))
}

/** Streams the decoded blocks of a run, in batches that each fit one transaction. */
async function* framesIn(blocks: Run, { repository, compress, step }: RestoreDeps): AsyncGenerator<Frame[]> {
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

export interface RestoreTarget {
  /** The feed that the process has read, and its position there. Undefined if its data directory is empty. */
  readonly cursor: Pick<Manifest, 'feed' | 'position'> | undefined
  /** Set if no option requests a snapshot. The process then starts normally even if none can be read. */
  readonly isOptional?: boolean
  /**
   * What the process needs from a snapshot. A replica needs the state, which is useless if the feed has
   * skipped a gap since. A master needs the checkpoint of the feed, which a gap does not invalidate.
   */
  readonly needs: 'state' | 'checkpoint'
  /**
   * A volume that may already contain a snapshot. Snapshots whose bottom layer, the full copy of the state
   * beneath their later changes, is on that volume are preferred to newer ones.
   */
  readonly local?: Repository | undefined
  readonly restore: (snapshot: Manifest) => Promise<void>
}

/**
 * Restores the newest usable snapshot at startup if the process has no data, or if the feed has been trimmed
 * past its position. If no snapshot fits, the process starts normally.
 * @throws Fault snapshot/* if a suitable snapshot may exist but cannot be read, options/invalid if `local` has
 *   a snapshot of another feed
 */
export async function restoreIfNeeded(
  { cursor, needs, restore, isOptional, local }: RestoreTarget,
  {
    feed,
    repository,
    log,
  }: { readonly feed: RecordLog; readonly repository: Repository; readonly log: Logger },
): Promise<void> {
  // Never replace the data of another feed.
  const identity = await feed.identity()
  if (cursor && cursor.feed !== identity) return

  // Refuse a volume with a snapshot of another feed, because the replica would later delete that snapshot as
  // unused.
  const foreign = (await local?.list())?.found.find((one) => one.feed !== identity)
  if (foreign !== undefined)
    throw new Fault(
      'options/invalid',
      `--base-datadir has the snapshot ${foreign.id}, which belongs to another feed: use another volume, or empty this one`,
    )

  // A process whose position is still on the feed can continue from there.
  if (cursor && cursor.position >= (await feed.bounds()).first) return

  // List the snapshots that have what the process needs, and from whose position it can join the feed.
  const { found, faults } = await repository.list()
  const whyNotJoinable = await joinCheckFromBounds(feed, found)
  const usable = found.filter(
    (one) => (needs === 'state' || one.checkpoint) && whyNotJoinable(one) === undefined,
  )

  for (const snapshot of await byPreference(usable, { needs, local }, repository)) {
    const facts = { snapshot: snapshot.id, block: describeBlock(snapshot.block) }
    // Look for a gap only in an attached cluster. A snapshot with plain keys is from a feed that started at
    // genesis, which has none.
    if (needs === 'state' && !snapshot.hasPlainKeys && (await hasGapAfter(feed, snapshot))) {
      log.warn(
        'skipping a snapshot from before a feed gap: create a new one from a replica with the full state',
        facts,
      )
      continue
    }

    log.info(
      cursor
        ? 'feed has been trimmed past the stored position: restoring a snapshot'
        : 'restoring a snapshot',
      facts,
    )
    try {
      return await restore(snapshot)
    } catch (error) {
      if (faultCode(error) !== 'snapshot/damaged') throw error
      log.error('snapshot is damaged: trying the previous one', { ...facts, reason: messageOf(error) })
      faults.push(error as Fault)
    }
  }

  // Nothing was restored. Fail if snapshots were requested and one could not be read. Otherwise start without
  // one, with a warning unless none was requested and none exists.
  if (faults[0] !== undefined && !isOptional) throw faults[0]
  if (isOptional && found.length + faults.length === 0) return
  log.warn('no snapshot found at which to join this feed', {
    reason: faults[0]?.message,
    locations: repository.locations.map(({ address }) => address),
  })
}

/**
 * Orders snapshots, given newest first, for a restore. First come those whose bottom layer is in `local`, and
 * then all others that have all their chunks. Snapshots that lack a chunk come last, because a store that has
 * started on one never goes back to an older one.
 *
 * For its state, a complete snapshot that has had the full check precedes all others, whose state a replica
 * could not serve before it has downloaded and hashed all of it.
 */
async function byPreference(
  snapshots: readonly Manifest[],
  { needs, local }: Pick<RestoreTarget, 'needs' | 'local'>,
  repository: Repository,
): Promise<Iterable<Manifest>> {
  if (snapshots.length <= 1) return snapshots

  const [isStored, isLocal] = await Promise.all([repository.inventory([]), local?.inventory([])])
  const withLocalBase = snapshots.filter(
    (one) => isLocal && one.layers[0]?.every(isLocal) && localBlobsOf(one).every(isStored),
  )
  const complete = snapshots.filter((one) => blobsOf(one).every(isStored))
  const preferred = [...withLocalBase, ...complete]
  const checked = needs === 'state' ? preferred.filter(isChecked) : []
  return new Set([...checked, ...preferred, ...snapshots])
}
