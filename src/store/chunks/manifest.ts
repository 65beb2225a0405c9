/**
 * The snapshot manifest: a JSON document that lists a snapshot's chunks. Its id is the keccak-256 hash of its
 * bytes. See docs/internals/snapshots.md for the format.
 *
 * A snapshot can build on an earlier one: it then reuses that snapshot's chunks, and adds a *layer* with only
 * the keys that have changed since. A *blob* is any file of a snapshot, and is named by the hash of its
 * content.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { fromUtf8, type Hex, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Horizon } from '#base/lib/options.ts'
import type { Blob, Chunk } from './chunk.ts'

/** Format version of manifests and chunks. It is independent of the store's schema. */
const SCHEMA = 3
/** The version of a manifest without state history. Release 0.4.0 reads it, and refuses to prune beside any other. */
const SCHEMA_WITHOUT_STATE_HISTORY = 2

/** Chunks whose keys ascend from one to the next. */
export type Run = readonly Chunk[]

/** Consecutive blocks of a history. */
export interface Segment {
  readonly first: number
  readonly last: BlockRef
  /** The total size of its chunks. */
  readonly bytes: number
  /** The blob that lists the segment's chunks, as a `Run` in JSON. */
  readonly index: Blob
}

/** The state history of consecutive finalized blocks (store/sealed/segment.ts). */
export interface SealedSegment extends Segment {
  /** The CRC-32C of its index, for readers that cannot wait for a hash. */
  readonly checksum: number
  /** The timestamps of its first and its last block, in seconds. */
  readonly times: readonly [first: number, last: number]
  /** The number of cleared storages and replaced codes that it does not have in full. */
  readonly unknown: number
  /** The ranges of blocks from `first - 1` on that lie in a healed gap of the feed, and so have no exact state. */
  readonly gaps: readonly (readonly [first: number, last: number])[]
  /** The generation of the feed from which it has its blocks, or 0 if they were imported. */
  readonly generation: number
}

export interface Manifest {
  readonly id: string
  readonly cluster: string
  /** The chain id in decimal. */
  readonly chainId: string
  readonly generation: number
  /** The feed's identity (`RecordLog.identity`). */
  readonly feed: string
  /** The feed position of the next record to read. */
  readonly position: number
  /**
   * Keccak-256 of the record before `position`. Comparing it with the feed shows whether the feed has lost
   * that record.
   */
  readonly lastDigest?: Hex | undefined
  readonly block: BlockRef
  readonly stateRoot: Hex
  /** Unix time in milliseconds. */
  readonly takenAtMs: number
  /**
   * The `takenAtMs` of the newest snapshot that this one builds on and whose state root was recomputed. It is
   * absent if this snapshot's own root was recomputed, so only releases up to 0.4.0 write it.
   */
  readonly checkedAtMs?: number | undefined
  /**
   * True for a cluster that started from genesis. A slot's value then starts with its unhashed key, if that
   * is known.
   */
  readonly hasPlainKeys: boolean
  /**
   * The state: first a layer with all keys, and then the layers of later changes from oldest to newest. Keys
   * are encoded as in keys.ts, and an empty value deletes its key.
   */
  readonly layers: readonly Run[]
  /** The rows of the state's trie (trie-rows.ts), in layers like the state. Only stores that keep a trie read it. */
  readonly trie?: { readonly storage: readonly Run[]; readonly accounts: readonly Run[] } | undefined
  /**
   * The feed's blocks, as far as the replica that took the snapshot had not pruned them. Each row maps a
   * block number (4 bytes) to the block's frame without the delta.
   */
  readonly blocks: Run
  /**
   * The blocks up to the feed's start block, ordered by `first`, in chunks like those of `blocks`. Segments may
   * overlap or leave gaps. A replica takes only as many as its `--block-history` asks for.
   */
  readonly history?: readonly Segment[] | undefined
  /** The state history, ordered by `first`. It reaches at least the snapshot's block. */
  readonly stateHistory?: readonly SealedSegment[] | undefined
  /** The windows of the replicas that have lately taken a snapshot. `stateHistory` is kept for the longest. */
  readonly stateWindows?: readonly { readonly window: Horizon; readonly takenAtMs: number }[] | undefined
  /** Hashes of the chunks that the newest blocks accessed, most used first. */
  readonly hot: readonly string[]
  /** The encoded join point (store/base-state/join-point.ts). */
  readonly joinPoint: Blob
  /**
   * A master's saved view of the feed up to `position`, from which a master can start without the older
   * records.
   */
  readonly checkpoint?: Blob | undefined
}

/** A snapshot that has not been published yet. */
export type Draft = Omit<Manifest, 'id'>

/**
 * Reports whether a snapshot has had the *full check*, which reads all of its state back, recomputes the
 * state root and compares it with the block's.
 */
export const isChecked = ({ checkedAtMs }: Pick<Draft, 'checkedAtMs'>): boolean => checkedAtMs === undefined

/** Returns when the last full check began, either of this snapshot or of one that it builds on. */
export const lastCheckMs = ({ checkedAtMs, takenAtMs }: Draft): number => checkedAtMs ?? takenAtMs

/** Returns the object name of the manifest with this id. */
export const manifestName = (id: string): string => `manifests/${id}`
/** Returns the object name of the chunk with this hash. */
export const chunkName = (hash: string): string => `chunks/${hash}`

/** Encodes manifest fields as JSON with the current schema, and returns the bytes and their id. */
export function encodeManifest(fields: object): { readonly id: string; readonly bytes: Uint8Array } {
  const schema = 'stateHistory' in fields && fields.stateHistory ? SCHEMA : SCHEMA_WITHOUT_STATE_HISTORY
  const bytes = utf8(JSON.stringify({ schema, ...fields }))
  return { id: idOf(bytes), bytes }
}

/**
 * Verifies a manifest's bytes against its id and decodes them.
 *
 * @throws Fault snapshot/damaged if the hash differs or the bytes are not JSON
 * @throws Fault snapshot/schema if this release cannot read the schema
 */
export function decodeManifest(id: string, bytes: Uint8Array): Manifest {
  if (idOf(bytes) !== id)
    throw new Fault('snapshot/damaged', `manifest ${id} is corrupt: its hash does not match its id`, { id })

  const { schema, ...fields } = objectIn(id, bytes)
  if (schema === SCHEMA || schema === SCHEMA_WITHOUT_STATE_HISTORY) return { ...fields, id } as Manifest

  throw new Fault(
    'snapshot/schema',
    `snapshot ${id} has unsupported schema ${schema} (this release reads ${SCHEMA}): use the release that wrote it, or delete ${manifestName(id)} from its location and create a new snapshot`,
    { id },
  )
}

function objectIn(id: string, bytes: Uint8Array): { readonly schema?: unknown } {
  try {
    return JSON.parse(fromUtf8(bytes)) ?? {}
  } catch (cause) {
    throw new Fault('snapshot/damaged', `the manifest ${id} is not JSON`, { id }, { cause })
  }
}

/**
 * Lists the blobs that every restore needs: state chunks, block chunks, the join point and any checkpoint.
 */
export function blobsOf({ layers, blocks, joinPoint, checkpoint }: Draft): Blob[] {
  return [...layers.flat(), ...blocks, joinPoint, ...(checkpoint ? [checkpoint] : [])]
}

/**
 * Lists the blobs that a replica keeps as files beside its store. It omits the blocks, which are imported
 * into the store.
 */
export function localBlobsOf(manifest: Draft): Blob[] {
  return blobsOf({ ...manifest, blocks: [] })
}

/** Lists every blob that a manifest references, including those of its trie, but not its history. */
export function allBlobsOf(manifest: Draft): Blob[] {
  return [...blobsOf(manifest), ...Object.values(manifest.trie ?? {}).flat(2)]
}

/** Lists the segments of a snapshot's blocks and of its state history. */
export function segmentsOf({ history = [], stateHistory = [] }: Draft): Segment[] {
  return [...history, ...stateHistory]
}

/** Returns the total size of the blobs in bytes. */
export function bytesOf(blobs: readonly Pick<Blob, 'bytes'>[]): number {
  return blobs.reduce((sum, { bytes }) => sum + bytes, 0)
}

function idOf(bytes: Uint8Array): string {
  return toHex(keccak256(bytes)).slice(2)
}
