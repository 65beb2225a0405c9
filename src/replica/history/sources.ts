/**
 * The other places that have state history: peers and snapshots. A *survey* asks each for its *offer*, the segments
 * that can be copied from it. Peers also elect the one that imports from a node, as they do for old blocks.
 */
import * as v from 'valibot'
import type { Clock } from '#base/io/clock.ts'
import type { ObjectFiles, ObjectStore } from '#base/io/storage/object-store.ts'
import { Fault } from '#base/lib/fault.ts'
import { boundedArray, integer, matching, parse } from '#base/lib/schema.ts'
import type { SegmentsResponse, StateHandlers, StateRequester } from '#cluster/link/codec/state-sync.ts'
import { objectReadHandlers, peerObjects } from '#cluster/snapshot/repository/peer.ts'
import type { Repository } from '#cluster/snapshot/repository/repository.ts'
import { PeerRanges, type PeerRangesDeps } from '#replica/backfill/peer-ranges.ts'
import type { SealedSegment } from '#store/chunks/manifest.ts'
import { bottomOf, chainBelow } from '#store/sealed/segment.ts'

/** How long the list of snapshots is reused, unless the caller asks for a fresh one. */
const RELIST_MS = 600_000
const SEGMENTS_MAX = 100_000

/** What a peer sends beside its range and its part in the election. */
export interface Listing {
  readonly feed: string
  /** True if the peer can seal the history that it has only in its store. */
  readonly canSeal: boolean
  /** True if its window is long enough for an import, but the operator has not allowed one. */
  readonly isUnconfirmed: boolean
  readonly segments: readonly SealedSegment[]
}

export interface Offer extends Omit<Listing, 'feed'> {
  readonly name: string
  /** The oldest block whose state it has, along with that of all later ones. */
  readonly from: number
  readonly locations: readonly ObjectStore[]
}

export interface Survey {
  readonly offers: readonly Offer[]
  /** False if a peer has not answered. */
  readonly isComplete: boolean
  /** True if a peer is importing, so that it will soon have more. */
  readonly isImporting: boolean
}

export interface SourceDeps extends Omit<PeerRangesDeps<SegmentsResponse>, 'ask' | 'what'> {
  /** The storage of snapshots, if there is any. */
  readonly snapshots: Repository | undefined
}

/** One replica's access to its peers and to the snapshots. */
export class Sources {
  readonly peers: PeerRanges<SegmentsResponse>
  readonly #deps: SourceDeps

  /** The block up to which peers are asked to seal, or 0. */
  #cutAt = 0
  #locations = new Map<string, ObjectStore>()
  #snapshot: { readonly offer: Offer | undefined; readonly atMs: number } | undefined

  constructor({ isAlone }: { readonly isAlone: boolean }, deps: SourceDeps) {
    this.#deps = deps
    this.peers = new PeerRanges(
      { isAlone },
      {
        ...deps,
        what: 'state history',
        ask: async (request) => ({ ...(await request('segments', { cutAt: this.#cutAt })), frames: [] }),
      },
    )
  }

  /** Asks all sources of a feed. Returns undefined while the peers are still being discovered. */
  async survey(
    feed: string,
    { cutAt = 0, relists }: { readonly cutAt: number | undefined; readonly relists: boolean },
  ): Promise<Survey | undefined> {
    this.#cutAt = cutAt
    const peers = await this.peers.survey()
    if (peers === undefined) return undefined

    this.#locations = new Map(
      peers.map(({ address }) => [address, this.#locations.get(address) ?? this.#openPeer(address)]),
    )

    // A peer may be known by two addresses, but has one rank. Only rank 0 is shared.
    const offers: Offer[] = []
    const distinct = new Map(peers.map((peer) => [peer.status?.rank || peer.address, peer]))
    for (const { address, status } of distinct.values()) {
      const listing = status && decodeListing(status.listing)
      if (status === undefined || listing?.feed !== feed || status.from > status.to) continue
      const locations = [this.#locations.get(address) as ObjectStore]
      offers.push({ name: address, from: status.from, ...listing, locations })
    }

    // Put the snapshot first, because copying from it costs no replica anything.
    const snapshot = await this.#snapshotOffer(feed, relists)
    return {
      offers: snapshot ? [snapshot, ...offers] : offers,
      isComplete: peers.every(({ status }) => status !== undefined),
      isImporting: peers.some(({ status }) => status?.claim === 'fetching'),
    }
  }

  /** Opens a peer's chunks, which are downloaded like those of its snapshot. */
  #openPeer(address: string): ObjectStore {
    const { dial, clock, signal } = this.#deps
    const dialSealed = async (until: AbortSignal): Promise<StateRequester> => {
      const request = await dial(address, until)
      return (name, values) =>
        request(name === 'getObject' ? ('getSealedObject' as typeof name) : name, values)
    }
    return peerObjects(address, { dial: dialSealed, clock }, signal)
  }

  /** Returns the offer of the feed's newest snapshot, which has taken over the history of the earlier ones. */
  async #snapshotOffer(feed: string, relists: boolean): Promise<Offer | undefined> {
    const { snapshots, clock } = this.#deps
    if (snapshots === undefined) return undefined
    if (this.#snapshot && !relists && clock.nowMs() - this.#snapshot.atMs < RELIST_MS)
      return this.#snapshot.offer

    const { found, faults } = await snapshots.list()
    const { stateHistory: segments, block } = found.find((one) => one.feed === feed && one.stateHistory) ?? {}
    const offer = segments &&
      block && {
        name: `the snapshot of block ${block.number}`,
        from: bottomOf(chainBelow(segments, block.number)),
        canSeal: false,
        isUnconfirmed: false,
        segments,
        locations: snapshots.locations,
      }

    this.#snapshot = offer || faults.length === 0 ? { offer, atMs: clock.nowMs() } : undefined
    return offer
  }
}

/** The response to a survey of a replica that keeps no history for the cluster. */
export const NO_SEGMENTS: SegmentsResponse = {
  listing: '{}',
  from: 1,
  to: 0,
  rank: Number.MAX_SAFE_INTEGER,
  claim: 'none',
  progress: 0,
}

/** Creates the handler from which peers download a replica's chunks. */
export function sealedObjectHandlers(objects: ObjectStore, files: ObjectFiles, clock: Clock): StateHandlers {
  const { getObject } = objectReadHandlers(objects, files, { clock })
  return getObject ? { getSealedObject: getObject } : {}
}

const range = v.tuple([integer(), integer()])
const LISTING = v.object({
  feed: v.string(),
  canSeal: v.boolean(),
  isUnconfirmed: v.boolean(),
  segments: boundedArray(
    v.object({
      first: integer(1),
      last: v.object({ number: integer(1), hash: matching('a block hash', /^0x[\da-f]{64}$/) }),
      bytes: integer(),
      index: v.object({ hash: matching('a hash', /^[\da-f]{64}$/), bytes: integer() }),
      checksum: integer(),
      times: range,
      unknown: integer(),
      gaps: boundedArray(range, SEGMENTS_MAX),
      generation: integer(),
    }),
    SEGMENTS_MAX,
  ),
})

/** Decodes a peer's listing. Returns undefined if it is malformed. */
function decodeListing(text: string): Listing | undefined {
  try {
    return parse<unknown>(
      LISTING,
      JSON.parse(text),
      (problem) => new Fault('state-sync/malformed', problem),
    ) as Listing
  } catch (error) {
    if (error instanceof Fault || error instanceof SyntaxError) return undefined
    throw error
  }
}
