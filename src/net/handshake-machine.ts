/**
 * Both ends of the handshake as step machines: each takes a message and gives the one to send back, until the
 * greeting is done. A fault ends the greeting; the driver (`handshake.ts`) reports it to the other end. The
 * caller proves the secret first, so that an attacker who connects gets no proof for an offline dictionary
 * attack.
 */
import { Fault } from '#lib/fault.ts'
import {
  decodeHandshake,
  encodeHandshake,
  type Hello,
  type HandshakeMessage,
  isSameProof,
  malformed,
  proofOf,
  type Welcome,
} from './handshake-codec.ts'
import { isWithin, rangeText, type Versions } from './versions.ts'

export type Role = 'master' | 'replica' | 'gateway' | 'operator' | 'control' | 'member'
/**
 * `feed`: append to and read a feed. `trim`: drop its oldest records, too. `link`: ask a replica or a master. `state`: take
 * a replica's state, or learn a master's way to it. `control`: use the control store, or be a member of it.
 * `overlay`: gossip with a member of the overlay. `flip`: get read grants from a gateway.
 */
export type Door = 'feed' | 'trim' | 'link' | 'state' | 'control' | 'overlay' | 'flip'

/** The identity that one end presents to the other. */
export interface Own {
  readonly name: string
  /** Undefined where this end does not know its cluster yet. */
  readonly cluster?: string | undefined
}

export interface Call extends Own {
  readonly role: Role
  readonly door: Door
  readonly versions: Versions
  readonly secret: string | undefined
}

/** A process with doors. A door that is not in `doors` is not there. */
export interface House extends Own {
  readonly doors: { readonly [D in Door]?: DoorTerms | undefined }
  /** The first words of the door's own protocol, at most 3 KiB. */
  about(door: Door, version: number): Uint8Array
}

export interface DoorTerms {
  readonly versions: Versions
  readonly secret: string | undefined
}

export interface Caller {
  readonly role: string
  readonly name: string
  readonly cluster: string | undefined
  readonly door: Door
  readonly version: number
}

export interface Host {
  readonly name: string
  readonly cluster: string | undefined
  readonly version: number
  readonly about: Uint8Array
}

export interface Greeting<Other> {
  /** Of the end that speaks first. */
  readonly first?: Uint8Array
  /** @throws Fault door/* */
  take(bytes: Uint8Array): { readonly reply?: Uint8Array; readonly other?: Other }
}

export function callerGreeting(call: Call, nonce: Uint8Array): Greeting<Host> {
  const { role, name, door, versions, secret } = call
  const hello = encodeHandshake({
    ...{ kind: 'hello', role, name, cluster: call.cluster ?? '', door, versions, nonce },
  })
  const transcript = [hello]
  let version: number | undefined
  return {
    first: hello,
    take(bytes) {
      const message = decodeHandshake(bytes)
      if (message.kind === 'refused') throw refusalFrom(message)
      if (message.kind === 'challenge' && version === undefined) {
        if (!isWithin(message.version, versions)) throw malformed()
        version = message.version
        const proof = encodeHandshake({ kind: 'proof', mac: proofOf('caller', secret, [hello, bytes]) })
        transcript.push(bytes, proof)
        return { reply: proof }
      }
      if (message.kind !== 'welcome' || version === undefined) throw malformed()
      if (!isSameProof(message.mac, proofOf('host', secret, [...transcript, vouchedFor(message)])))
        throw new Fault(
          'door/secret',
          'the host does not know the secret of this cluster: check the address, and give both ends the same --secret',
        )
      return { other: { name: message.name, cluster: known(message.cluster), version, about: message.about } }
    },
  }
}

export function hostGreeting(house: House, nonce: Uint8Array): Greeting<Caller> {
  let begun: { readonly hello: Hello; readonly version: number; readonly terms: DoorTerms } | undefined
  const transcript: Uint8Array[] = []
  return {
    take(bytes) {
      const message = decodeHandshake(bytes)
      if (message.kind === 'hello' && begun === undefined) {
        const terms = termsFor(message, house)
        const version = newestCommon(message, terms.versions, house.name)
        begun = { hello: message, version, terms }
        const challenge = encodeHandshake({ kind: 'challenge', version, nonce })
        transcript.push(bytes, challenge)
        return { reply: challenge }
      }
      if (message.kind !== 'proof' || begun === undefined) throw malformed()
      const { hello, version, terms } = begun
      checkProof(message.mac, transcript, terms.secret)
      checkCluster(hello, house)
      const door = hello.door as Door
      const words = { name: house.name, cluster: house.cluster ?? '', about: house.about(door, version) }
      const mac = proofOf('host', terms.secret, [...transcript, bytes, vouchedFor(words)])
      const { role, name, cluster } = hello
      return {
        reply: encodeHandshake({ kind: 'welcome', mac, ...words }),
        other: { role, name, cluster: known(cluster), door, version },
      }
    },
  }
}

/** The fields of a welcome beside its proof, as bytes. */
function vouchedFor({ name, cluster, about }: Omit<Welcome, 'kind' | 'mac'>): Uint8Array {
  return encodeHandshake({ kind: 'welcome', mac: new Uint8Array(), name, cluster, about })
}

function known(cluster: string): string | undefined {
  return cluster === '' ? undefined : cluster
}

function termsFor({ door }: Hello, house: House): DoorTerms {
  const terms = Object.hasOwn(house.doors, door) ? house.doors[door as Door] : undefined
  if (terms !== undefined) return terms
  const there = Object.keys(house.doors).join(', ')
  const toTrim =
    door === 'trim' ? '. To let operators trim a feed, start the feed host with --trim-secret' : ''
  throw new Fault(
    'door/absent',
    `${house.name} has no door "${door}", only ${there}: check the address${toTrim}`,
    { door },
  )
}

function newestCommon({ door, name, versions }: Hello, ours: Versions, ourName: string): number {
  const version = Math.min(versions.to, ours.to)
  if (version >= versions.from && version >= ours.from) return version
  throw new Fault(
    'door/version',
    `no common version of the door "${door}": upgrade the older one, ${name} speaks ${rangeText(versions)}, ${ourName} ${rangeText(ours)}`,
    { theirs: versions, ours },
  )
}

function checkProof(mac: Uint8Array, transcript: readonly Uint8Array[], secret: string | undefined): void {
  if (isSameProof(mac, proofOf('caller', secret, transcript))) return
  const hasNone = isSameProof(mac, proofOf('caller', undefined, transcript))
  const why = hasNone
    ? 'no secret: the host has one. Give the caller the same'
    : secret === undefined
      ? 'the caller has a secret, and the host none. Give both the same'
      : 'wrong secret: give both ends the same'
  throw new Fault('door/secret', `${why} (--secret, DROVER_SECRET or --secret-file; to trim --trim-secret)`)
}

function checkCluster({ name, cluster }: Hello, house: House): void {
  if (cluster === '' || house.cluster === undefined || cluster === house.cluster) return
  throw new Fault(
    'door/cluster',
    `another cluster: ${name} belongs to ${cluster}, ${house.name} to ${house.cluster}. Check the address`,
    { theirs: cluster, ours: house.cluster },
  )
}

/** The accepted refusal codes. An unauthenticated peer could send any code. */
const CODE = /^(door\/[a-z]+|net\/timeout)$/

function refusalFrom({ code, message }: HandshakeMessage & { kind: 'refused' }): Fault {
  return new Fault(CODE.test(code) ? code : 'door/protocol', `refused: ${message}`)
}
