/**
 * Builds the sources of state sync from the options and from gossip: other replicas, and the P2P port of an
 * execution client that a master or the operator names. Also fetches join points and backfill blocks from
 * other replicas.
 */
import { type Exchange, openExchange } from '#net/exchange.ts'
import { toHex } from '#lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import { anySignal } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import type { PeerAddress, PeerDialer } from '#io/net/peer.ts'
import type { Transport } from '#io/net/transport.ts'
import type { Random } from '#io/random.ts'
import type { KeyValue } from '#io/storage/key-value.ts'
import { createThrottle } from '#store/progress/throttle.ts'
import { decodeJoinPoint, type FetchJoinPoint } from '#store/base-state/join-point.ts'
import type { Store } from '#store/store.ts'
import { type StateRequester, createStateRequester } from '#link/codec/state-sync.ts'
import { createBackfillClient } from './serve/backfill.ts'
import { memberSource } from './member-source.ts'
import type { StateSyncOptions } from './options.ts'
import { clientSource } from './snap/client-source.ts'
import { parseEnode, dialCandidates } from './snap/enode.ts'
import { dialSnap } from './snap/peer.ts'
import { blockToRead, ownChain, type OpenSource, type Source } from './source.ts'
import { notReady, withSyncedState } from './store-reads.ts'

interface Caller {
  readonly id: string
  readonly secret: string | undefined
}

export interface SourceOptions
  extends Caller,
    Pick<StateSyncOptions, 'stateSync' | 'stateFrom' | 'stateSyncEnode' | 'syncDutyCyclePercent'> {
  readonly masters: readonly string[]
}

/** Link addresses discovered through gossip. They change while the replica runs. */
export interface DiscoveredPeers {
  /** The addresses in `--masters`, if that option is set. */
  readonly masters: readonly string[]
  /**
   * The replicas that serve state, or undefined if the options choose them. `slot` holds the server that has
   * admitted this replica, if any.
   */
  readonly state: { readonly servers: readonly string[]; readonly slot: readonly string[] } | undefined
  /** The members that serve snapshots, best first. Undefined if this replica fetches none from members. */
  readonly snapshots: readonly string[] | undefined
}

interface CallDeps {
  readonly found?: (() => DiscoveredPeers) | undefined
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
}

export interface SourceDeps extends CallDeps {
  readonly store: Pick<Store, 'snapshot' | 'identity'>
  readonly copy: KeyValue
  readonly dialer: PeerDialer
}

/**
 * Lists the sources in the order in which to try them. Replicas come first, to spare the execution client.
 */
export function createSources(options: SourceOptions, deps: SourceDeps): OpenSource[] {
  const { stateSync, stateSyncEnode, syncDutyCyclePercent } = options
  const call = (address: string, signal: AbortSignal): Promise<StateRequester> =>
    callMember({ ...options, address, cluster: deps.store.identity()?.cluster }, deps, signal)
  const member = async (address: string, signal: AbortSignal): Promise<Source> => {
    const [sendRequest, throttle] = [
      await call(address, signal),
      createThrottle(syncDutyCyclePercent, deps.clock, signal),
    ]
    return memberSource(address, (name, request) => throttle(() => sendRequest(name, request)), deps)
  }
  const client = async (peer: PeerAddress, signal: AbortSignal): Promise<Source> => {
    const chain = withSyncedState(deps.store, ownChain)
    const sendRequest = await dialSnap(peer, { ...deps, chain }, signal)
    const throttle = createThrottle(syncDutyCyclePercent, deps.clock, signal)
    return clientSource(
      `P2P port ${peer.host}:${peer.port}`,
      (what, fields) => throttle(() => sendRequest(what, fields)),
      () => withSyncedState(deps.store, blockToRead),
    )
  }
  const clientOfMaster = async (address: string, signal: AbortSignal): Promise<Source> => {
    const master = await call(address, signal)
    const candidates = dialCandidates(parseEnode((await master('enode', {})).enode), address)
    return firstSuccess(candidates, async (peer) =>
      client(peer, signal).catch(async (error: unknown) => {
        if (faultCode(error) !== 'peer/full') throw error
        await master('admit', { id: deps.dialer.id })
        return client(peer, signal)
      }),
    )
  }
  const namedClient = (enode: string, signal: AbortSignal): Promise<Source> =>
    client(parseEnode(enode), signal).catch((error: unknown) => {
      if (faultCode(error) !== 'peer/full') throw error
      const own = `enode://${toHex(deps.dialer.id).slice(2)}`
      throw new Fault('peer/full', `${messageOf(error)}. Run admin.addTrustedPeer("${own}") in its console`)
    })
  const members = options.stateFrom.map((address) => member.bind(undefined, address))
  const { found } = deps
  if (found?.().state !== undefined && !stateSync)
    members.push(
      roundRobin(
        'no replica found through gossip has the state and a free slot',
        () => found().state?.slot ?? [],
        member,
      ),
    )
  if (!stateSync) return members
  if (stateSyncEnode !== undefined) return [...members, namedClient.bind(undefined, stateSyncEnode)]
  if (found !== undefined)
    return [...members, roundRobin('no master has been discovered', () => found().masters, clientOfMaster)]
  return [...members, ...options.masters.map((address) => clientOfMaster.bind(undefined, address))]
}

/** Combines a changing list of addresses into one source that opens them round-robin. */
function roundRobin(
  missingReason: string,
  addresses: () => readonly string[],
  open: (address: string, signal: AbortSignal) => Promise<Source>,
): OpenSource {
  let turn = 0
  return async (signal) => {
    const address = addresses()[turn++ % addresses().length]
    if (address === undefined) throw notReady(missingReason)
    return open(address, signal)
  }
}

/**
 * Creates a function that fetches a join point that the feed still covers. It tries the replicas from
 * `--state-from` or gossip in order, and then this replica's own state sync thread. That function throws
 * Fault state-sync/no-source if none has one.
 */
export function createJoinPointFetcher(
  options: Caller & Pick<StateSyncOptions, 'stateFrom'>,
  deps: CallDeps & { readonly stateSyncThread: Exchange },
): FetchJoinPoint {
  return (feedFirst, signal) => {
    const done = new AbortController()
    return firstSuccess(
      [...(deps.found?.().state?.servers ?? options.stateFrom), undefined],
      async (address) => {
        const sendRequest =
          address === undefined
            ? createStateRequester(deps.stateSyncThread)
            : await callMember({ ...options, address }, deps, anySignal(signal, done.signal))
        const point = decodeJoinPoint((await sendRequest('joinPoint', {})).point)
        if (point.joined.position >= feedFirst) return point
        throw notReady(`feed has been trimmed past the join point of ${address ?? 'this replica'}`)
      },
    ).finally(() => done.abort())
  }
}

/**
 * Creates a function that fetches backfill blocks from the replicas from `--state-from` or gossip.
 * @returns undefined with `--state-sync`, because such a replica backfills from the execution client
 */
export function createBackfillFetcher(
  options: Caller & Pick<StateSyncOptions, 'stateFrom' | 'stateSync'>,
  deps: CallDeps,
  signal: AbortSignal,
): ReturnType<typeof createBackfillClient> | undefined {
  if (options.stateSync) return undefined
  const call = (address: string, until: AbortSignal) => callMember({ ...options, address }, deps, until)
  return createBackfillClient(
    () => deps.found?.().state?.servers ?? options.stateFrom,
    { call, clock: deps.clock },
    signal,
  )
}

async function callMember(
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
  throw new Fault('state-sync/no-source', reasons.join('; '))
}
