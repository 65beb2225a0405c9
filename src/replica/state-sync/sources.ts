/**
 * Builds the sources of state sync from the options and from gossip: other replicas, and the P2P port of an
 * execution client that a master or the operator names. Also fetches join points and backfill blocks from
 * other replicas.
 */
import { type Exchange, openExchange } from '#net/exchange.ts'
import { toHex } from '#lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import { firstOf } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import type { PeerAddress, PeerDialer } from '#io/net/peer.ts'
import type { Transport } from '#io/net/transport.ts'
import type { Random } from '#io/random.ts'
import type { KeyValue } from '#io/storage/key-value.ts'
import { createThrottle } from '#store/progress/throttle.ts'
import { decodeJoinPoint, type FetchJoinPoint } from '#store/base-state/join-point.ts'
import type { Store } from '#store/store.ts'
import { type AskState, askingState } from '#link/codec/state-sync.ts'
import { olderTaker } from './serve/older-blocks.ts'
import { memberSource } from './member-source.ts'
import type { CopyOptions } from './options.ts'
import { clientSource } from './snap/client-source.ts'
import { parseEnode, placesOf } from './snap/enode.ts'
import { dialSnap } from './snap/peer.ts'
import { blockToRead, type OpenSource, type Source } from './source.ts'
import { notNow, withCopy } from './steady.ts'

interface Caller {
  readonly id: string
  readonly secret: string | undefined
}

export interface SourceOptions
  extends Caller,
    Pick<CopyOptions, 'stateSync' | 'stateFrom' | 'stateSyncEnode' | 'syncDutyCyclePercent'> {
  readonly masters: readonly string[]
}

/** Link addresses discovered through gossip. They change while the replica runs. */
export interface Found {
  /** The addresses in `--masters`, if that option is set. */
  readonly masters: readonly string[]
  /**
   * The replicas that serve state, or undefined if the options choose them. `slot` holds the server that has
   * admitted this replica, if any.
   */
  readonly state: { readonly givers: readonly string[]; readonly slot: readonly string[] } | undefined
  /** The members that serve snapshots, best first. Undefined if this replica fetches none from members. */
  readonly snapshots: readonly string[] | undefined
}

interface CallParts {
  readonly found?: (() => Found) | undefined
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
}

export interface SourceParts extends CallParts {
  readonly store: Pick<Store, 'snapshot' | 'identity'>
  readonly copy: KeyValue
  readonly dialer: PeerDialer
}

/**
 * Lists the sources in the order in which to try them. Replicas come first, to spare the execution client.
 */
export function sourcesOf(options: SourceOptions, parts: SourceParts): OpenSource[] {
  const { stateSync, stateSyncEnode, syncDutyCyclePercent } = options
  const call = (address: string, signal: AbortSignal): Promise<AskState> =>
    callMember({ ...options, address, cluster: parts.store.identity()?.cluster }, parts, signal)
  const member = async (address: string, signal: AbortSignal): Promise<Source> => {
    const [ask, throttle] = [
      await call(address, signal),
      createThrottle(syncDutyCyclePercent, parts.clock, signal),
    ]
    return memberSource(address, (name, request) => throttle(() => ask(name, request)), parts)
  }
  const client = async (peer: PeerAddress, signal: AbortSignal): Promise<Source> => {
    const ask = await dialSnap(peer, parts, signal)
    const throttle = createThrottle(syncDutyCyclePercent, parts.clock, signal)
    return clientSource(
      `P2P port ${peer.host}:${peer.port}`,
      (what, fields) => throttle(() => ask(what, fields)),
      () => withCopy(parts.store, blockToRead),
    )
  }
  const clientOfMaster = async (address: string, signal: AbortSignal): Promise<Source> => {
    const master = await call(address, signal)
    const places = placesOf(parseEnode((await master('enode', {})).enode), address)
    return firstAnswer(places, async (peer) =>
      client(peer, signal).catch(async (thrown: unknown) => {
        if (faultCode(thrown) !== 'peer/full') throw thrown
        await master('admit', { id: parts.dialer.id })
        return client(peer, signal)
      }),
    )
  }
  const namedClient = (enode: string, signal: AbortSignal): Promise<Source> =>
    client(parseEnode(enode), signal).catch((thrown: unknown) => {
      if (faultCode(thrown) !== 'peer/full') throw thrown
      const own = `enode://${toHex(parts.dialer.id).slice(2)}`
      throw new Fault('peer/full', `${messageOf(thrown)}. Run admin.addTrustedPeer("${own}") in its console`)
    })
  const members = options.stateFrom.map((address) => member.bind(undefined, address))
  const { found } = parts
  if (found?.().state !== undefined && !stateSync)
    members.push(
      inTurn(
        'no replica found through gossip has the state and a free slot',
        () => found().state?.slot ?? [],
        member,
      ),
    )
  if (!stateSync) return members
  if (stateSyncEnode !== undefined) return [...members, namedClient.bind(undefined, stateSyncEnode)]
  if (found !== undefined)
    return [...members, inTurn('no master has been discovered', () => found().masters, clientOfMaster)]
  return [...members, ...options.masters.map((address) => clientOfMaster.bind(undefined, address))]
}

/** Combines a changing list of addresses into one source that opens them round-robin. */
function inTurn(
  whyNone: string,
  addresses: () => readonly string[],
  open: (address: string, signal: AbortSignal) => Promise<Source>,
): OpenSource {
  let turn = 0
  return async (signal) => {
    const address = addresses()[turn++ % addresses().length]
    if (address === undefined) throw notNow(whyNone)
    return open(address, signal)
  }
}

/**
 * Creates a function that fetches a join point that the feed still covers. It tries the replicas from
 * `--state-from` or gossip in order, and then this replica's own state sync thread. That function throws
 * Fault state-sync/no-source if none has one.
 */
export function joinPointFetcher(
  options: Caller & Pick<CopyOptions, 'stateFrom'>,
  parts: CallParts & { readonly copier: Exchange },
): FetchJoinPoint {
  return (feedFirst, signal) => {
    const done = new AbortController()
    return firstAnswer(
      [...(parts.found?.().state?.givers ?? options.stateFrom), undefined],
      async (address) => {
        const ask =
          address === undefined
            ? askingState(parts.copier)
            : await callMember({ ...options, address }, parts, firstOf(signal, done.signal))
        const point = decodeJoinPoint((await ask('joinPoint', {})).point)
        if (point.joined.position >= feedFirst) return point
        throw notNow(`feed has been trimmed past the join point of ${address ?? 'this replica'}`)
      },
    ).finally(() => done.abort())
  }
}

/**
 * Creates a function that fetches backfill blocks from the replicas from `--state-from` or gossip.
 * @returns undefined with `--state-sync`, because such a replica backfills from the execution client
 */
export function olderFetcher(
  options: Caller & Pick<CopyOptions, 'stateFrom' | 'stateSync'>,
  parts: CallParts,
  signal: AbortSignal,
): ReturnType<typeof olderTaker> | undefined {
  if (options.stateSync) return undefined
  const call = (address: string, until: AbortSignal) => callMember({ ...options, address }, parts, until)
  return olderTaker(
    () => parts.found?.().state?.givers ?? options.stateFrom,
    { call, clock: parts.clock },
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
  parts: CallParts,
  signal: AbortSignal,
): Promise<AskState> {
  return askingState(
    await openExchange({ address, role: 'replica', name: id, cluster, secret }, parts, signal),
  )
}

/**
 * Tries the candidates in order and returns the first result.
 * @throws Fault state-sync/no-source with the reason why each one failed
 */
async function firstAnswer<P, T>(places: readonly P[], ask: (place: P) => Promise<T>): Promise<T> {
  const reasons: string[] = []
  for (const place of places) {
    try {
      return await ask(place)
    } catch (thrown) {
      if (!(thrown instanceof Fault)) throw thrown
      reasons.push(thrown.message)
    }
  }
  throw new Fault('state-sync/no-source', reasons.join('; '))
}
