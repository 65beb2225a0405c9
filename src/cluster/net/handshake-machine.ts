/**
 * Both sides of the handshake between the processes of a cluster, as I/O-free state machines. The *caller*,
 * which has dialled, sends a hello. The server's challenge, the caller's proof and the server's welcome
 * follow. Each machine consumes a message and returns the reply, until the handshake is complete. A Fault
 * aborts it, and `handshake.ts` reports that Fault to the peer.
 *
 * The caller proves the cluster's secret first, so that an attacker who connects obtains no proof for an
 * offline dictionary attack.
 */
import { toHex } from '#base/lib/bytes.ts'
import { Fault, toFaultCode } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import {
  decodeHandshake,
  encodeHandshake,
  type Hello,
  type HandshakeMessage,
  isSameProof,
  malformed,
  proofOf,
  secretsIn,
  type Welcome,
} from './handshake-codec.ts'
import type { PortKind } from '#base/io/net/ports.ts'
import { isWithin, rangeText, type Versions } from './versions.ts'

/**
 * The role that a caller presents in the handshake. A member checks that it is reachable by connecting to a
 * peer as `dial-back`. That peer then connects to the member's advertised address as `probe`.
 */
export type Role =
  'master' | 'replica' | 'gateway' | 'operator' | 'control' | 'member' | 'dial-back' | 'probe'

/**
 * The named endpoints that a caller can request in the handshake. These strings are part of the wire
 * protocol.
 *
 * - `feed`: append to and read a feed.
 * - `trim`: the same, and drop its oldest records.
 * - `link`: send requests to a replica or a master.
 * - `state`: fetch state from a replica, or learn from a master how to reach it.
 * - `control`: use the control store, or be a member of it.
 * - `gossip`: exchange gossip with a member.
 * - `head-switch`: obtain read leases from a gateway.
 * - `status`: obtain a member's report for the cluster's status.
 */
export type ServiceName = 'feed' | 'trim' | 'link' | 'state' | 'control' | 'gossip' | 'head-switch' | 'status'

/**
 * The kind of port at which a caller expects each service. Every internal port also serves `gossip` and
 * `status`.
 */
export const PORT_OF = {
  feed: 'feed',
  trim: 'feed',
  link: 'link',
  state: 'link',
  control: 'control',
  gossip: 'gossip',
  'head-switch': 'group',
  status: 'status',
} as const satisfies Record<ServiceName, PortKind>

/** The identity that one end presents to the other. */
export interface PeerIdentity {
  readonly name: string
  /** Undefined if this end does not know its cluster yet. */
  readonly cluster?: string | undefined
}

/** The caller's identity, and the service that it requests. */
export interface ServiceRequest extends PeerIdentity {
  readonly role: Role
  readonly service: ServiceName
  readonly versions: Versions
  readonly secret: string | undefined
}

/** A server's identity, and the services that it offers. */
export interface ServerIdentity extends PeerIdentity {
  readonly services: { readonly [D in ServiceName]?: ServiceConfig | undefined }
  /** Returns the first message of the service's own protocol, at most 3 KiB. */
  about(service: ServiceName, version: number): Uint8Array
}

export interface ServiceConfig {
  readonly versions: Versions
  readonly secret: string | undefined
}

/** What the server knows about the caller after the handshake. */
export interface Caller {
  readonly role: string
  readonly name: string
  readonly cluster: string | undefined
  readonly service: ServiceName
  readonly version: number
  /** The same as in `ServerInfo`. */
  readonly connectionId: string
}

/** What the caller knows about the server after the handshake. */
export interface ServerInfo {
  readonly name: string
  readonly cluster: string | undefined
  readonly version: number
  readonly about: Uint8Array
  /** Identifies this connection at both of its ends. It is the welcome's MAC, which covers the nonces of both. */
  readonly connectionId: string
}

export interface HandshakeMachine<Other> {
  /** The opening message. Only the caller has one. */
  readonly first?: Uint8Array
  /**
   * Consumes the peer's next message. `other` is set once the handshake is complete.
   *
   * @throws Fault handshake/*
   */
  take(bytes: Uint8Array): { readonly reply?: Uint8Array; readonly other?: Other }
}

/** Creates the caller's state machine. */
export function createCallerHandshake(call: ServiceRequest, nonce: Uint8Array): HandshakeMachine<ServerInfo> {
  const { role, name, service, versions, secret } = call
  const hello = encodeHandshake({
    kind: 'hello',
    role,
    name,
    cluster: call.cluster ?? '',
    service,
    versions,
    nonce,
  })

  const transcript = [hello]
  let version: number | undefined

  return {
    first: hello,
    take(bytes) {
      const message = decodeHandshake(bytes)
      if (message.kind === 'rejected') throw rejectionFrom(message)

      // The first response is the challenge. Prove the secret over the transcript so far.
      if (message.kind === 'challenge' && version === undefined) {
        if (!isWithin(message.version, versions)) throw malformed()
        version = message.version
        const proof = encodeHandshake({ kind: 'proof', mac: proofOf('caller', secret, [hello, bytes]) })
        transcript.push(bytes, proof)
        return { reply: proof }
      }

      // The second response is the welcome, in which the server proves the secret.
      if (message.kind !== 'welcome' || version === undefined) throw malformed()
      if (!isSameProof(message.mac, proofOf('host', secret, [...transcript, signedFields(message)])))
        throw new Fault(
          'handshake/secret',
          'the server does not know the secret of this cluster: check the address, and set the same --secret on both ends',
        )

      const { cluster, about, mac } = message
      return {
        other: {
          name: message.name,
          cluster: clusterFrom(cluster),
          version,
          about,
          connectionId: toHex(mac),
        },
      }
    },
  }
}

/** Returns the server that is responsible for a service. @throws Fault if there is none */
export type FindServer = (service: string) => ServerIdentity

/** Creates the server's state machine. */
export function createServerHandshake(find: FindServer, nonce: Uint8Array): HandshakeMachine<Caller> {
  let started: (Offer & { readonly hello: Hello; readonly version: number }) | undefined
  const transcript: Uint8Array[] = []

  return {
    take(bytes) {
      const message = decodeHandshake(bytes)
      if (message.kind === 'rejected') throw rejectionFrom(message)

      // The first message is the hello. Agree on a version, and challenge the caller.
      if (message.kind === 'hello' && started === undefined) {
        const { server, config } = offerOf(message.service, find)
        const version = newestCommon(message, config.versions, server.name)
        started = { hello: message, version, server, config }
        const challenge = encodeHandshake({ kind: 'challenge', version, nonce })
        transcript.push(bytes, challenge)
        return { reply: challenge }
      }

      // The second message is the proof. Check it, and prove the same secret in the welcome.
      if (message.kind !== 'proof' || started === undefined) throw malformed()
      const { hello, version, server, config } = started
      const secret = checkProof(message.mac, transcript, config.secret)
      checkCluster(hello, server)

      const service = hello.service as ServiceName
      const welcome = {
        name: server.name,
        cluster: server.cluster ?? '',
        about: server.about(service, version),
      }
      const mac = proofOf('host', secret, [...transcript, bytes, signedFields(welcome)])
      const { role, name, cluster } = hello
      return {
        reply: encodeHandshake({ kind: 'welcome', mac, ...welcome }),
        other: { role, name, cluster: clusterFrom(cluster), service, version, connectionId: toHex(mac) },
      }
    },
  }
}

/** Encodes the fields of a welcome that its MAC covers. */
function signedFields({ name, cluster, about }: Omit<Welcome, 'kind' | 'mac'>): Uint8Array {
  return encodeHandshake({ kind: 'welcome', mac: new Uint8Array(), name, cluster, about })
}

/** Decodes a message's cluster field, which is empty if the sender does not know its cluster yet. */
function clusterFrom(cluster: string): string | undefined {
  return cluster === '' ? undefined : cluster
}

interface Offer {
  readonly server: ServerIdentity
  readonly config: ServiceConfig
}

/**
 * Finds the server and the configuration of a service.
 *
 * @throws Fault handshake/service, or whatever `find` throws
 */
function offerOf(service: string, find: FindServer): Offer {
  const server = find(service)
  const config = Object.hasOwn(server.services, service) ? server.services[service as ServiceName] : undefined
  if (config !== undefined) return { server, config }

  const offered = Object.keys(server.services).join(', ')
  const trimHint =
    service === 'trim' ? '. To let operators trim a feed, start the feed host with --trim-secret' : ''
  throw new Fault(
    'handshake/service',
    `${server.name} has no service "${service}", only ${offered}: check the address${trimHint}`,
    { service },
  )
}

/** Returns the newest version of the service that both ends support. @throws Fault handshake/version */
function newestCommon({ service, name, versions }: Hello, ours: Versions, ourName: string): number {
  const version = Math.min(versions.to, ours.to)
  if (version >= versions.from && version >= ours.from) return version
  throw new Fault(
    'handshake/version',
    `no common version of the service "${service}": upgrade the older one, ${name} supports ${rangeText(versions)}, ${ourName} ${rangeText(ours)}`,
    { theirs: versions, ours },
  )
}

/**
 * Returns the secret that the caller has proven. During a rotation, the server's `secret` has several, one on
 * each line.
 *
 * @throws Fault handshake/secret
 */
function checkProof(mac: Uint8Array, transcript: readonly Uint8Array[], secret: string | undefined): string {
  const proven = secretsIn(secret).find((one) => isSameProof(mac, proofOf('caller', one, transcript)))
  if (proven !== undefined) return proven

  const callerHasNone = isSameProof(mac, proofOf('caller', undefined, transcript))
  const reason = describeSecretMismatch({ callerHasNone, serverHasNone: secret === undefined })
  throw new Fault(
    'handshake/secret',
    `${reason} (--secret, DROVER_SECRET or --secret-file; --trim-secret for trimming)`,
  )
}

function describeSecretMismatch({
  callerHasNone,
  serverHasNone,
}: Record<'callerHasNone' | 'serverHasNone', boolean>): string {
  if (callerHasNone) return 'no secret: the server requires one. Set the same secret on the caller'
  if (serverHasNone)
    return 'the caller has a secret, but the server has none. Set the same secret on both ends'
  return 'wrong secret: set the same secret on both ends. With no secret set, each user of a machine has their own'
}

/** Throws handshake/cluster if both ends know their clusters, and they differ. */
function checkCluster({ name, cluster }: Hello, server: ServerIdentity): void {
  if (cluster === '' || server.cluster === undefined || cluster === server.cluster) return
  throw new Fault(
    'handshake/cluster',
    `another cluster: ${name} belongs to ${cluster}, ${server.name} to ${server.cluster}. Check the address`,
    { theirs: cluster, ours: server.cluster },
  )
}

/**
 * The error codes that are taken over from a peer's rejection. Any other code becomes `handshake/protocol`,
 * because an unauthenticated peer could send any.
 */
const ACCEPTED_CODES = /^(handshake\/[a-z]+|net\/timeout|net\/unreachable)$/

function rejectionFrom({ code, message }: HandshakeMessage & { kind: 'rejected' }): Fault {
  const known: FaultCode = ACCEPTED_CODES.test(code) ? toFaultCode(code) : 'handshake/protocol'
  return new Fault(known, `rejected by peer: ${message}`, { stage: 'handshake' })
}
