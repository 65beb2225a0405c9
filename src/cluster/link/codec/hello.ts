/**
 * Codec for the member description that a replica or master sends in the handshake of the `link` service: its
 * chain, its cluster, and what it stores.
 */
import { type JsonInteger, toJsonInteger } from '#base/lib/json-integer.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { type Part, PARTS } from '#ethereum/chain/part.ts'
import { LinkReader, LinkWriter, malformed, type Mutable } from './bytes.ts'
import { STREAMS_MAX } from './link.ts'

export const MEMBER_ROLES = ['replica', 'master'] as const
export type MemberRole = (typeof MEMBER_ROLES)[number]

export interface Member {
  readonly role: MemberRole
  readonly name: string
  readonly cluster: string
  readonly chainId: JsonInteger
  readonly genesisHash: BlockHash
  readonly generation: number
  /**
   * Number of link connections that this member offers, one per RPC thread, at `threadAddress(address, 0 …
   * streams - 1)`.
   */
  readonly streams: number
  /** Newest feed record version that the member can read. */
  readonly recordVersion: number
  /**
   * The part of the chain that a replica stores: `state` (accounts, storage and code), `index` (transactions,
   * receipts and logs) or `all`, which is also what undefined means. This field and the following ones are
   * encoded as named options, so that a reader can skip the ones that it does not know.
   */
  readonly holds?: Part | undefined
  readonly keepsTrie?: boolean | undefined
  /** Set if the replica never copies the full state (`--state on-demand`), and so may be removed at any time. */
  readonly isOnDemand?: boolean | undefined
  /** The identity of its feed (`RecordLog.identity`), which changes if the feed is deleted and created again. */
  readonly feed?: string | undefined
  /** Set by the master of a dev node, whose state can change without a block. Replicas do not see such changes. */
  readonly isDevNode?: boolean | undefined
  /** For how long a master's node had been available at the handshake, or 0. Release 0.3.0 does not send it. */
  readonly clientAgeMs?: number | undefined
}

const OPTIONS_MAX = 16

/** A member without its name and cluster, which the handshake carries in its own fields. */
export type MemberInfo = Omit<Member, 'name' | 'cluster'>

/** Encodes the member description for a handshake. */
export function encodeMember(member: MemberInfo): Uint8Array {
  const options: [string, string][] = []
  if (member.isDevNode) options.push(['client', 'development'])
  if (member.holds !== undefined) options.push(['holds', member.holds])
  if (member.keepsTrie) options.push(['trie', 'true'])
  if (member.isOnDemand) options.push(['state', 'on-demand'])
  if (member.feed !== undefined) options.push(['feed', member.feed])
  if (member.clientAgeMs !== undefined) options.push(['client-age', String(member.clientAgeMs)])

  const chainId = BigInt(member.chainId)
  const out = new LinkWriter().u8(MEMBER_ROLES.indexOf(member.role))
  // Write the chain id in two halves, because it may exceed the 2^53 that `u64` accepts.
  out.u32(Number(BigInt.asUintN(32, chainId))).u32(Number(chainId >> 32n))
  out.hash(member.genesisHash).u32(member.generation).u32(member.streams).u32(member.recordVersion)

  out.u8(options.length)
  for (const [flag, value] of options) out.text(flag).text(value)
  return out.done()
}

/**
 * Decodes the member description of a handshake.
 *
 * @throws Fault link/malformed
 */
export function decodeMember(bytes: Uint8Array): MemberInfo {
  const reader = new LinkReader(bytes)
  const member = {
    role: reader.oneOf(MEMBER_ROLES),
    chainId: toJsonInteger(BigInt(reader.u32()) | (BigInt(reader.u32()) << 32n)),
    genesisHash: reader.hash(),
    generation: reader.u32(),
    streams: reader.u32(),
    recordVersion: reader.u32(),
    ...parseOptions(readOptions(reader)),
  }

  reader.end()
  if (member.streams === 0 || member.streams > STREAMS_MAX)
    throw malformed(`invalid number of streams (${member.streams})`)
  return member
}

type MemberOptions = Pick<Member, 'holds' | 'keepsTrie' | 'isOnDemand' | 'feed' | 'isDevNode' | 'clientAgeMs'>

/** Converts the named options to a member's fields. A field whose option is absent is left out. */
function parseOptions(options: Readonly<Record<string, string>>): MemberOptions {
  const { holds: value, trie, state, feed, client, 'client-age': age = '' } = options
  const holds = PARTS.find((part) => part === value)
  if (holds !== value) throw malformed('member stores an unknown part of the chain')

  const parsed: Mutable<MemberOptions> = {}
  if (client === 'development') parsed.isDevNode = true
  if (/^\d+$/.test(age)) parsed.clientAgeMs = Number(age)
  if (holds !== undefined) parsed.holds = holds
  if (feed !== undefined) parsed.feed = feed
  if (state === 'on-demand') parsed.isOnDemand = true
  if (trie !== undefined) parsed.keepsTrie = true
  return parsed
}

function readOptions(reader: LinkReader): Readonly<Record<string, string>> {
  const count = reader.u8()
  if (count > OPTIONS_MAX) throw malformed(`too many options (${count})`)
  return Object.fromEntries(Array.from({ length: count }, () => [reader.text(), reader.text()]))
}
