/**
 * Fetches old blocks, or their state history, from other replicas (*peers*). If no replica has a block, they elect
 * one that fetches it from the node.
 *
 * Each replica has a random *rank*, and a *claim*: `none`, `candidate` or `fetching`. It reports both in
 * every response, with the range of blocks that it has.
 *
 * The election is mutual exclusion by flags (Burns and Lynch, 1980). A replica that finds a block nowhere
 * becomes a candidate, and then polls all its peers. It wins if none of them has a claim, and withdraws if
 * one is fetching or is a candidate of lower rank. Two replicas cannot both win, because each sets its claim
 * before it reads the other's. The losers copy the winner's blocks, and hold a new election when it gives up
 * its claim, stops answering or stalls.
 *
 * A partition can leave two winners. That only costs the node some calls, and the one of higher rank yields
 * later.
 */
import type { Clock, Timer } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import { anySignal } from '#base/lib/abort.ts'
import { Fault } from '#base/lib/fault.ts'
import type { BlockRange, BlockResponse, StateRequester } from '#cluster/link/codec/state-sync.ts'
import { hasBlock } from '#replica/state-sync/serve/backfill.ts'

/** All peers are polled again once the last poll is this old. */
const POLL_MS = 10_000
const POLL_TIMEOUT_MS = 5_000
/** How long an election waits for a peer that does not answer. It may be restarting, with the blocks on its disk. */
const GRACE_MS = 20_000
/** Interval between polls of a peer that has been failing for longer than `GRACE_MS`. */
const RETRY_MS = 30_000
/** How long this replica waits for peers that make no progress. */
const STALL_MS = 90_000
/** How long a peer is ignored after it has sent a wrong block, or withheld those that it claims to have. */
const BAN_MS = 600_000
/** After this long without a `read`, the connection is closed and the timer of `STALL_MS` is reset. */
const IDLE_MS = 30_000

/** What a peer reports in each response. `progress` changes while it works on blocks that it does not offer yet. */
export type PeerStatus = Omit<BlockResponse, 'frames'> & { readonly progress?: number }

export interface PeerRangesDeps<Status extends PeerStatus = PeerStatus> {
  /** What is fetched, for the log. */
  readonly what: 'blocks' | 'state history'
  /** Requests a range from a peer. A poll has a count of 0. */
  readonly ask: (
    request: StateRequester,
    range: BlockRange,
  ) => Promise<Status & Pick<BlockResponse, 'frames'>>
  /** Lists the link addresses of the other replicas, or returns undefined while they are being discovered. */
  readonly addresses: () => readonly string[] | undefined
  /** Opens a connection that lasts until the signal is aborted. */
  readonly dial: (address: string, signal: AbortSignal) => Promise<StateRequester>
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly signal: AbortSignal
}

interface Peer<Status extends PeerStatus = PeerStatus> {
  readonly address: string
  /** Its last response, unless a later request has failed. */
  status?: Status | undefined
  /** The times of the first and the latest request of its current series of failures. */
  failure?: { readonly sinceMs: number; readonly lastMs: number } | undefined
  bannedUntilMs: number
  /** The block that it failed to fetch in time. Its claim is ignored until it has that block. */
  stalledAt?: number
  connection?: { readonly request: Promise<StateRequester>; readonly end: AbortController } | undefined
}

/** Frames from the newest requested block down, and a function to call if they fail verification. */
export interface Received {
  readonly frames: readonly Uint8Array[]
  reject(): void
}

/** One replica's side of the protocol. Calls of `read` must not overlap. */
export class PeerRanges<Status extends PeerStatus = PeerStatus> {
  readonly #deps: PeerRangesDeps<Status>
  /** A random number that breaks ties in the election. The lower rank wins. */
  readonly #rank: number

  #claim: BlockResponse['claim'] = 'none'
  /** The block for which this replica last won. It avoids a log line for each repeated election at that block. */
  #electedAt: number | undefined

  #peers: Peer<Status>[] = []
  /** The peer that was asked for blocks last. Only its connection stays open. */
  #current: Peer<Status> | undefined

  #polledMs = Number.NEGATIVE_INFINITY
  /** When this replica began to wait for peers that have not delivered since. */
  #waitingSinceMs: number | undefined
  /** Fires `IDLE_MS` after the last `read`. */
  #idle: Timer | undefined

  /**
   * @param isAlone whether this replica has no way to learn of others. It cannot take part in an election, so
   * it has the lowest rank, and replicas that name it with `--state-from` copy its blocks.
   */
  constructor({ isAlone }: { readonly isAlone: boolean }, deps: PeerRangesDeps<Status>) {
    this.#deps = deps
    this.#rank = isAlone ? 0 : 1 + Math.floor(deps.random.unit() * 2 ** 48)
    deps.signal.addEventListener('abort', () => this.#idle?.cancel())
  }

  /** Returns this replica's rank and its present claim, for its responses to peers. */
  election(): Pick<BlockResponse, 'rank' | 'claim'> {
    return { rank: this.#rank, claim: this.#claim }
  }

  /**
   * Requests a range from the peers. The frames are not verified, and may be fewer than requested.
   *
   * @returns `pending` if a peer will have the blocks, and undefined if this replica is to fetch them from the node
   */
  async read(range: BlockRange): Promise<Received | 'pending' | undefined> {
    const { clock, signal } = this.#deps
    const listed = this.#updatePeers()
    if (listed === undefined) return 'pending'
    this.#idle?.cancel()

    if (listed === 'grown' || clock.nowMs() - this.#polledMs >= POLL_MS) await this.#poll()

    const result = (await this.#follow(range)) ?? (await this.#elect(range))
    if (result !== 'pending') this.#waitingSinceMs = undefined

    if (!signal.aborted)
      this.#idle = clock.after(IDLE_MS, () => {
        this.#waitingSinceMs = undefined
        this.#use(undefined)
      })
    return result
  }

  /** Polls the peers, and lists their statuses. Returns undefined while they are being discovered. */
  async survey(): Promise<readonly Pick<Peer<Status>, 'address' | 'status'>[] | undefined> {
    if (this.#updatePeers() === undefined) return undefined
    await this.#poll()
    return this.#trusted()
  }

  /** Gives up the claim, because the work is complete or cannot use the node for now. */
  release(): void {
    this.#claim = 'none'
  }

  /** Updates the list of peers. Returns whether it has a new one, or undefined while they are being discovered. */
  #updatePeers(): 'grown' | 'known' | undefined {
    const listed = this.#deps.addresses()
    if (listed === undefined) return undefined

    const known = new Map(this.#peers.map((peer) => [peer.address, peer]))
    this.#peers = listed.map(
      (address) => known.get(address) ?? { address, bannedUntilMs: Number.NEGATIVE_INFINITY },
    )
    return listed.every((address) => known.has(address)) ? 'known' : 'grown'
  }

  /**
   * Requests the range from a peer that has it, or else from the peer that is going to fetch it from the
   * node. Returns undefined if there is no such peer.
   */
  async #follow(range: BlockRange): Promise<Received | 'pending' | undefined> {
    const { random } = this.#deps
    for (let attempts = this.#peers.length; attempts > 0; attempts--) {
      // Prefer the peer that is already connected, and otherwise choose at random among those with the block.
      const withBlock = this.#trusted().filter(({ status }) => status && hasBlock(status, range.newest))
      const peer = withBlock[Math.floor(random.unit() * withBlock.length)] ?? this.#leader()
      if (peer === undefined) return undefined
      const asked = this.#current && withBlock.includes(this.#current) ? this.#current : peer

      // Withdraw a candidacy, and yield to a peer that is fetching. This replica may be fetching too, if one of
      // the two has replaced the other during a stall.
      if (this.#claim === 'candidate' || asked.status?.claim === 'fetching') this.#claim = 'none'

      this.#use(asked)
      const frames = (await this.#ask(asked, range)).slice(0, range.count)
      if (frames.length > 0) return { frames, reject: () => this.#ban(asked, 'it sent an invalid block') }

      // A peer that has the block but sends none is busy. Wait for such a peer, or for the one that is going
      // to fetch the block, and skip any other.
      const isBusy = asked.status !== undefined && hasBlock(asked.status, range.newest)
      if (!isBusy && this.#leader() !== asked) continue
      if (isBusy) this.#use(undefined)
      return this.#waitFor([asked], range, STALL_MS)
    }
    return undefined
  }

  /** Runs an election. Returns undefined if this replica has won, and so is to fetch the range from the node. */
  async #elect(range: BlockRange): Promise<Received | 'pending' | undefined> {
    const { clock, log } = this.#deps
    if (this.#claim === 'fetching') return undefined

    // Set the claim before reading those of the peers, so that two candidates cannot miss each other.
    this.#claim = 'candidate'
    await this.#poll()

    // Withdraw if a peer can provide the range, or if a peer has failed so recently that it may be restarting.
    const peers = this.#trusted()
    const isAwaited = ({ failure }: Peer): boolean =>
      failure !== undefined && clock.nowMs() - failure.sinceMs < GRACE_MS
    const hasProvider =
      this.#leader() !== undefined || peers.some(({ status }) => status && hasBlock(status, range.newest))
    if (hasProvider || peers.some(isAwaited)) {
      this.#claim = 'none'
      return (await this.#follow(range)) ?? 'pending'
    }

    // Wait for the candidates of higher rank, which withdraw as soon as they see this one. The limit is shorter than
    // `STALL_MS`, so that this replica stops waiting for them before they stop waiting for it.
    const rivals = peers.filter((peer) => claimOf(peer) === 'candidate')
    if (rivals.length > 0) return this.#waitFor(rivals, range, GRACE_MS)

    this.#claim = 'fetching'
    if (this.#deps.what === 'blocks' && peers.length > 0 && this.#electedAt !== range.newest)
      log.info('no other replica has older blocks: fetching them from the node', { from: range.newest })
    this.#electedAt = range.newest
    return undefined
  }

  /**
   * Returns the peer whose claim to fetch from the node takes precedence over this replica's, if there is
   * one. A fetching peer comes before a candidate, and a lower rank before a higher one. While this replica
   * is fetching, only a fetching peer of lower rank takes precedence.
   */
  #leader(): Peer<Status> | undefined {
    const byRank = this.#trusted().sort((a, b) => (a.status?.rank ?? 0) - (b.status?.rank ?? 0))
    const isLower = ({ status }: Peer): boolean => (status?.rank ?? 0) < this.#rank

    if (this.#claim === 'fetching')
      return byRank.find((peer) => claimOf(peer) === 'fetching' && isLower(peer))
    return (
      byRank.find((peer) => claimOf(peer) === 'fetching') ??
      byRank.find((peer) => claimOf(peer) === 'candidate' && isLower(peer))
    )
  }

  /**
   * Waits for peers that should provide the range. After `limitMs` without progress, it stops relying on
   * them: it bans a peer that has the block, and ignores the claim of one that has failed to fetch it.
   */
  #waitFor(peers: readonly Peer[], { newest }: BlockRange, limitMs: number): 'pending' {
    const { clock, log } = this.#deps
    this.#waitingSinceMs ??= clock.nowMs()
    if (clock.nowMs() - this.#waitingSinceMs < limitMs) return 'pending'

    this.#waitingSinceMs = undefined
    for (const peer of peers)
      if (peer.status && hasBlock(peer.status, newest)) this.#ban(peer, 'it sends no blocks')
      else {
        peer.stalledAt = newest
        log.warn('backfill of another replica has stalled: no longer waiting for it', {
          replica: peer.address,
          of: this.#deps.what,
        })
      }
    return 'pending'
  }

  /** Ignores a peer for `BAN_MS`. */
  #ban(peer: Peer, reason: string): void {
    const { clock, log } = this.#deps
    if (clock.nowMs() >= peer.bannedUntilMs)
      log.warn('ignoring a replica as a source of old blocks for a while', { replica: peer.address, reason })
    peer.bannedUntilMs = clock.nowMs() + BAN_MS
  }

  /** Returns the peers that are not banned. */
  #trusted(): Peer<Status>[] {
    const nowMs = this.#deps.clock.nowMs()
    // Leave out this replica itself, which `--state-from` may name too. It is recognised by its rank.
    return this.#peers.filter(
      ({ bannedUntilMs, status }) => nowMs >= bannedUntilMs && status?.rank !== this.#rank,
    )
  }

  /** Updates the peers' statuses with an empty request. A peer that has been failing for long is polled less often. */
  async #poll(): Promise<void> {
    const { clock } = this.#deps
    const isDue = ({ failure }: Peer): boolean =>
      failure === undefined ||
      failure.lastMs - failure.sinceMs < GRACE_MS ||
      clock.nowMs() - failure.lastMs >= RETRY_MS

    await Promise.all(
      this.#trusted()
        .filter(isDue)
        .map((peer) => this.#ask(peer, { newest: 0, count: 0 })),
    )
    this.#polledMs = clock.nowMs()
  }

  /** Sends one request and records the peer's status. Returns no frames if it fails. */
  async #ask(peer: Peer<Status>, range: BlockRange): Promise<readonly Uint8Array[]> {
    const { dial, ask, clock, signal } = this.#deps
    if (peer.connection === undefined) {
      const end = new AbortController()
      peer.connection = { end, request: dial(peer.address, anySignal(signal, end.signal)) }
    }

    // Only a poll needs a timeout here, because the connection itself limits the time of a transfer.
    const timeout = Promise.withResolvers<undefined>()
    const timer =
      range.count === 0 ? clock.after(POLL_TIMEOUT_MS, () => timeout.resolve(undefined)) : undefined
    const sent = peer.connection.request.then((request) => ask(request, range))
    const response = await Promise.race([sent, timeout.promise]).catch((error: unknown) => {
      if (!(error instanceof Fault) && !signal.aborted) throw error
    })
    timer?.cancel()

    if (!response || peer !== this.#current) disconnect(peer)
    if (!response) {
      peer.status = undefined
      peer.failure = { sinceMs: peer.failure?.sinceMs ?? clock.nowMs(), lastMs: clock.nowMs() }
      return []
    }

    if (response.progress !== peer.status?.progress && response.claim === 'fetching') {
      this.#waitingSinceMs = undefined
      delete peer.stalledAt
    }
    peer.status = { ...response, frames: [] }
    peer.failure = undefined
    return response.frames
  }

  /** Makes `peer` the one whose connection stays open, and closes that of the previous one. */
  #use(peer: Peer<Status> | undefined): void {
    if (this.#current !== undefined && this.#current !== peer) disconnect(this.#current)
    this.#current = peer
  }
}

/** Returns a peer's claim, or `none` if the peer is unreachable or still lacks the block at which it stalled. */
function claimOf({ status, stalledAt = Number.POSITIVE_INFINITY }: Peer): BlockResponse['claim'] {
  return status === undefined || status.from > stalledAt ? 'none' : status.claim
}

/** Requests a range of blocks from a peer. */
export const askForBlocks: PeerRangesDeps['ask'] = (request, range) => request('blocks', range)

function disconnect(peer: Peer): void {
  peer.connection?.end.abort()
  peer.connection = undefined
}
