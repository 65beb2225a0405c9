/**
 * The state of the fork choice machine and its encoding, which is stored with every block and included in
 * snapshots. The bytes are versioned and deterministic. They are small, because they contain no frames and
 * the canonical chain comes from the store.
 *
 * A producer is a master that writes to the feed, and a head event is its record of its node's head, safe and
 * finalized blocks. The base is the block from which the feed starts.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Level } from '#ethereum/chain/block/frame.ts'
import { fromUtf8, type Hex, utf8 } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Mismatch } from './effects.ts'
import type { FramePart, HeadEvent, Phase } from '#cluster/feed/records/records.ts'
import type { SideBlock } from './tree.ts'
import type { Rollbacks } from '#ethereum/chain/block/decided-head.ts'

const VERSION = 1

/** The fields of a head event that fork choice needs. */
export type StoredHeadEvent = Omit<HeadEvent, 'kind'>

export interface ProducerState {
  /** Increases each time that the master restarts. */
  epoch: number
  /** A random number that distinguishes two processes with the same id and epoch. */
  incarnation: bigint
  /** True once the alarm `duplicateId` has been raised for a second incarnation in this epoch. */
  twinReported: boolean
  /** Position of its newest record. */
  lastPosition: number
  /** Positions of its last three heartbeats, ascending. They determine whether other masters are down. */
  lastHeartbeats: number[]
  /** The phase in its latest heartbeat, such as `syncing` or `serving`. */
  phase: Phase | undefined
  /**
   * Its newest head event, with the position of its record. `judged` is false until the event has been
   * evaluated.
   */
  event: { readonly position: number; readonly event: StoredHeadEvent; judged: boolean } | undefined
  /**
   * The frame that it is in the middle of publishing, with the number of its parts (records) that have been
   * read.
   */
  unfinished: (Omit<FramePart, 'kind' | 'index' | 'bytes'> & { received: number }) | undefined
}

/** The delta hash in a block's first complete frame, with its producer and level. */
export interface FirstFrame {
  readonly hash: BlockHash
  readonly producer: string
  readonly deltaHash: Hex
  readonly level: Level
}

export interface FeedState {
  readonly cluster: string
  /** Number of an attached feed's start block. Null if the feed began at a genesis. */
  startBlockNumber: number | null
  /** True if the head may be rewound, as configured in the feed's settings. */
  allowRewind: boolean
  /**
   * The highest schema (version of the encoding) of all records so far, which is the one that masters write.
   */
  schema: number
  head: BlockRef
  /** The safe and finalized heads reported by the nodes. They may be below the base of the feed. */
  safe: BlockRef
  finalized: BlockRef
  /** The block at or below which nothing is ever undone. It is the base until a higher block is finalized. */
  floor: BlockRef
  /** The producer whose head event last moved the head. */
  leader: string | undefined
  /** The highest number that the head ever had. */
  highest: number
  /** When, and from how high, the head and the safe block were lowered. Undefined if they never were. */
  rollbacks?: Rollbacks
  readonly producers: Map<string, ProducerState>
  /**
   * The delta hashes of the latest complete frames, oldest first, for comparison with later frames.
   */
  firstFrames: FirstFrame[]
  /** The first block for which two masters have published different changes. It is never cleared. */
  mismatch?: Mismatch
  /** The highest block with a frame of level `healing`, on any branch since the base. */
  healingTo?: number
}

export interface StoredState {
  readonly state: FeedState
  readonly side: readonly SideBlock[]
}

/**
 * Serialises the fork-choice state and its side blocks, which are the non-canonical blocks that have a frame.
 */
export function encodeState({ state, side }: StoredState): Uint8Array {
  // List the fields explicitly, so that the order of the keys does not depend on the order in which they were
  // set.
  const producers = [...state.producers].map(([id, producer]) => {
    const { epoch, incarnation, twinReported, lastPosition, lastHeartbeats, phase, event, unfinished } =
      producer
    const written = { epoch, incarnation: String(incarnation), twinReported, lastPosition, lastHeartbeats }
    return [id, { ...written, phase, event, unfinished }]
  })

  const {
    cluster,
    startBlockNumber,
    allowRewind,
    schema,
    head,
    safe,
    finalized,
    floor,
    leader,
    highest,
    firstFrames,
  } = state
  const heads = {
    version: VERSION,
    cluster,
    startBlockNumber,
    allowRewind,
    schema,
    head,
    safe,
    finalized,
    floor,
    leader,
    highest,
  }

  const { mismatch, healingTo, rollbacks } = state
  return utf8(JSON.stringify({ ...heads, mismatch, healingTo, rollbacks, producers, firstFrames, side }))
}

/**
 * Decodes the result of `encodeState`.
 *
 * @throws Fault feed/machine-state if the bytes are invalid or have another version
 */
export function decodeState(bytes: Uint8Array): StoredState {
  try {
    const { version, producers, side, agree, fenced, ...rest } = JSON.parse(fromUtf8(bytes))

    // Reject other versions. Also reject a state that uses a removed feature: a quorum of masters (`agree`),
    // or `drover fence` (`fenced`).
    if (version !== VERSION)
      throw new Error(`it has version ${version}, but this release reads version ${VERSION}`)
    if (agree > 1 || fenced?.length > 0)
      throw new Error('its feed has a master quorum or a fence, and must be replaced by a new generation')

    const state: FeedState = {
      // Restore the fields that JSON omits when they are undefined.
      leader: undefined,
      ...rest,
      producers: new Map(
        producers.map(([id, producer]: [string, { incarnation: string }]) => [
          id,
          {
            phase: undefined,
            event: undefined,
            unfinished: undefined,
            ...producer,
            incarnation: BigInt(producer.incarnation),
          },
        ]),
      ),
    }
    return { state, side }
  } catch (cause) {
    throw new Fault(
      'feed/machine-state',
      `cannot decode the stored fork choice state: ${messageOf(cause)}. Remove the store and start again`,
      {},
      { cause },
    )
  }
}
