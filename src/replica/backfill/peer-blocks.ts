/**
 * Fetches old blocks from other replicas, and elects the one replica that fetches from the node those that none has.
 *
 * The election is mutual exclusion by flags (Burns and Lynch, 1980). A replica that finds a block nowhere becomes a
 * candidate, and then polls all its peers. It wins if none of them has a claim, and withdraws if one is fetching or is a
 * candidate of lower rank. Two replicas cannot both win, because each sets its claim before it reads the other's. The
 * others copy the winner's blocks, and hold a new election when it gives up its claim, stops answering or stalls.
 *
 * A partition can leave two winners. That only costs the node some calls, and the one of higher rank yields later.
 */
import type { Clock, Timer } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import { anySignal } from '#base/lib/abort.ts'
import { Fault } from '#base/lib/fault.ts'
import type { BlockRange, BlockResponse, StateRequester } from '#cluster/link/codec/state-sync.ts'
import { hasBlock } from '#replica/state-sync/serve/backfill.ts'

/** Age at which all peers are polled again. */
const POLL_MS = 10_000
const POLL_TIMEOUT_MS = 5_000
/** How long an election waits for a peer that does not answer. It may be restarting, with the blocks on its disk. */
const GRACE_MS = 20_000
/** Interval between attempts at a peer that is no longer waited for. */
const RETRY_MS = 30_000
/** How long this replica waits for peers that make no progress. */
const STALL_MS = 90_000
/** How long a peer is ignored after it has sent a wrong block, or withheld those that it claims to have. */
const BAN_MS = 600_000
/** After this long without a call, the connection is closed and a wait for peers starts anew. */
const IDLE_MS = 30_000

export interface PeerBlocksDeps {
  /** Lists the link addresses of the other replicas, or returns undefined while they are being discovered. */
  readonly addresses: () => readonly string[] | undefined
  /** Opens a connection that lasts until the signal is aborted. */
  readonly dial: (address: string, signal: AbortSignal) => Promise<StateRequester>
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly signal: AbortSignal
}

interface Peer {
  readonly address: string
  /** Its last response, unless a later request has failed. */
  status?: Omit<BlockResponse, 'frames'> | undefined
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

/** One replica's side of the protocol. Call `read` once at a time. */
export class PeerBlocks {
  readonly #deps: PeerBlocksDeps
  readonly #rank: number
  #claim: BlockResponse['claim'] = 'none'
  /** The block for which it last won. While no node provides that block, the election is repeated. */
  #electedAt: number | undefined
  #peers: Peer[] = []
  /** The peer that was asked for blocks last. Only its connection stays open. */
  #current: Peer | undefined
  #polledMs = Number.NEGATIVE_INFINITY
  #waitingSinceMs: number | undefined
  #idle: Timer | undefined

  /**
   * @param isAlone whether this replica has no way to learn of others. It cannot take part in an election, so it has
   *   the lowest rank, and those that name it with `--state-from` follow it.
   */
  constructor({ isAlone }: { readonly isAlone: boolean }, deps: PeerBlocksDeps) {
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
    const { addresses, clock, signal } = this.#deps
    const listed = addresses()
    if (listed === undefined) return 'pending'
    this.#idle?.cancel()
    const known = new Map(this.#peers.map((peer) => [peer.address, peer]))
    this.#peers = listed.map(
      (address) => known.get(address) ?? { address, bannedUntilMs: Number.NEGATIVE_INFINITY },
    )
    if (clock.nowMs() - this.#polledMs >= POLL_MS || listed.some((address) => !known.has(address)))
      await this.#poll()
    const result = (await this.#follow(range)) ?? (await this.#elect(range))
    if (result !== 'pending') this.#waitingSinceMs = undefined
    if (!signal.aborted)
      this.#idle = clock.after(IDLE_MS, () => {
        this.#waitingSinceMs = undefined
        this.#use(undefined)
      })
    return result
  }

  /** Gives up the claim, because backfill is complete or cannot use the node for now. */
  release(): void {
    this.#claim = 'none'
  }

  /** Asks a peer that has the range, or else the one whose claim precedes this replica's. */
  async #follow(range: BlockRange): Promise<Received | 'pending' | undefined> {
    const { random } = this.#deps
    for (let attempts = this.#peers.length; attempts > 0; attempts--) {
      const holders = this.#trusted().filter(({ status }) => status && hasBlock(status, range.newest))
      const peer = holders[Math.floor(random.unit() * holders.length)] ?? this.#leader()
      if (peer === undefined) return undefined
      const asked = this.#current && holders.includes(this.#current) ? this.#current : peer
      // Two replicas may be fetching, if one has replaced the other during a stall.
      if (this.#claim === 'candidate' || asked.status?.claim === 'fetching') this.#claim = 'none'
      this.#use(asked)
      const frames = (await this.#ask(asked, range)).slice(0, range.count)
      if (frames.length > 0) return { frames, reject: () => this.#ban(asked, 'it sent an invalid block') }
      const isBusy = asked.status !== undefined && hasBlock(asked.status, range.newest)
      if (!isBusy && this.#leader() !== asked) continue
      if (isBusy) this.#use(undefined)
      return this.#waitFor([asked], range, STALL_MS)
    }
    return undefined
  }

  async #elect(range: BlockRange): Promise<Received | 'pending' | undefined> {
    const { clock, log } = this.#deps
    if (this.#claim === 'fetching') return undefined
    this.#claim = 'candidate'
    await this.#poll()
    const peers = this.#trusted()
    const isAwaited = ({ failure }: Peer): boolean =>
      failure !== undefined && clock.nowMs() - failure.sinceMs < GRACE_MS
    const isAnswered = this.#leader() || peers.some(({ status }) => status && hasBlock(status, range.newest))
    if (isAnswered || peers.some(isAwaited)) {
      this.#claim = 'none'
      return (await this.#follow(range)) ?? 'pending'
    }
    const rivals = peers.filter((peer) => claimOf(peer) === 'candidate')
    // They withdraw as soon as they see this candidate. This wait must end before theirs for it does.
    if (rivals.length > 0) return this.#waitFor(rivals, range, GRACE_MS)
    this.#claim = 'fetching'
    if (peers.length > 0 && this.#electedAt !== range.newest)
      log.info('no other replica has older blocks: fetching them from the node', { from: range.newest })
    this.#electedAt = range.newest
    return undefined
  }

  /** Returns the peer that this replica must leave the node to. */
  #leader(): Peer | undefined {
    const byRank = this.#trusted().sort((a, b) => (a.status?.rank ?? 0) - (b.status?.rank ?? 0))
    const isLower = ({ status }: Peer): boolean => (status?.rank ?? 0) < this.#rank
    if (this.#claim === 'fetching')
      return byRank.find((peer) => claimOf(peer) === 'fetching' && isLower(peer))
    return (
      byRank.find((peer) => claimOf(peer) === 'fetching') ??
      byRank.find((peer) => claimOf(peer) === 'candidate' && isLower(peer))
    )
  }

  /** Waits for peers, but stops relying on them once there has been no progress for too long. */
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
        })
      }
    return 'pending'
  }

  #ban(peer: Peer, reason: string): void {
    const { clock, log } = this.#deps
    if (clock.nowMs() >= peer.bannedUntilMs)
      log.warn('ignoring a replica as a source of old blocks for a while', { replica: peer.address, reason })
    peer.bannedUntilMs = clock.nowMs() + BAN_MS
  }

  #trusted(): Peer[] {
    const nowMs = this.#deps.clock.nowMs()
    // `--state-from` may name this replica too.
    return this.#peers.filter(
      ({ bannedUntilMs, status }) => nowMs >= bannedUntilMs && status?.rank !== this.#rank,
    )
  }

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
  async #ask(peer: Peer, range: BlockRange): Promise<readonly Uint8Array[]> {
    const { dial, clock, signal } = this.#deps
    if (peer.connection === undefined) {
      const end = new AbortController()
      peer.connection = { end, request: dial(peer.address, anySignal(signal, end.signal)) }
    }
    const timeout = Promise.withResolvers<undefined>()
    // The connection itself limits the time of a transfer.
    const timer =
      range.count === 0 ? clock.after(POLL_TIMEOUT_MS, () => timeout.resolve(undefined)) : undefined
    const sent = peer.connection.request.then((request) => request('blocks', range))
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
    const { frames, ...status } = response
    peer.status = status
    peer.failure = undefined
    return frames
  }

  #use(peer: Peer | undefined): void {
    if (this.#current !== undefined && this.#current !== peer) disconnect(this.#current)
    this.#current = peer
  }
}

function claimOf({ status, stalledAt = Number.POSITIVE_INFINITY }: Peer): BlockResponse['claim'] {
  return status === undefined || status.from > stalledAt ? 'none' : status.claim
}

function disconnect(peer: Peer): void {
  peer.connection?.end.abort()
  peer.connection = undefined
}
