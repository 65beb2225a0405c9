/** Opens the connections of a copier: to other replicas, and to the peer port that a master or the operator names. */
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

/** Link addresses that change while a member of the overlay runs. */
export interface Found {
  /** Those of `--masters`, if that is given. */
  readonly masters: readonly string[]
  /** Undefined if the options decide. `slot`: the giver that has admitted this replica, or none. */
  readonly state: { readonly givers: readonly string[]; readonly slot: readonly string[] } | undefined
  /** The members that give snapshots, the best first. Undefined if this replica takes none from them. */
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

/** Replicas come first, because they spare the client. */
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
      `the peer port ${peer.host}:${peer.port}`,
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
        'no replica of the overlay has the state and a free slot',
        () => found().state?.slot ?? [],
        member,
      ),
    )
  if (!stateSync) return members
  if (stateSyncEnode !== undefined) return [...members, namedClient.bind(undefined, stateSyncEnode)]
  if (found !== undefined)
    return [...members, inTurn('no master is known', () => found().masters, clientOfMaster)]
  return [...members, ...options.masters.map((address) => clientOfMaster.bind(undefined, address))]
}

/** One source for a list that changes. */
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

/** Asks the replicas of `--state-from` or of the overlay in order, and then this replica's own copier. */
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
        throw notNow(`the feed has dropped the join point of ${address ?? 'this replica'}`)
      },
    ).finally(() => done.abort())
  }
}

/** Undefined for a replica that copies from the client. */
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

/** @throws Fault copy/no-source with the reason of each place */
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
  throw new Fault('copy/no-source', reasons.join('; '))
}
