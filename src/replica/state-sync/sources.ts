/**
 * Builds the sources of state sync from the options and from gossip: an imported dump, other replicas, reth's
 * database, and the P2P ports of nodes that the operator or a master names. Also fetches join points from other replicas.
 */
import { type Exchange, openExchange } from '#cluster/net/exchange.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { anySignal } from '#base/lib/abort.ts'
import type { Clock } from '#base/io/clock.ts'
import type { PeerAddress, PeerDialer } from '#base/io/net/peer.ts'
import type { Transport } from '#base/io/net/transport.ts'
import type { PeerTable } from '#cluster/net/peers.ts'
import type { Random } from '#base/io/random.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { createThrottle } from '#store/progress/throttle.ts'
import { decodeJoinPoint, type FetchJoinPoint, type JoinPoint } from '#store/base-state/join-point.ts'
import { withView, type Store } from '#store/store.ts'
import { type StateRequester, createStateRequester } from '#cluster/link/codec/state-sync.ts'
import { measureMaster } from '#cluster/link/measure.ts'
import { nearestFirst } from '#cluster/net/distance.ts'
import type { RoundTripView } from '#cluster/net/round-trip.ts'
import { importSource, type VerifiedDump } from './import/import-source.ts'
import { PIPELINE_DEPTH } from './limits.ts'
import { memberSource } from './member-source.ts'
import { type StateSyncOptions, syncsFromNode } from './options.ts'
import type { RethSource } from './reth/reth-source.ts'
import { clientSource } from './snap/client-source.ts'
import { CHECK_FILTERS, dialClient, refusalIn } from '#ethereum/devp2p/dial-client.ts'
import { hostOfLink, ownEnode, parseEnode } from '#ethereum/devp2p/enode.ts'
import { dialSnap } from '#ethereum/devp2p/peer.ts'
import { blockToRead, ownChain, type Source, type SourceCandidate } from './source.ts'
import { notReady, withSyncedState } from './store-reads.ts'

/** How this replica identifies itself to other members. */
interface Caller {
  readonly id: string
  readonly secret: string | undefined
}

export interface SourceOptions
  extends Caller,
    Pick<StateSyncOptions, 'stateMode' | 'stateFrom' | 'stateSyncEnodes' | 'syncDutyCyclePercent'> {
  readonly masters: readonly string[]
}

/** Link addresses discovered through gossip. They change while the replica runs. */
export interface DiscoveredPeers {
  /** The addresses in `--masters`, if that option is set. */
  readonly masters: readonly string[]
  /**
   * The replicas that serve state (`servers`), or undefined if the options choose them. A server admits only
   * a few syncing replicas at once, by leasing each a *slot*. `slot` lists the server that has admitted this
   * replica, if any, and `full` the servers that have the whole state.
   */
  readonly state:
    | {
        readonly servers: readonly string[]
        readonly slot: readonly string[]
        readonly full: readonly string[]
        /** Whether this replica, with `--state sync`, leaves the download from a node to another replica. */
        readonly isFollowing?: boolean
      }
    | undefined
  /** The replicas to ask for a join point, best first. */
  readonly joinFrom?: readonly string[]
  /** The members that serve snapshots, best first. Undefined if this replica fetches none from members. */
  readonly snapshots: readonly string[] | undefined
  /** The other live replicas, which backfill takes blocks from. Undefined until the members are known. */
  readonly replicas?: readonly string[] | undefined
}

export interface CallDeps {
  readonly found?: (() => DiscoveredPeers) | undefined
  readonly transport: Transport
  readonly peers?: PeerTable
  readonly clock: Clock
  readonly random: Random
}

export interface SourceDeps extends CallDeps {
  readonly store: Pick<Store, 'view' | 'identity'>
  readonly dialer: PeerDialer
  readonly copy: KeyValue
  readonly dump: VerifiedDump
  readonly reth?: RethSource | undefined
  /** Returns how often a replica has supplied wrong state during this download. */
  readonly wrongCopies?: () => number
}

/**
 * Returns a function that lists the sources in the order in which to try them. Replicas come before nodes, to
 * spare the nodes. Of the replicas with `--state sync`, one is elected to use the nodes, and the others copy
 * from it (cluster/gossip/tasks/state-election.ts).
 */
export function createSources(options: SourceOptions, deps: SourceDeps): () => SourceCandidate[] {
  const { stateFrom, syncDutyCyclePercent } = options
  const call = (address: string, signal: AbortSignal): Promise<StateRequester> =>
    callMember({ ...options, address, cluster: deps.store.identity()?.cluster }, deps, signal)

  const member = (address: string): SourceCandidate => ({
    name: `replica ${address}`,
    peer: address,
    async open(signal) {
      const sendRequest = await call(address, signal)
      const pause = createThrottle(syncDutyCyclePercent, deps.clock, signal)
      return memberSource(address, (name, request) => pause().then(() => sendRequest(name, request)), deps)
    },
  })

  const imported = importSource(deps.dump, deps)
  const peers = createNodeSources(options, deps)
  const isElected = (): boolean => !deps.found?.().state?.isFollowing

  return () => {
    const { state } = deps.found?.() ?? {}
    const dump = deps.dump.exists() ? [imported] : []

    // `attempts` counts the repairs, which replace the downloaded state, since it last matched its state
    // root.
    const { attempts } = withView(deps.store, (storeView) => storeView.repairMarker())
    const wrongCopies = deps.wrongCopies?.() ?? 0
    const isRepairing = attempts + wrongCopies > 0

    // Look for reth's database even if another replica is elected, because the election prefers a replica
    // that has found it can read one.
    const mayRead = syncsFromNode(options) || isRepairing
    const database = mayRead ? deps.reth?.candidate(() => isRepairing || isElected()) : undefined
    const nodes = (): SourceCandidate[] => {
      if (database === undefined) return peers()
      return database.isUsable ? [database, ...peers()] : [...peers(), database]
    }

    // If an earlier download has failed to match the state root, use every source, whatever `--state` is,
    // because all replicas may have the same wrong value. Try the nodes first, unless only one replica has
    // been accused so far, which the failover skips. Also rotate the replicas, because a copy that is being
    // repaired probably came from the first one.
    if (isRepairing) {
      const replicas = [...new Set([...stateFrom, ...(state?.full ?? [])])].map(member)
      const first = attempts % Math.max(1, replicas.length)
      const rotated = [...replicas.slice(first), ...replicas.slice(0, first)]
      const others = attempts === 0 && wrongCopies === 1 ? [...rotated, ...nodes()] : [...nodes(), ...rotated]
      return orNone([...dump, ...others], 'no master or replica has been discovered')
    }

    // Begin with the sources that the operator has provided. The elected replica then tries the nodes. Any
    // other replica tries the server that has leased it a slot.
    const sources = [...dump, ...stateFrom.map(member)]
    if (syncsFromNode(options) && isElected())
      return [
        ...sources,
        ...orNone(nodes(), 'no master has been discovered'),
        ...(state?.full ?? []).map(member),
      ]
    if (state === undefined) return sources
    return [...sources, ...orNone(state.slot.map(member), 'no replica has the state and a free slot')]
  }
}

/** Returns a function that lists the nodes in `--state-sync-enode`, or else those of the masters, the nearest first. */
function createNodeSources(options: SourceOptions, deps: SourceDeps): () => SourceCandidate[] {
  const { stateSyncEnodes, syncDutyCyclePercent } = options
  const call = (address: string, signal: AbortSignal): Promise<StateRequester> =>
    callMember({ ...options, address, cluster: deps.store.identity()?.cluster }, deps, signal)

  const dial = async (peer: PeerAddress, signal: AbortSignal): Promise<Source> => {
    const chain = withView(deps.store, ownChain)
    const sendRequest = await dialSnap(peer, { ...deps, chain }, signal)

    // The *pivot* is the block whose state is requested from the node.
    const pivot = () => withSyncedState(deps.store, blockToRead)
    return {
      ...clientSource(`P2P port ${peer.host}:${peer.port}`, sendRequest, pivot),
      pause: createThrottle(syncDutyCyclePercent, deps.clock, signal, PIPELINE_DEPTH),
    }
  }

  const masters = (): readonly string[] => deps.found?.().masters ?? options.masters
  let roundTrips = new Map<string, RoundTripView | undefined>()

  /**
   * Measures the round trip to each master. It runs while a download is under way, which then moves to the
   * node of a nearer master if there is one (failover.ts).
   */
  const measureMasters = async (signal: AbortSignal): Promise<void> => {
    const { id: name, secret } = options
    const measure = async (address: string) =>
      [address, await measureMaster({ address, name, secret }, deps, signal)] as const
    const measured = await Promise.all(masters().map(measure))
    if (!signal.aborted) roundTrips = new Map(measured)
  }

  const clientOfMaster = (address: string): SourceCandidate => ({
    name: `the node of master ${address}`,
    roundTrip: roundTrips.get(address),
    async open(signal) {
      if (masters().length > 1 && masters().some((one) => !roundTrips.has(one))) void measureMasters(signal)
      // Ask the master for its node's P2P address.
      const master = await call(address, signal)
      const { enode } = await master('enode', {})
      if (enode === '')
        throw new Fault(
          'peer/address',
          'its P2P address is unknown, because it does not offer admin_nodeInfo to the master. If it serves snap/1, pass its enode to --state-sync-enode. If it is reth, set --reth-datadir',
        )
      return dialClient(enode, hostOfLink(address), {
        dial: (peer) => dial(peer, signal),
        admit: () => master('admit', { id: deps.dialer.id }),
      }).catch((error: unknown) => {
        if (refusalIn(error)?.isFull !== false) throw error
        throw new Fault('peer/lost', `${messageOf(error)}: ${CHECK_FILTERS}`)
      })
    },
  })

  const namedPeers = stateSyncEnodes.map(parseEnode).map(
    (peer): SourceCandidate => ({
      name: `peer ${toHex(peer.id, 0, 4).slice(2)}@${peer.host}:${peer.port}`,
      open: (signal) =>
        dial(peer, signal).catch((error: unknown) => {
          const refusal = refusalIn(error)
          if (refusal === undefined) throw error

          const own = ownEnode(deps.dialer.id, refusal.localHost)
          const advice = `${messageOf(error)}. Call admin_addTrustedPeer("${own}") on that node (admin_addPeer on Besu)`
          throw refusal.isFull
            ? new Fault('peer/full', advice)
            : new Fault('peer/lost', `${advice}, or ${CHECK_FILTERS}`)
        }),
    }),
  )

  return () => {
    if (namedPeers.length > 0) return namedPeers
    return [...nearestFirst(masters().map(clientOfMaster), ({ roundTrip }) => roundTrip)]
  }
}

/** Returns the candidates or, if gossip has found none, one that fails with the reason. */
function orNone(candidates: SourceCandidate[], reason: string): SourceCandidate[] {
  return candidates.length > 0
    ? candidates
    : [{ name: 'gossip', open: () => Promise.reject(notReady(reason)) }]
}

/**
 * Creates a function that fetches a join point that the feed still covers. It tries the replicas from
 * `--state-from` and gossip in order, and then this replica's own state sync thread. That function throws
 * Fault state-sync/no-source if none has one.
 */
export function createJoinPointFetcher(
  options: Caller & Pick<StateSyncOptions, 'stateFrom'> & { readonly isOnDemand?: boolean },
  deps: CallDeps & { readonly stateSyncThread: Exchange | undefined },
): FetchJoinPoint {
  const request = async (sendRequest: StateRequester): Promise<JoinPoint> => {
    if (!options.isOnDemand) return decodeJoinPoint((await sendRequest('joinPoint', {})).point)

    // An on-demand replica starts at the other replica's head. `ofHead` tells up to which block that chain is
    // proven, and whether the head lacks trusted rules.
    const { point, ...ofHead } = await sendRequest('headPoint', {})
    const decoded = decodeJoinPoint(point)
    return { ...decoded, joined: { ...decoded.joined, ...ofHead } }
  }

  return (from, signal) => {
    const done = new AbortController()
    const addresses = new Set([...options.stateFrom, ...(deps.found?.().joinFrom ?? [])])
    const own = deps.stateSyncThread ? [deps.stateSyncThread] : []

    return firstSuccess([...addresses, ...own], async (source) => {
      const isPeer = typeof source === 'string'
      const sendRequest = isPeer
        ? await callMember({ ...options, address: source }, deps, anySignal(signal, done.signal))
        : createStateRequester(source)
      const point = await request(sendRequest)
      if (point.joined.position >= from) return point
      throw notReady(`the join point of ${isPeer ? source : 'this replica'} is before feed position ${from}`)
    }).finally(() => done.abort())
  }
}

/**
 * Connects to the `state` service of another member, until the signal is aborted.
 * @throws Fault handshake/*, net/*
 */
export async function callMember(
  {
    id,
    secret,
    address,
    cluster,
  }: Caller & { readonly address: string; readonly cluster?: string | undefined },
  deps: CallDeps,
  signal: AbortSignal,
): Promise<StateRequester> {
  return createStateRequester(
    await openExchange({ address, role: 'replica', name: id, cluster, secret }, deps, signal),
  )
}

/**
 * Tries the candidates in order and returns the first result.
 * @throws Fault state-sync/no-source with the reason why each one failed
 */
async function firstSuccess<P, T>(
  candidates: readonly P[],
  sendRequest: (candidate: P) => Promise<T>,
): Promise<T> {
  const reasons: string[] = []
  for (const candidate of candidates) {
    try {
      return await sendRequest(candidate)
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      reasons.push(error.message)
    }
  }
  throw new Fault('state-sync/no-source', reasons.join('; ') || 'no complete replica is known', {
    tried: reasons.length,
  })
}
