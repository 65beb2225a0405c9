/**
 * The first words of a replica or a master on the link, inside its welcome at the door `link`: which chain and cluster it belongs to, and the
 * options with which it decides its head.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { type Part, PARTS } from '#chain/part.ts'
import { LinkReader, LinkWriter, malformed } from './bytes.ts'
import { STREAMS_MAX } from './link.ts'

export const MEMBER_ROLES = ['replica', 'master'] as const
export type MemberRole = (typeof MEMBER_ROLES)[number]

export interface Member {
  readonly role: MemberRole
  readonly name: string
  readonly cluster: string
  readonly chainId: number
  readonly genesisHash: BlockHash
  readonly generation: number
  /** Streams that this member has: one for each answer thread, at `streamAddress(address, 0 … streams - 1)`. */
  readonly streams: number
  /** Newest version of the feed's records that it reads. */
  readonly recordVersion: number
  /** Options that change which head it names, by their flags, in the order of the flags. A master has none, or {@link FOR_DEVELOPMENT}. */
  readonly headOptions: Readonly<Record<string, string>>
  /** Of a replica; undefined means `all`. This and the next field travel among the options, which every release reads. */
  readonly holds?: Part | undefined
  readonly keepsTrie?: boolean | undefined
}

/** Said by a master whose client changes its state without a block: replicas do not learn of it. */
export const FOR_DEVELOPMENT = { client: 'development' } as const

const HEAD_OPTIONS_MAX = 16

/** Name and cluster are fields of the handshake itself. */
export type MemberWords = Omit<Member, 'name' | 'cluster'>

export function encodeMember(member: MemberWords): Uint8Array {
  const options = Object.entries(member.headOptions)
  if (member.holds !== undefined) options.push(['holds', member.holds])
  if (member.keepsTrie) options.push(['trie', 'true'])
  const out = new LinkWriter().u8(MEMBER_ROLES.indexOf(member.role)).u64(member.chainId)
  out.hash(member.genesisHash).u32(member.generation).u32(member.streams).u32(member.recordVersion)
  out.u8(options.length)
  for (const [flag, value] of options) out.text(flag).text(value)
  return out.done()
}

/** @throws Fault wire/link */
export function decodeMember(bytes: Uint8Array): MemberWords {
  const reader = new LinkReader(bytes)
  const member = {
    role: reader.oneOf(MEMBER_ROLES),
    chainId: reader.u64(),
    genesisHash: reader.hash(),
    generation: reader.u32(),
    streams: reader.u32(),
    recordVersion: reader.u32(),
    ...sortOptions(readOptions(reader)),
  }
  reader.end()
  if (member.streams === 0 || member.streams > STREAMS_MAX)
    throw malformed(`a member of ${member.streams} streams`)
  return member
}

function sortOptions({ holds: word, trie, ...headOptions }: Member['headOptions']) {
  const holds = PARTS.find((part) => part === word)
  if (holds !== word) throw malformed('a member that holds an unknown part')
  return { headOptions, ...(holds && { holds }), ...(trie !== undefined && { keepsTrie: true }) }
}

function readOptions(reader: LinkReader): Readonly<Record<string, string>> {
  const count = reader.u8()
  if (count > HEAD_OPTIONS_MAX) throw malformed(`a member with ${count} options`)
  return Object.fromEntries(Array.from({ length: count }, () => [reader.text(), reader.text()]))
}
